// Gives a test run a clean environment and its own temporary directory. It removes the directory afterwards,
// because vitest kills its workers at the end, so they cannot clean up themselves.

import { chmod, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { bypassProxyFor } from '../src/runtime/no-proxy.ts'

export async function setup(): Promise<() => Promise<void>> {
  // Tests compare the output of child processes.
  delete process.env['FORCE_COLOR']
  // A proxy stays set for other hosts, because some tests install packages.
  bypassProxyFor(['http://127.0.0.1', 'http://localhost', 'http://[::1]'])
  const directory = await mkdtemp(join(tmpdir(), 'trivet-'))
  // The directory is world-writable, because some tests run commands as another user.
  await chmod(directory, 0o1777)
  process.env['TMPDIR'] = directory
  return async () => {
    if (process.env['TRIVET_TEST_KEEP'] === undefined)
      await rm(directory, { recursive: true, force: true, maxRetries: 5 })
  }
}
