// The replay test: one generated log is applied under several schedules, and outcomes and digests must be equal (`safety.md`, rule 21).
//
// It needs no model. The first member applies each entry alone, with the usual thresholds, and ends all background work before the next.

import { inspect, isDeepStrictEqual } from 'node:util'
import type { Entry } from '../../src/raft/types.ts'
import { commandVersion, featureVersions } from '../../src/store/model/features.ts'
import { formatLimits } from '../../src/store/model/limits.ts'
import type { AppliedCommand, Command, Founding } from '../../src/store/model/types.ts'
import { StateMachine } from '../../src/store/state-machine.ts'
import { Random } from '../../src/testing/simulator/random.ts'
import { MemoryState } from '../../src/testing/simulator/storage/memory-state.ts'
import { batch, bytes, del, entry, founding, tokens } from '../store/fixtures.ts'
import { CommandSource } from './commands.ts'
import { drawLimits, withRealLimit } from './limits.ts'
import { type Cluster, Member } from './member.ts'

const entriesOfLog = 24
const schedulesOfLog = 3
const readKeys = ['a/0', 'a/1', 'b/0', 'cart/0'].map(bytes)

type Written = {
  readonly log: readonly Entry[]
  readonly commands: ReadonlyMap<number, Command>
  readonly applied: readonly AppliedCommand[]
  /** By index. */
  readonly digests: readonly string[]
}

/** `difference` is undefined if all members agree. `outcomes` has the type of each outcome, or the field or code of the refusal. */
export type Replayed = {
  readonly difference: string | undefined
  readonly outcomes: readonly string[]
  /** Whether the log crosses this limit: with the real limit in its place, an outcome or the state is different. */
  readonly crosses: (limit: string) => Promise<boolean>
}

export async function replay(seed: number): Promise<Replayed> {
  const random = new Random(Math.imul(seed, 0x9e3779b1))
  const version = random.pick([featureVersions.versionedRules, commandVersion])
  const cluster = { founding: drawFounding(random, version), limits: drawLimits(random) }
  const written = await write(
    cluster,
    random,
    version === commandVersion ? 0 : random.below(2 * entriesOfLog),
  )
  let difference: string | undefined
  for (let left = schedulesOfLog; left > 0 && difference === undefined; left--)
    difference = await compare(new Member(cluster, new Random(random.below(2 ** 31))), written)
  return resultOf(cluster, written, difference)
}

/**
 * Applies a log of the last released version with that version's `StateMachine` too. The limits are those of the format, because a release
 * knows no others.
 */
export async function replayOnRelease(seed: number, Released: typeof StateMachine): Promise<Replayed> {
  const random = new Random(Math.imul(seed, 0x9e3779b1))
  const cluster = { founding: drawFounding(random, featureVersions.versionedRules), limits: formatLimits }
  const written = await write(cluster, random, Number.POSITIVE_INFINITY)
  return resultOf(cluster, written, await compare(new Member(cluster, random, Released), written))
}

function drawFounding(random: Random, version: number): Founding {
  const history = random.happens(0.6) ? { history: 60_000 } : {}
  const stores = ['default', 'other'].map((name) => ({ name, ...history }))
  return { ...founding, stores, commandVersion: version }
}

function resultOf(cluster: Cluster, written: Written, difference: string | undefined): Replayed {
  const crosses = async (name: string): Promise<boolean> => {
    const limits = withRealLimit(cluster.limits, name)
    if (isDeepStrictEqual(limits, cluster.limits)) return false
    const state = await openState({ ...cluster, limits })
    try {
      const applied = await state.apply(written.log)
      await state.flush()
      return fingerprintOf(state) !== written.digests.at(-1) || !isDeepStrictEqual(applied, written.applied)
    } finally {
      await state.close()
    }
  }
  return {
    difference,
    crosses,
    outcomes: written.applied.map(({ outcome }) =>
      outcome.type === 'refused' ? (outcome.field ?? outcome.code) : outcome.type,
    ),
  }
}

