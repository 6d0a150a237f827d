// A golden log in which a script rewrites a leased key, as Redis's `APPEND` does. The key ends with its lease.

import type { Command } from '../../../src/store/model/commands.ts'
import { bytes, tokens } from '../../support/state-fixtures.ts'
import type { GoldenStep } from './golden.ts'

const token = tokens.admin.hash
const lease = 'a'.repeat(32)
const store = 'default'
const key = bytes('k')
const write = { type: 'set', key, contentType: 'text/plain' } as const

const commands: readonly Command[] = [
  { type: 'grantLease', token, lease, ttl: 1000 },
  { ...write, token, store, value: bytes('a'), ttl: { lease }, conditions: [] },
  {
    type: 'writeSet',
    token,
    store,
    expected: [{ type: 'revision', key, revision: 1, expires: undefined }],
    steps: [[{ ...write, value: bytes('ab'), expires: undefined }]],
    reply: bytes('2'),
  },
  { type: 'revokeLease', token, lease },
]

export const logOfLeasedScript: readonly GoldenStep[] = commands.map((command) => ({
  command,
  understood: 7,
}))
