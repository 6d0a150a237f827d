// The directories and releases that the Kubernetes test uses.

import { join, resolve } from 'node:path'
import { version as currentVersion } from '../../../src/runtime/version.ts'
import { commitOf } from '../../compatibility/versions.ts'

export const root = resolve(import.meta.dirname, '../../..')

export const chart = join(root, 'deploy/helm/trivet')

/** The directory for downloads. It is kept for the next run, and is safe to delete. */
export const cache = '/var/cache/trivet-kubernetes'

/** The directory for the files of one run. It is removed at the end. */
export const work = join(cache, 'run')

export const downloads = {
  programs: join(cache, 'programs'),
  debian: join(cache, 'debian'),
  npm: join(cache, 'npm'),
  node24: join(cache, 'node24'),
} as const

export const libatomic = '/usr/lib/x86_64-linux-gnu/libatomic.so.1'

/** An earlier release. */
export type Release = {
  readonly version: string
  /** The tag of its image: the version, as its chart expects, or the commit while the checkout has that version too. */
  readonly tag: string
  readonly commit: string
  readonly checkout: string
  readonly chart: string
}

/** The releases from which the test cases upgrade. 0.3.0 has the first chart, and 0.7.7 is the last that is refused. */
export const releases = {
  '0.3.0': release('0.3.0'),
  '0.7.7': release('0.7.7'),
  '0.8.0': release('0.8.0'),
} as const

function release(version: string): Release {
  const commit = commitOf(version).slice(0, 8)
  const checkout = join(work, commit)
  const tag = version === currentVersion ? commit : version
  return { version, tag, commit, checkout, chart: join(checkout, 'deploy/helm/trivet') }
}
