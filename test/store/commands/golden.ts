// One log with every shape of command and outcome up to version 5. `golden.txt` has the bytes and digests
// that a build of that version produced for it.

import { encodeCommand } from '../../../src/store/commands/commands.ts'
import {
  outcomeLayout,
  outcomeSize,
  outcomeToKeepForRetries,
} from '../../../src/store/commands/outcome-bytes.ts'
import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import type { Outcome } from '../../../src/store/model/outcomes.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import {
  bootstrapRecord,
  bytes,
  del,
  inSession,
  memory,
  openSession,
  set,
  TestStates,
  tokens,
  underKey,
} from '../../support/state-fixtures.ts'

const token = tokens.admin.hash
const store = 'default'
const at = (key: string) => ({ store, key: bytes(key) })
const content = { value: bytes('007'), contentType: 'a/b' }
const expiries = ['none', 5000, { until: asWallTime(2 ** 41) }] as const

const writes = ['k', ''].flatMap((key) => [
  { type: 'touch', ...at(key), ttl: 1 } as const,
  { type: 'set', ...at(key), ...content } as const,
  { type: 'increment', ...at(key), delta: -(2n ** 63n) } as const,
  ...expiries.flatMap(
    (ttl) =>
      [
        { type: 'set', ...at(key), ...content, ttl },
        { type: 'touch', ...at(key), ttl },
        { type: 'delete', ...at(key) },
        { type: 'increment', ...at(key), delta: 3n, ttl },
      ] as const,
  ),
])

function transaction(then: readonly Operation[]) {
  return { type: 'transaction', token, if: [], then, else: [] } as const
}

const reads = (['get', 'head', 'exists'] as const).flatMap((type) => [
  { type, ...at('a') },
  { type, ...at('none') },
])
const grants = [{ store, access: 'read', prefix: 'p' }] as const

const commands: readonly Command[] = [
  openSession(1),
  set('a', '1', inSession(1, 1)),
  set('a', '1', inSession(1, 1)),
  set('a', '1', inSession(1, 3, 2)),
  set('a', '1', inSession(1, 2)),
  set('a', 'x', { conditions: [{ type: 'exists' }, { type: 'revision', revisions: [1, 2] }] }),
  set('a', 'y', { conditions: [{ type: 'absent' }] }),
  del('none', { conditions: [{ type: 'exists' }] }),
  del('none', underKey('once')),
  set('a', 'x'.repeat(17), { store: 'sessions' }),
  { type: 'increment', token, ...at('a'), delta: 1n, conditions: [], ...underKey('count') },
  { ...transaction(reads), ...underKey('reads') },
  transaction([{ type: 'touch', ...at('none'), ttl: 1 }]),
  {
    ...transaction([]),
    if: [
      { type: 'revision', ...at(''), revision: 0 },
      { type: 'exists', ...at('a'), exists: true },
      { type: 'value', ...at('a'), value: bytes('other') },
    ],
    else: [{ type: 'deletePrefix', store, prefix: bytes('a') }],
  },
  ...writes.flatMap((write) => [{ ...write, token, conditions: [] }, transaction([write])]),
  { type: 'deleteRange', token, store, prefix: bytes('k') },
  { type: 'deleteRange', token, store, prefix: bytes(''), end: bytes('z') },
  { type: 'createStore', token, definition: { name: 'new', ttl: 1000, maxValueBytes: 10 } },
  { type: 'dropStore', token, name: 'new' },
  {
    type: 'mintToken',
    token,
    minted: { name: 'c', hash: 'c'.repeat(43), principal: { type: 'component', grants }, ttl: 9000 },
  },
  {
    type: 'mintToken',
    token,
    minted: {
      name: 'a',
      hash: 'a'.repeat(43),
      principal: { type: 'app', app: 'app', holder: { type: 'bot', id: 'b' } },
    },
  },
  { type: 'rotateToken', token, name: 'c', hash: 'd'.repeat(43), overlap: 100 },
  { type: 'revokeToken', token, name: 'c' },
  { type: 'removeApp', token, app: 'app' },
  { type: 'expire', records: [{ store: 1, key: bytes('k'), revision: 1 }], tokens: ['t'] },
  { type: 'collect', store: 3 },
  { type: 'restore', token, restore: 'r', step: { type: 'drop' } },
  {
    type: 'restore',
    token,
    restore: 'r',
    step: { type: 'rows', number: 1, rows: bytes(''), hasEmptyKey: true },
  },
]

/**
 * One command of a golden log. `understood` is the version of the oldest member. `time` is the log time,
 * which by default advances by a millisecond.
 */
export type GoldenStep = { readonly command: Command; readonly understood: number; readonly time?: number }

export const logOfVersion5: readonly GoldenStep[] = commands.map((command) => ({ command, understood: 6 }))

type Applied = { command: Command; encoded: Buffer; outcome: Outcome; row: Buffer; line: string }

/**
 * Applies a golden log. Each resulting `line` has the bytes of the command and of its outcome, and the
 * state's digest after the command.
 */
export async function applyGoldenLog(
  log: readonly GoldenStep[],
  limits = formatLimits,
): Promise<readonly Applied[]> {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory(), { limits })
  const applied: Applied[] = []
  for (const { command, understood, time } of log) {
    machine.understood = understood
    const outcomes = await machine.runAt(time ?? bootstrapRecord.bootstrappedAt + machine.next, command)
    for (const outcome of outcomes.map(outcomeToKeepForRetries)) {
      await machine.state.flush()
      const encoded = Buffer.from(encodeCommand(command, machine.understood))
      const row = Buffer.alloc(outcomeSize(outcome))
      outcomeLayout.write(row, 0, outcome)
      const line = [
        // The golden files call a write set `effects`, as the released versions did.
        command.type === 'writeSet' ? 'effects' : command.type,
        encoded.toString('base64'),
        row.toString('hex'),
        machine.state.digest.digest,
      ].join(' ')
      applied.push({ command, encoded, outcome, row, line })
    }
  }
  return applied
}
