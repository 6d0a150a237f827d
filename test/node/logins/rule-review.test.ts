// Tests how a login applies its rule's `forget` to existing tokens, also before the cluster has the command
// version for that.

import { expect, it, onTestFinished } from 'vitest'
import { Logins } from '../../../src/node/logins/logins.ts'
import type { LocalNode } from '../../../src/node/node-api.ts'
import { NodeState } from '../../../src/node/node-state.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import type { Grant, Login } from '../../../src/store/model/tokens.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { bootstrapRecord, memory, TestStates, tokens } from '../../support/state-fixtures.ts'

const grant = { store: 'default', access: 'read-write', prefix: 'cart/' } as const
const minter = tokens.minter

/**
 * Sets up a login rule that is at its limit of `subjects`, who have all logged in under command version 9.
 */
async function fullRule(subjects: number, grants: readonly Grant[] = [grant]) {
  const testStates = new TestStates()
  onTestFinished(() => testStates[Symbol.asyncDispose]())
  const machine = await testStates.open(await memory(), {
    bootstrapRecord: { ...bootstrapRecord, commandVersion: 9 },
    limits: { ...formatLimits, ruleLogins: subjects },
  })
  const login = (name: string) => ({
    name,
    hash: `${name}-${machine.next}`.padEnd(43, '_'),
    grants,
    ttl: 60_000,
  })
  await machine.run(
    ...Array.from(
      { length: subjects },
      (_, n): Command => ({ type: 'logIn', token: minter.hash, ...login(`run${n}`) }),
    ),
  )
  const state = new NodeState(() => undefined)
  state.setMachine(machine.state)
  const fixture = {
    commandVersion: 10,
    now: 0,
    isBusy: false,
    steps: [] as number[],
    warnings: [] as string[],
  }
  let last: Promise<unknown> = Promise.resolve()
  const execute = async (command: Command) => {
    if (command.type === 'expireLogins' && fixture.isBusy)
      throw new TrivetError('no-leader', 'There is no leader')
    if (command.type === 'expireLogins') fixture.steps.push(command.names.length)
    const outcomes = last.then(() => machine.run(command))
    last = outcomes
    return { outcome: (await outcomes)[0] }
  }
  const node = {
    state,
    execute,
    condition: { isDisputed: false },
    barrier: async () => undefined,
    cluster: () => ({}),
    get time() {
      return machine.state.time
    },
    get commandVersion() {
      return fixture.commandVersion
    },
  } as unknown as LocalNode
  const logins = new Logins(node, {
    clock: { ...realClock, monotonic: () => fixture.now },
    logger: { warn: (_: unknown, message?: string) => fixture.warnings.push(message ?? '') },
  })
  const logIn = (name: string, rule: Pick<Login, 'forget' | 'share' | 'quota'>) =>
    logins.logIn(
      { minter: minter.name, secret: name, ...login(name), ...rule },
      { deadline: fixture.now + 60_000 },
    )
  const countWithoutExpiry = () =>
    state.loginsOf(minter.name).filter(({ expires }) => expires === undefined).length
  return { fixture, machine, logIn, countWithoutExpiry, applied: () => last }
}

it("expires existing users' tokens once their login rule gets an idle timeout (`forget`), which makes space for new users", async () => {
  const { fixture, machine, logIn, countWithoutExpiry, applied } = await fullRule(1001)
  const forget = 120_000
  await expect(logIn('new', { forget })).rejects.toMatchObject({ field: 'logins of a rule' })
  await eventually(() => expect(countWithoutExpiry()).toBe(0))
  await applied()
  expect(fixture.steps).toEqual([1000, 1])
  const later = machine.state.time + forget
  // The leader removes the expired secrets first, and then the tokens.
  for (let step = 0; step < 2; step++)
    await machine.runAt(later, {
      type: 'expire',
      ...(await machine.state.garbage.findExpiredItems(later, 1000)),
    })
  fixture.now += forget
  expect(await logIn('new', { forget })).toMatchObject({ isNew: true })
})

it("applies a login rule's new idle timeout to existing tokens in batches of about 1 MiB, and stops if the rule changes again", async () => {
  const grants = Array.from({ length: 100 }, (_, n) => ({ ...grant, prefix: `cart/${n}`.padEnd(4000, 'x') }))
  const { fixture, logIn, countWithoutExpiry, applied } = await fullRule(4, grants)
  await Promise.allSettled([logIn('new', { forget: 120_000 }), logIn('new', {})])
  await applied()
  expect([fixture.steps, countWithoutExpiry()]).toEqual([[3], 1])
})

it("retries at a later login if applying a login rule's new idle timeout to existing tokens has failed", async () => {
  const { fixture, logIn, countWithoutExpiry } = await fullRule(3)
  fixture.isBusy = true
  await logIn('run0', { forget: 120_000 })
  expect([countWithoutExpiry(), fixture.warnings.length]).toEqual([2, 1])
  fixture.isBusy = false
  fixture.now += 10_000
  await logIn('run0', { forget: 120_000 })
  await eventually(() => expect(countWithoutExpiry()).toBe(0))
})

it("warns that a login rule's idle timeout (`forget`) and per-user limit (`share`) need the cluster's upgrade to finish", async () => {
  const { fixture, machine, logIn, countWithoutExpiry } = await fullRule(3)
  fixture.commandVersion = 9
  await logIn('run0', { forget: 120_000 })
  await expect(logIn('run0', { share: 10 })).rejects.toMatchObject({
    code: 'not-ready',
    detail: expect.stringContaining('"share"'),
  })
  expect(fixture.warnings).toEqual([expect.stringContaining('"forget"'), expect.stringContaining('"share"')])
  await expect(logIn('new', { forget: 120_000 })).rejects.toMatchObject({
    code: 'quota-exceeded',
    detail: expect.stringContaining('upgrade'),
  })
  expect([machine.state.commandVersion, countWithoutExpiry()]).toEqual([9, 2])
})

it("gives a user a new secret at the next login after the login rule's per-user resource limit has changed", async () => {
  const { fixture, logIn } = await fullRule(2)
  await logIn('run0', {})
  expect(fixture.warnings).toEqual([])
  expect(await logIn('run0', { share: 10 })).toMatchObject({ isNew: true })
  fixture.now += 10_000
  expect(await logIn('run0', { share: 10 })).toMatchObject({ isNew: false })
  expect(fixture.warnings).toEqual([expect.stringContaining('another "share"')])
})

it('a rule with a quota admits nobody before the upgrade, and a changed quota applies from the next login', async () => {
  const { fixture, logIn } = await fullRule(2)
  const quota = { maxKeys: 1, maxBytes: 1 }
  fixture.commandVersion = 10
  await expect(logIn('run0', { quota })).rejects.toMatchObject({
    code: 'not-ready',
    detail: expect.stringContaining('"quota"'),
  })
  fixture.commandVersion = 11
  await logIn('run0', { quota })
  expect(await logIn('run0', { quota })).toMatchObject({ isNew: false })
  expect(await logIn('run0', { quota: { ...quota, maxKeys: 2 } })).toMatchObject({ isNew: true })
})
