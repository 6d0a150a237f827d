// Where the run keeps its files.

import { join, resolve } from 'node:path'

export const root = resolve(import.meta.dirname, '../..')

export const chart = join(root, 'deploy/helm/trivet')

/** What was downloaded. It stays for the next run, and may be deleted. */
export const cache = '/var/cache/trivet-kubernetes'

/** What a run makes. It is removed at the end. */
export const work = join(cache, 'run')

export const downloads = {
  programs: join(cache, 'programs'),
  debian: join(cache, 'debian'),
  npm: join(cache, 'npm'),
} as const

/** The release from which the case `upgrade` starts, and its checkout. */
export const released = { commit: 'fb09df3', checkout: join(work, 'released') } as const

/** The first release with a chart. */
export const releasedChart = { commit: '4f6db1e7', path: join(work, 'released-chart') } as const
