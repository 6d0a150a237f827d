// A token has an expiry in log time, and the wall time that it was given (rule 23).

import { expect, it } from 'vitest'
import { restoreBackup } from '../../../src/node/restore/restore-backup.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { hashSecret } from '../../../src/service/tokens.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { decodeBackup, decodeHeader } from '../../../src/store/snapshots/backup-format.ts'
import {
  bootstrapRecord,
  bytes,
  type Machine,
  memory,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'

const hour = 3_600_000
const start = bootstrapRecord.bootstrappedAt
const admin = tokens.admin.hash
const grants = [{ store: 'default', access: 'read-write' }] as const
const tick: Command = { type: 'expire', records: [], tokens: [] }

function mint(name: string, ttl?: number, by?: string): Command {
  const minted = {
    name,
    hash: hashSecret(name),
    principal: { type: 'component', grants, mint: true },
  } as const
  return {
    type: 'mintToken',
    token: by === undefined ? admin : hashSecret(by),
    minted: ttl ? { ...minted, ttl } : minted,
  }
}

async function open(testStates: TestStates, offset: number): Promise<Machine> {
  const machine = await testStates.open(await memory())
  machine.understood = 12
  await machine.runAt(start, tick)
  machine.offset = offset
  return machine
}

/** Applies an entry at this many hours of log time and of offset, and returns the secrets that work then. */
async function acceptedAt(
  machine: Machine,
  { log = 0, offset = 0 },
  ...secrets: string[]
): Promise<string[]> {
  machine.offset = offset * hour
  await machine.runAt(start + log * hour, tick)
  return secrets.filter((secret) => machine.state.catalog.token(hashSecret(secret)) !== undefined)
}

it('a token is refused from its wall time on, but only the log time removes it (rule 23)', async () => {
  await using testStates = new TestStates()
  const machine = await open(testStates, 5 * hour)
  await machine.runAt(start, mint('job', hour))
  expect(await acceptedAt(machine, { offset: 5.999 }, 'job')).toEqual(['job'])
  expect(await acceptedAt(machine, { offset: 6 }, 'job')).toEqual([])
  const outcomes = await machine.runAt(start, set('key', 'v', { token: hashSecret('job') }), {
    ...tick,
    tokens: [hashSecret('job')],
  })
  expect(outcomes[0]).toEqual({ type: 'refused', code: 'unauthenticated' })
  expect(await acceptedAt(machine, { log: 0.999, offset: -10 }, 'job')).toEqual(['job'])
  expect(await acceptedAt(machine, { log: 1, offset: -10 }, 'job')).toEqual([])
})

it('a token that is minted after a step of the clocks outlasts its minter by neither time (rule 39)', async () => {
  await using testStates = new TestStates()
  const machine = await open(testStates, 0)
  await machine.runAt(start, mint('web', 2 * hour))
  machine.offset = hour
  const outcomes = await machine.runAt(
    start,
    mint('late', hour + 1, 'web'),
    mint('timed', hour, 'web'),
    mint('plain', undefined, 'web'),
  )
  expect(outcomes.map(({ type }) => type)).toEqual(['refused', 'tokenMinted', 'tokenMinted'])
  expect(await acceptedAt(machine, { offset: 1.9 }, 'web', 'timed', 'plain')).toEqual([
    'web',
    'timed',
    'plain',
  ])
  expect(await acceptedAt(machine, { offset: 2 }, 'web', 'timed', 'plain')).toEqual([])
})

it('a new login or TTL does not extend the secrets that the clocks have ended (rule 23)', async () => {
  await using testStates = new TestStates()
  const machine = await open(testStates, 0)
  const logIn = (secret: string): Command => ({
    type: 'logIn',
    token: hashSecret('web'),
    name: 'ann',
    hash: hashSecret(secret),
    grants,
    ttl: hour,
    forget: 2 * hour,
  })
  const rotation: Command = {
    type: 'rotateToken',
    token: admin,
    name: 'job',
    hash: hashSecret('rotated'),
    overlap: hour,
  }
  await machine.runAt(start, mint('web'), logIn('first'), mint('job', 2 * hour), rotation)
  machine.offset = 8 * hour
  const outcomes = await machine.runAt(start, logIn('second'), {
    type: 'updateToken',
    token: admin,
    name: 'job',
    ttl: hour,
  })
  expect(outcomes).toEqual(['loggedIn', 'tokenUpdated'].map((type) => ({ type, expires: start + 9 * hour })))
  expect(await acceptedAt(machine, { offset: 8 }, 'first', 'second', 'job', 'rotated')).toEqual([
    'second',
    'rotated',
  ])
})

it('the header of a backup has the wall time (rule 23)', async () => {
  await using testStates = new TestStates()
  const machine = await open(testStates, 0)
  await acceptedAt(machine, { log: 1, offset: 2 })
  const parts = await Array.fromAsync(decodeBackup(machine.state.copies.backup()))
  const times = parts.flatMap((part) => (part.type === 'header' ? decodeHeader(part.bytes).time : []))
  expect(times).toEqual([start + 3 * hour])
})

it('a restore into a cluster with another offset keeps the wall times of keys and tokens (rule 23)', async () => {
  await using testStates = new TestStates()
  const source = await open(testStates, 0)
  await source.runAt(start, mint('ended', hour), mint('job', 4 * hour), set('key', 'v', { ttl: hour }))
  await acceptedAt(source, { offset: 2 })
  const target = await open(testStates, -hour)
  const { catalog, reads } = target.state
  const timing = { queue: 0, forward: 0, fsync: 0, quorum: 0, apply: 0 }
  await restoreBackup(
    source.state.copies.backup(),
    { id: 'restore', token: admin, withAdmins: false },
    {
      async execute(command) {
        const [outcome = { type: 'done' }] = await target.runAt(start + 3 * hour, command)
        return { outcome, revision: target.state.revision, timing }
      },
      state: {
        stores: () => catalog.stores(),
        apps: () => catalog.apps(),
        list: reads.list,
        token: (hash) => catalog.token(hash),
        maxValueBytes: target.state.maxValueBytes,
        versionInForce: target.state.commandVersion,
      },
      clusterTime: async () => asWallTime(start + 2 * hour),
      clock: realClock,
    },
  )
  expect((await reads.get('default', bytes('key')))?.expires).toBe(start + 4 * hour)
  expect(catalog.token(hashSecret('ended'))).toBeUndefined()
  expect(catalog.token(hashSecret('job'))).toMatchObject({
    expires: start + 5 * hour,
    wallExpires: start + 4 * hour,
  })
})
