// Tests the audit lines that a node writes to its log output.

import { pino } from 'pino'
import { expect, it } from 'vitest'
import { AuditLog } from '../../../src/node/monitoring/audit-log.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { AuditRecord } from '../../../src/store/model/audit.ts'
import type { AppliedCommand } from '../../../src/store/model/outcomes.ts'

function open(commandVersion = 7) {
  const lines: Record<string, unknown>[] = []
  const log = new AuditLog({
    node: {
      commandVersion,
      state: { offsets: { offset: 1000, earlier: [] } },
      execute: () => Promise.reject(new TrivetError('no-leader', 'No leader is known')),
    },
    read: () => ({ entries: [], recording: true }),
    clock: { ...realClock, monotonic: () => 0 },
    logger: pino({}, { write: (line) => void lines.push(JSON.parse(line)) }),
  })
  return { log, lines }
}

function applied(index: number, fields: Partial<AuditRecord> = {}): AppliedCommand {
  const record = {
    time: 0,
    revision: 1,
    token: 'ann',
    action: 'backup',
    details: {},
    pool: 'admin',
    account: 'ann',
  } as const
  return {
    id: { peer: 'p', incarnation: 1, number: index },
    index,
    outcome: { type: 'done' },
    audit: [{ ...record, ...fields }],
  }
}

it('marks audit log lines as replayed if the node may already have written them before its restart (rule 35)', () => {
  const { log, lines } = open()
  log.logAppliedCommands([applied(1), applied(2)], 1)
  log.logAppliedCommands([applied(1), applied(2), applied(3)], 1)
  expect(lines.map(({ msg, index }) => `${msg} ${index}`)).toEqual(['audit replay 1', 'audit 2', 'audit 3'])
  expect(lines[0]).toMatchObject({ at: '1970-01-01T00:00:01.000Z', token: 'ann' })
})

it('rate-limits the audit lines of only the account that floods the log', () => {
  const { log, lines } = open()
  log.logAppliedCommands(Array(300).fill(applied(1, { pool: 'other' })), 0)
  expect(lines).toHaveLength(101)
  log.logAppliedCommands(
    [applied(2), applied(3, { pool: 'other', account: 'bob' }), applied(4, { pool: 'other', time: 1000 })],
    0,
  )
  expect(lines).toHaveLength(104)
})

it.each([
  [6, undefined],
  [7, 'no-leader'],
])(
  "writes an action to the node's log output even if the cluster cannot store its audit entry: command version %i",
  async (version, code) => {
    const { log, lines } = open(version)
    await log.record({ token: { name: 'ann', hash: 'the hash' }, action: 'backup', details: {} })
    expect(lines).toMatchObject([{ msg: 'audit', token: 'ann', action: 'backup' }])
    expect(lines[0]?.['unconfirmed']).toBe(code)
    expect(JSON.stringify(lines)).not.toContain('the hash')
  },
)
