import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { StateLoader } from '../../../src/store/snapshots/loader.ts'
import { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import { backends, dump, TestStates, transfer } from '../../support/state-fixtures.ts'
import { expectLogMatchesModel, expectMatchesModel } from '../model-comparison.ts'
import { log } from './logs.ts'

describe('a random log', () => {
  it.each(backends)(
    'gives a random log the same results as the reference model, on $name (rule 21)',
    async ({ name, make }) => {
      await fc.assert(
        fc.property(log, fc.boolean(), async (written, rowsWait) => {
          await using testStates = new TestStates()
          const { open } = await make(testStates)
          await expectLogMatchesModel(written, await open(), rowsWait)
        }),
        { numRuns: name.startsWith('LevelDB') ? 25 : 150 },
      )
    },
  )

  it.each(backends)(
    "expires keys as the reference model does when a script's entry activates a newer release's rules: $name",
    async ({ make }) => {
      const property = fc.property(log, fc.boolean(), async (written, rowsWait) => {
        await using testStates = new TestStates()
        await expectLogMatchesModel(written, await (await make(testStates)).open(), rowsWait)
      })
      await fc.assert(property, { seed: 383631292, path: '24', numRuns: 1, endOnFailure: true })
    },
  )

  it('writes the same rows however commands are grouped, despite restarts, kills and power losses (rule 21)', async () => {
    const cuts = fc.array(
      fc.tuple(fc.nat(14), fc.constantFrom('go on', 'restart', 'kill', 'power loss'), fc.nat()),
    )
    await fc.assert(
      fc.property(log, cuts, async ({ entries, model }, plan) => {
        await using testStates = new TestStates()
        const straight = new MemoryState()
        await straight.open()
        const { state } = await testStates.open(straight, { flushEveryMs: 60_000 })
        const outcomes = await state.apply(entries)
        await state.flush()

        let level = new MemoryState()
        await level.open()
        let machine = await testStates.open(level, { flushEveryMs: 0 })
        for (const [upTo, event, seed] of plan) {
          const before = machine.state.lastApplied
          const applied = await machine.state.apply(entries.slice(before, Math.max(before, upTo)))
          expect(applied).toEqual(outcomes.filter(({ index }) => index > before && index <= upTo))
          if (event === 'go on') continue
          if (event === 'restart') await machine.state.close()
          level = event === 'power loss' ? await level.afterPowerLoss(seed) : await level.restart()
          machine = await testStates.open(level, { flushEveryMs: 0 })
        }
        await machine.state.apply(entries.slice(machine.state.lastApplied))
        await machine.state.flush()
        expect(await dump(level)).toEqual(await dump(straight))
        expect(await machine.state.verifyRows()).toMatchObject(state.digest)
        await expectMatchesModel(machine.state, model)
      }),
      { numRuns: 100 },
    )
  })
})

describe('a snapshot of a random log', () => {
  it.each(backends)(
    'restores the exact state from a snapshot, and applies later entries identically, on $name',
    async ({ name, make }) => {
      await fc.assert(
        fc.property(
          log,
          fc.nat(12),
          fc.integer({ min: 300, max: 1500 }),
          async ({ entries }, cut, maxBytes) => {
            await using testStates = new TestStates()
            const senders = await (await make(testStates)).open()
            const { state: sender } = await testStates.open(senders, { flushEveryMs: 0 })
            await sender.apply(entries.slice(0, cut))
            const snapshot = await sender.copies.snapshot()
            const atCut = await dump(senders)
            await sender.apply(entries.slice(cut))
            await sender.flush()

            const receivers = await (await make(testStates)).open()
            const loader = await StateLoader.open({ level: receivers, expected: snapshot })
            expect(await transfer(snapshot, loader, maxBytes)).toBeLessThanOrEqual(maxBytes)
            await loader.finish()
            expect(await dump(receivers)).toEqual(atCut)

            const { state: receiver } = await testStates.open(receivers, { flushEveryMs: 0 })
            expect(receiver.verified).toBe(true)
            expect(receiver.lastApplied).toBe(Math.min(cut, entries.length))
            expect(receiver.digest.digest).toBe(snapshot.digest)
            await receiver.apply(entries.slice(cut))
            await receiver.flush()
            expect(await dump(receivers)).toEqual(await dump(senders))
            expect(receiver.digest).toEqual(sender.digest)
            expect(await receiver.verifyRows()).toMatchObject(receiver.digest)
            await snapshot.close()
          },
        ),
        { numRuns: name.startsWith('LevelDB') ? 15 : 60 },
      )
    },
  )
})
