// Transfers money between accounts by `transact`, under random faults. `TRIVET_SEEDS=200` tries more seeds,
// from `TRIVET_SEED` on.

import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { type Client, type Transaction, TrivetError } from '../../../src/sdk/index.ts'
import { simulate } from '../../../src/testing/index.ts'

const seed = Number(process.env['TRIVET_SEED'] ?? 1)
const seeds = Number(process.env['TRIVET_SEEDS'] ?? 3)
const runMs = 10_000
const total = 12

/** An empty account has no key, so that transactions also depend on keys that are missing. */
type Account = readonly [store: string, key: string]
const accounts = ['left', 'right'].flatMap((store) => ['a', 'b'].map((key): Account => [store, key]))

async function balanceOf(tx: Transaction, account: Account): Promise<number> {
  return (await tx.getJson<number>(...account)) ?? 0
}

async function sumOf(tx: Transaction): Promise<number> {
  let sum = 0
  for (const account of accounts) sum += await balanceOf(tx, account)
  return sum
}

async function add(tx: Transaction, account: Account, amount: number): Promise<void> {
  const balance = (await balanceOf(tx, account)) + amount
  if (balance === 0) tx.delete(...account)
  else tx.setJson(...account, balance)
}

it(`under random faults, concurrent bank transfers keep the total balance, and none commits twice: ${seeds} seeds`, async () => {
  const totals = { transfers: 0, attempts: 0, unknown: 0, audits: 0 }
  await simulate({ seed, seeds, faults: true, stores: ['left', 'right'] }, async (cluster) => {
    const admin = cluster.client('admin', { timeout: '2m' })
    await admin.store('left').setJson('a', total)
    const until = performance.now() + runMs
    const pick = () => accounts[Math.floor(cluster.random() * accounts.length)] ?? (['left', 'a'] as const)
    /** For each transfer's receipt key, the numbers of commits that the transfer's outcome allows. */
    const allowed = new Map<string, readonly number[]>()

    const transfer = async (client: Client) => {
      const from = pick()
      const to = pick()
      const wanted = 1 + Math.floor(cluster.random() * total)
      const receipt = `receipt/${allowed.size}`
      allowed.set(receipt, [0])
      try {
        await client.transact(async (tx) => {
          totals.attempts += 1
          const amount = Math.min(wanted, await balanceOf(tx, from))
          await add(tx, from, -amount)
          await add(tx, to, amount)
          await add(tx, ['left', receipt], 1)
        })
        allowed.set(receipt, [1])
        totals.transfers += 1
      } catch (error) {
        if (!(error instanceof TrivetError) || error.outcome !== 'unknown') throw error
        allowed.set(receipt, [0, 1])
        totals.unknown += 1
      }
    }
    const audit = async (client: Client) => {
      expect(await client.transact(sumOf)).toBe(total)
      await client.transact(async (tx) => expect(await sumOf(tx)).toBe(total))
      totals.audits += 1
    }
    // All clients begin at each full second, so that their transactions conflict.
    const repeat = async (step: typeof audit, client: Client) => {
      for (; performance.now() < until; await sleep(1000 - (performance.now() % 1000))) {
        await step(client).catch((error: unknown) => {
          if (!(error instanceof TrivetError)) throw error
        })
      }
    }
    const tellers = ['x', 'y', 'z'].map((name) => repeat(transfer, cluster.client(name, { timeout: '2s' })))
    await Promise.all([...tellers, repeat(audit, cluster.client('auditor'))])

    cluster.heal()
    await cluster.ready()
    expect(await admin.transact(sumOf)).toBe(total)
    const { entries } = await admin.store('left').list({ prefix: 'receipt/' })
    const counts = new Map(entries.map((entry) => [entry.key, entry.json<number>()]))
    expect([...allowed].filter(([receipt, may]) => !may.includes(counts.get(receipt) ?? 0))).toEqual([])
  })
  if (process.env['TRIVET_SEEDS'] !== undefined) process.stdout.write(`${JSON.stringify(totals)}\n`)
  expect(totals.attempts).toBeGreaterThan(totals.transfers + totals.unknown)
  expect(totals.audits).toBeGreaterThan(seeds)
}, 3_600_000)
