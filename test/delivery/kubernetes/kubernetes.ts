// Starts a single-node Kubernetes in the sandbox: etcd, API server, controllers, scheduler, containerd,
// kubelet, kube-proxy and CoreDNS.

import { type ChildProcess, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { openSync } from 'node:fs'
import { mkdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { $, run, until, words } from './commands.ts'
import { importImage, pauseImage } from './images.ts'

/**
 * The addresses for each IP family. `ip` is the machine's address, and `host` is that address as a URL writes
 * it.
 */
const networks = {
  IPv4: {
    family: 'IPv4',
    ip: '10.244.0.1',
    host: '10.244.0.1',
    pods: '10.244.0.0/24',
    services: '10.96.0.0/16',
  },
  IPv6: {
    family: 'IPv6',
    ip: 'fd00:244::1',
    host: '[fd00:244::1]',
    pods: 'fd00:244::/112',
    services: 'fd00:96::/112',
  },
} as const

/** The network of this run. Pods and Services have addresses of only this family. */
export let network: (typeof networks)[keyof typeof networks] = networks.IPv4

const home = '/var/lib/kubernetes'
const kubeconfig = join(home, 'kubeconfig')

/** There is no provisioner, and each volume is bound only once. */
const volumesPerCase = 20

/** Starts Kubernetes, and resolves when pods can run these images. Its processes end with the sandbox. */
export async function startKubernetes(
  images: readonly string[],
  family: keyof typeof networks,
): Promise<void> {
  network = networks[family]
  for (const old of [home, '/var/lib/kubelet', '/var/lib/cni', '/var/lib/containerd'])
    await rm(old, { recursive: true, force: true })
  await mkdir(join(home, 'cni'), { recursive: true })
  process.env['KUBECONFIG'] = kubeconfig
  await makeNetwork()
  await Promise.all([startContainerd(images), startControlPlane()])
  await startMachine()
  await makeStorageClass()
  await until('the machine', () => $`kubectl wait --for=condition=Ready node/box --timeout=10s`)
}

/** Starts a server process, which ends with the sandbox at the latest. */
export function start(...command: Parameters<typeof words>): ChildProcess {
  const [name = '', ...args] = words(...command)
  const log = openSync(`/var/log/${name}.log`, 'w')
  const server = spawn(name, args, { cwd: home, stdio: ['ignore', log, log] })
  server.unref()
  return server
}

function write(name: string, content: string | object): Promise<void> {
  return writeFile(join(home, name), typeof content === 'string' ? content : JSON.stringify(content))
}

async function makeNetwork(): Promise<void> {
  const { ip, pods, services } = network
  // Turns off duplicate address detection, which would make a new IPv6 address unusable for a second.
  await writeFile('/proc/sys/net/ipv6/conf/default/accept_dad', '0')
  // The bridge gets a fixed MAC address. Otherwise it would take a pod's address, and change it when that pod
  // ends.
  await $`ip link add cni0 address 02:00:00:00:00:01 up type bridge`
  await $`ip address add ${pods.replace(/.*\//, `${ip}/`)} dev cni0`
  await $`ip route add ${services} dev cni0`
  for (const setting of [
    'ipv4/ip_forward',
    'ipv6/conf/all/forwarding',
    'bridge/bridge-nf-call-iptables',
    'bridge/bridge-nf-call-ip6tables',
  ])
    await writeFile(`/proc/sys/net/${setting}`, '1')
  // Makes the test resolve names as a pod does.
  await writeFile(
    '/etc/resolv.conf',
    `nameserver ${ip}\nsearch svc.cluster.local cluster.local\noptions ndots:5\n`,
  )
  const ipam = { type: 'host-local', subnet: pods }
  await write('cni/pods.conflist', {
    cniVersion: '1.0.0',
    name: 'pods',
    plugins: [{ type: 'bridge', bridge: 'cni0', isDefaultGateway: true, hairpinMode: true, ipam }],
  })
}

async function startContainerd(images: readonly string[]): Promise<void> {
  await write(
    'containerd.toml',
    `version = 2
    disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.internal.v1.tracing", "io.containerd.tracing.processor.v1.otlp"]
    [plugins."io.containerd.grpc.v1.cri"]
    sandbox_image = "${pauseImage}"
    restrict_oom_score_adj = true # for a root without CAP_SYS_RESOURCE
    disable_apparmor = true
    cni = { bin_dir = "/usr/lib/cni", conf_dir = "${home}/cni" }`,
  )
  start`containerd --config containerd.toml`
  await until('containerd', () => $`ctr version`)
  for (const image of [pauseImage, ...images]) await importImage(image)
}

async function startControlPlane(): Promise<void> {
  const { ip, host, services } = network
  const token = randomBytes(16).toString('hex')
  const cluster = { server: `https://${host}:6443`, 'certificate-authority': `${home}/certs/apiserver.crt` }
  await write('tokens.csv', `${token},admin,1,system:masters\n`)
  await write('kubeconfig', {
    apiVersion: 'v1',
    kind: 'Config',
    'current-context': 'box',
    clusters: [{ name: 'box', cluster }],
    users: [{ name: 'box', user: { token } }],
    contexts: [{ name: 'box', context: { cluster: 'box', user: 'box' } }],
  })
  await $`openssl genrsa -out ${home}/accounts.key 2048`
  const etcd = 'http://127.0.0.1:2379'
  start`etcd --data-dir /run/etcd --listen-client-urls ${etcd} --advertise-client-urls ${etcd} --listen-peer-urls http://127.0.0.1:2380`
  start`kube-apiserver --etcd-servers ${etcd} --cert-dir certs --advertise-address ${ip} --bind-address ${ip} --token-auth-file tokens.csv
    --authorization-mode RBAC --service-cluster-ip-range ${services} --service-account-issuer https://box
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key --kubelet-preferred-address-types InternalIP
    --feature-gates MutatingAdmissionPolicy=true --runtime-config admissionregistration.k8s.io/v1beta1=true`
  await until('the API server', () => $`kubectl get --raw /readyz`)
  const alone = words`--kubeconfig kubeconfig --leader-elect=false --secure-port 0`
  start`kube-controller-manager ${alone} --service-account-private-key-file accounts.key --root-ca-file certs/apiserver.crt
    --flex-volume-plugin-dir ${home}/flex`
  start`kube-scheduler ${alone}`
}

async function startMachine(): Promise<void> {
  const { ip, pods } = network
  await write('resolv.conf', '')
  await write('kubelet.json', {
    apiVersion: 'kubelet.config.k8s.io/v1beta1',
    kind: 'KubeletConfiguration',
    address: ip,
    authentication: { anonymous: { enabled: true }, webhook: { enabled: false } },
    authorization: { mode: 'AlwaysAllow' },
    containerRuntimeEndpoint: 'unix:///run/containerd/containerd.sock',
    cgroupDriver: 'cgroupfs',
    failCgroupV1: false,
    failSwapOn: false,
    oomScoreAdj: 0,
    clusterDNS: [ip],
    clusterDomain: 'cluster.local',
    resolvConf: `${home}/resolv.conf`,
    volumePluginDir: `${home}/flex`,
    imageGCHighThresholdPercent: 100,
    evictionHard: { 'memory.available': '100Mi' },
  })
  start`kubelet --config kubelet.json --kubeconfig kubeconfig --node-ip ${ip} --node-labels topology.kubernetes.io/zone=box`
  start`kube-proxy --kubeconfig kubeconfig --proxy-mode iptables --bind-address ${ip} --cluster-cidr ${pods} --oom-score-adj 0 --conntrack-max-per-core 0
    --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0`
  await write(
    'Corefile',
    `. {\n bind ${ip}\n kubernetes cluster.local {\n  kubeconfig ${kubeconfig}\n }\n}\n`,
  )
  start`coredns -conf Corefile`
}

export function localVolume(name: string) {
  const here = { matchExpressions: [{ key: 'kubernetes.io/hostname', operator: 'In', values: ['box'] }] }
  return {
    apiVersion: 'v1',
    kind: 'PersistentVolume',
    metadata: { name },
    spec: {
      capacity: { storage: '20Gi' },
      accessModes: ['ReadWriteOnce'],
      storageClassName: 'local',
      local: { path: volumePath(name) },
      nodeAffinity: { required: { nodeSelectorTerms: [here] } },
    },
  }
}

/** Creates empty volumes for the claims of one case. */
export async function addVolumes(caseName: string): Promise<void> {
  const volumes = Array.from({ length: volumesPerCase }, (_, at) => localVolume(`${caseName}-volume-${at}`))
  for (const { spec } of volumes) await mkdir(spec.local.path, { recursive: true })
  await create(...volumes)
}

async function makeStorageClass(): Promise<void> {
  await create({
    apiVersion: 'storage.k8s.io/v1',
    kind: 'StorageClass',
    metadata: { name: 'local', annotations: { 'storageclass.kubernetes.io/is-default-class': 'true' } },
    provisioner: 'kubernetes.io/no-provisioner',
    // Most clouds use this binding mode.
    volumeBindingMode: 'WaitForFirstConsumer',
  })
}

export async function create(...items: readonly object[]): Promise<void> {
  await run(words`kubectl create -f -`, { input: JSON.stringify({ apiVersion: 'v1', kind: 'List', items }) })
}

/** The directory of a PersistentVolume. */
export function volumePath(name: string): string {
  return join(home, 'volumes', name)
}
