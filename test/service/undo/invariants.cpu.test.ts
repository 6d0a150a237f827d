// A generated test of rule 38. Two tokens move money between accounts and book seats, in transactions that keep
// the sum at zero and give each booking its index key. One of them, or everybody, is then reverted.
//
// The invariants must hold after every page, also if writes race with the revert or its client hangs up. Skipping
// every key would keep them too, so a revert without races must also match a model of the rule.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { Client, RevertOptions } from '../../../src/sdk/index.ts'
import { simulate } from '../../../src/testing/index.ts'
import { Random } from '../../../src/testing/simulator/random.ts'

/** The keys under `far/` are in another store. Each prefix of a revert is a page of its own. */
const prefixes = ['a/', 'b/', 'booking/', 'seat/']
const accounts = ['far/0', ...Array.from({ length: 14 }, (_, at) => `${at % 2 ? 'a' : 'b'}/${at}`)]
const seatCount = 4
const roundsPerSeed = 12

type Contents = Readonly<Record<string, string>>
type Written = { readonly by: string; readonly keys: readonly string[]; readonly before: Contents }
type Change = (read: (key: string) => Promise<string | undefined>) => Promise<[string, string | undefined][]>

class Bank {
  readonly log: Written[] = []
  readonly #clients: Readonly<Record<string, Client>>
  readonly #random: Random
  readonly #root: string
  #bookingCount = 0

  constructor(clients: Readonly<Record<string, Client>>, random: Random, root: string) {
    this.#clients = clients
    this.#random = random
    this.#root = root
  }

  /** Makes random transactions, each by one of these tokens. */
  async trade(count: number, authors: readonly string[]): Promise<void> {
    for (let done = 0; done < count; done += 1) {
      const by = this.#random.pick(authors)
      const change = this.#random.happens(0.6) ? this.#transfer() : this.#booking()
      await this.#clients[by]?.transact(async (tx) => {
        const before: Record<string, string> = {}
        const writes = await change(async (key) => {
          const text = await tx.getText(storeOf(key), this.#root + key)
          if (text !== undefined) before[key] = text
          return text
        })
        for (const [key, text] of writes) {
          if (text === undefined) tx.delete(storeOf(key), this.#root + key)
          else tx.set(storeOf(key), this.#root + key, text)
        }
        this.log.push({ by, keys: writes.map(([key]) => key), before })
      })
    }
  }

  /** The amounts are small, so that a balance often returns to an earlier value. An empty account has no key. */
  #transfer(): Change {
    const [from = '', ...receivers] = this.#random.shuffled(accounts).slice(0, 2 + this.#random.below(2))
    const amounts = [[from, -receivers.length] as const, ...receivers.map((key) => [key, 1] as const)]
    return (read) =>
      Array.fromAsync(amounts, async ([key, amount]) => {
        const balance = Number((await read(key)) ?? 0) + amount
        return [key, balance === 0 ? undefined : String(balance)]
      })
  }

