// The metrics of quotas, leases and tokens.

import type { NodeFigures } from '../../service/status.ts'

function quotaUsage({ stores, apps }: NodeFigures) {
  const all = [...stores, ...apps.map((app) => ({ ...app, name: `app:${app.id}` }))]
  return all.flatMap(({ name: store, keys, bytes, maxKeys, maxBytes }) => [
    ...(maxKeys === undefined ? [] : [[keys / maxKeys, { store, quota: 'maxKeys' }] as const]),
    ...(maxBytes === undefined ? [] : [[bytes / maxBytes, { store, quota: 'maxBytes' }] as const]),
  ])
}

export const quotaFigures = [
  {
    type: 'gauge',
    name: 'trivet_quota_usage_ratio',
    help: 'The used part of each quota of a store, or of an app as app:<id>',
    labels: ['store', 'quota'],
    read: quotaUsage,
  },
  {
    type: 'gauge',
    name: 'trivet_leases',
    help: 'Leases of the cluster',
    read: ({ metrics }: NodeFigures) =>
      metrics.leases === undefined ? [] : [[metrics.leases.leases] as const],
  },
  {
    type: 'gauge',
    name: 'trivet_leased_keys',
    help: 'Keys that are attached to a lease',
    read: ({ metrics }: NodeFigures) =>
      metrics.leases === undefined ? [] : [[metrics.leases.keys] as const],
  },
  {
    type: 'gauge',
    name: 'trivet_token_expires_in_seconds',
    help: 'The time left for the 100 tokens that expire next, without those that a service has minted',
    labels: ['token'],
    read: ({ metrics }: NodeFigures) =>
      (metrics.expiringTokens ?? []).map(({ name, leftMs }) => [leftMs / 1000, { token: name }] as const),
  },
] as const
