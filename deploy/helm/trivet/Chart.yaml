apiVersion: v2
name: trivet
description: A strongly consistent, replicated key-value store
type: application
version: 0.9.0
appVersion: "0.9.0"
# From 1.25 on, a liveness probe can have a grace period of its own.
kubeVersion: ">=1.25.0-0"
