# `kubectl apply -k deploy/kubernetes`, after the secret of docs/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - trivet.yaml
  # This is no file, so Kustomize stops here, and prints it.
  - Without TLS tokens cross the network unencrypted, so use the Helm chart, or delete this line of kustomization.yaml
configMapGenerator: [{ name: trivet, files: [cluster.yml] }]
# Where your cluster finds the image that deploy/Dockerfile makes:
images: [{ name: trivet, newName: trivet, newTag: "0.9.0" }]
# To keep the way back open, enable the next line together with a new tag. Disable it again to finish the upgrade.
# patches: [{ path: hold-upgrade.yaml }]