/** With the checkpoint, which the digest does not cover. */
function fingerprintOf({ digest, digestAt }: StateMachine): string {
  return `${digest.digest} ${digestAt?.digest}`
}

async function openState(cluster: Cluster): Promise<StateMachine> {
  const level = new MemoryState()
  await level.open()
  return StateMachine.open({ ...cluster, level, onFailure: () => undefined })
}

/** An `expire` after the entry `upgradedAt` puts the newest rules in force. */
async function write(cluster: Cluster, random: Random, upgradedAt: number): Promise<Written> {
  const state = await openState(cluster)
  const source = new CommandSource(random, { state: () => state, admin: tokens.admin.hash, store: 'default' })
  const written = {
    log: [] as Entry[],
    commands: new Map<number, Command>(),
    applied: [] as AppliedCommand[],
  }
  const digests = [fingerprintOf(state)]
  let time = founding.foundedAt
  for (let index = 1; index <= entriesOfLog; index++) {
    const numbered: [number, Command][] = []
    const acked = Math.max(0, written.commands.size - 4)
    for (let left = 1 + random.below(6); left > 0; left--) {
      // A node sends a command again if it does not know that the leader has it.
      const number = Math.max(1, written.commands.size + (random.happens(0.03) ? -random.below(4) : 1))
      let command = written.commands.get(number) ?? (await source.next())
      // A release cannot read it, so no leader proposes it while a member runs one.
      if (command.type === 'limitHistory' && upgradedAt === Number.POSITIVE_INFINITY) command = del('none')
      written.commands.set(number, command)
      numbered.push([number, command])
    }
    time += random.pick([0, 1, 10, 30])
    const understood = index > upgradedAt ? commandVersion : featureVersions.versionedRules
    const next = entry(index, [batch(numbered, { acked, understood })], time)
    written.log.push(next)
    written.applied.push(...(await state.apply([next])))
    await state.flush()
    digests.push(fingerprintOf(state))
  }
  await state.close()
  return { ...written, digests }
}

async function compare(
  member: Member,
  { log, commands, applied, digests }: Written,
): Promise<string | undefined> {
  const differsInDigest = (): string | undefined => {
    const { index } = member.state.digest
    return fingerprintOf(member.state) === digests[index] ? undefined : `the digests differ at entry ${index}`
  }
  await member.open()
  try {
    while (member.state.lastApplied < log.length) {
      const from = member.state.lastApplied
      const found = await member.apply(log, readKeys)
      const expected = applied.filter(({ index }) => index > from && index <= member.state.lastApplied)
      for (const [at, one] of expected.entries()) {
        if (isDeepStrictEqual(plain(found[at]), plain(one))) continue
        const type = commands.get(one.id.number)?.type
        return `the ${type} in entry ${one.index} results in ${show(one)} and in ${show(found[at])}`
      }
      if (found.length !== expected.length) return `the entries after ${from} have more outcomes`
      const difference = (await member.disturb()) ? differsInDigest() : undefined
      if (difference !== undefined) return difference
    }
    await member.state.flush()
    // The digest is a running sum. This compares it with the rows themselves.
    await member.state.recompute()
    return differsInDigest()
  } finally {
    await member.state.close()
  }
}

/** Whether bytes come as a Buffer, and whether an undefined field is present, is no difference. */
function plain(value: unknown): unknown {
  if (value instanceof Uint8Array) return Buffer.from(value).toString('hex')
  if (typeof value !== 'object' || value === null) return value
  const defined = Object.entries(value).filter(([, field]) => field !== undefined)
  return Object.fromEntries(defined.map(([name, field]) => [name, plain(field)]))
}

function show(applied: AppliedCommand | undefined): string {
  return inspect(plain(applied?.outcome), {
    breakLength: Number.POSITIVE_INFINITY,
    depth: 5,
    maxStringLength: 40,
  })
}