  /** Books a free seat. The booking of a taken seat is paid or cancelled. */
  #booking(): Change {
    const seat = `seat/${this.#random.below(seatCount)}`
    const newBooking = `booking/${++this.#bookingCount}`
    const cancels = this.#random.happens(0.4)
    return async (read) => {
      const booking = await read(seat)
      const key = booking ?? newBooking
      const text = await read(key)
      if (booking !== undefined && !cancels) return [[key, `${text} paid`]]
      return [
        [seat, booking === undefined ? key : undefined],
        [key, booking === undefined ? seat : undefined],
      ]
    }
  }

  /** Reads both stores at one revision, and checks the invariants. */
  async check(admin: Client): Promise<Contents> {
    const { revision: at } = await admin.store('near').count()
    const contents: Record<string, string> = {}
    for (const store of ['near', 'far'])
      for await (const { key, value } of admin.store(store).entries({ prefix: this.#root, at }))
        contents[key.slice(this.#root.length)] = Buffer.from(value).toString()
    expect(accounts.reduce((sum, key) => sum + Number(contents[key] ?? 0), 0)).toBe(0)
    for (const [key, text] of Object.entries(contents))
      if (!accounts.includes(key)) expect(contents[text.split(' ')[0] ?? '']?.split(' ')[0], key).toBe(key)
    return contents
  }
}

function storeOf(key: string): string {
  return key.startsWith('far/') ? 'far' : 'near'
}

/** What a revert of the whole log must leave, if its plan has seen the first `plannedCount` transactions. */
function modelRevert(
  log: readonly Written[],
  contents: Contents,
  {
    by,
    selection,
    plannedCount,
  }: { by: string | undefined; selection: readonly string[]; plannedCount: number },
): Contents {
  const undoneByKey = new Map<string, Written[]>()
  for (const [at, written] of log.entries()) {
    const mayUndo = at < plannedCount && (by === undefined || written.by === by)
    for (const key of written.keys) {
      const isSelected = selection.some((prefix) => key.startsWith(prefix))
      undoneByKey.set(key, mayUndo && isSelected ? [...(undoneByKey.get(key) ?? []), written] : [])
    }
  }
  const isSplit = (written: Written) => written.keys.some((key) => !undoneByKey.get(key)?.includes(written))
  for (let hasSkipped = true; hasSkipped;)
    hasSkipped = [...undoneByKey].some(([key, undone]) => undone.some(isSplit) && undoneByKey.delete(key))
  const reverted = { ...contents }
  for (const [key, [first]] of undoneByKey) {
    const text = first === undefined ? contents[key] : first.before[key]
    if (text === undefined) delete reverted[key]
    else reverted[key] = text
  }
  return reverted
}

it.each([1, 2, 3])(
  'a revert keeps the invariants of random transactions (rule 38): seed %i',
  async (seed) => {
    const stores = ['near', 'far'].map((name) => ({ name, history: '1h' }))
    await simulate({ seed, nodes: 1, stores }, async (cluster) => {
      const random = new Random(seed)
      const admin = cluster.client('admin')
      const clients: Record<string, Client> = { admin }
      for (const name of ['release', 'customer']) {
        const { secret } = await admin.mintToken({ name, stores: ['near', 'far'] })
        clients[name] = cluster.client(name, { token: secret })
      }
      const store = admin.store('near')
      const seen = { written: 0, tied: 0 }
      for (let round = 0; round < roundsPerSeed; round += 1) {
        const root = `${round}/`
        const bank = new Bank(clients, random, root)
        await bank.trade(4, ['customer'])
        const { revision: to } = await store.count()
        bank.log.length = 0
        await bank.trade(2 + random.below(8), ['release', 'release', 'customer'])
        const by = random.happens(0.7) ? 'release' : undefined
        const selection = random.happens(0.7) ? prefixes : random.shuffled(prefixes).slice(1)
        const options: RevertOptions = {
          prefix: selection.map((prefix) => root + prefix),
          to,
          ...(by && { by }),
        }
        const { asOf } = await store.revert({ ...options, dryRun: true })
        const plannedCount = bank.log.length
        await bank.trade(random.below(3), Object.keys(clients))
        const expected = modelRevert(bank.log, await bank.check(admin), { by, selection, plannedCount })

        if (round % 2 === 0) {
          const plan = await store.revert({ ...options, asOf, dryRun: true })
          const result = await store.revert({ ...options, asOf, onProgress: () => bank.check(admin) })
          expect(await bank.check(admin), `round ${round}`).toEqual(expected)
          expect(result.skipped).toEqual(plan.skipped)
          expect([result.created, result.overwritten]).toEqual([plan.created, plan.overwritten])
          seen.written += result.created + result.overwritten + result.deleted
          seen.tied += result.skipped.tied ?? 0
          continue
        }
        const race = delay(random.below(10)).then(() => bank.trade(4, Object.keys(clients)))
        const hangUp = new Error('the client hangs up')
        const onProgress = async () => {
          await bank.check(admin)
          if (random.happens(0.2)) throw hangUp
        }
        await store.revert({ ...options, asOf, onProgress }).catch(async (error: unknown) => {
          if (error !== hangUp) throw error
          await store.revert({ ...options, asOf })
        })
        await race
        await bank.check(admin)
      }
      expect(
        Math.min(seen.written, seen.tied),
        'the seed reverts some keys, and ties others',
      ).toBeGreaterThan(0)
    })
  },
)
