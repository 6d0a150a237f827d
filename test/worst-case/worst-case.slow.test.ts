// Runs every row of the worst-case table at one and at ten times a small size, and compares the counted work (rule 22).

import { readFileSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { commandTable } from '../../src/redis/commands/table.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { FullState, type Row, smallSizes } from './full-state.ts'
import type { Measured } from './probe.ts'
import { ProbedNode } from './probed-node.ts'
import { ofMattermost, ofRedis, ofRoutes, ofStore, rows, unmeasuredRoutes } from './table.ts'

const factor = 10

/** A total may grow by so much for other reasons, such as one more batch. */
const slack = { rows: 30, bytes: 32 * 1024, visits: 3000 }

/** A turn of the event loop may always do so much. */
const turnBudget = { rows: 1500, bytes: 1024 * 1024, visits: 12_000 }

/** Pages and buffers may always take so much. All values of the store `small`, or of `large`, take more. */
const alwaysHeld = 1.5 * 1024 * 1024

/** Linear work may grow by more than the factor, because the small size often fits into one page. */
const maxLinear = 2.5 * factor

function faults({ grows = [], doubles = [], neverPauses }: Row, small: Measured, large: Measured): string[] {
  const held = large.held > 0 ? [`${large.held} bytes are held between two pauses`] : []
  const counts = (['rows', 'bytes', 'visits'] as const).flatMap((count) => {
    const [before, total, turn] = [small.total[count], large.total[count], large.turn[count]]
    const found: string[] = []
    if (
      total >
      (grows.includes(count) ? maxLinear : doubles.includes(count) ? 2 : 1.25) * before + slack[count]
    )
      found.push(`${count} grow from ${before} to ${total}`)
    if (neverPauses === undefined && turn > Math.max(2 * small.turn[count] + turnBudget[count], total / 3))
      found.push(`${turn} of ${total} ${count} are in one turn`)
    return found
  })
  return [...counts, ...held]
}

/** A row that reads no more bytes at the larger size cannot hold more of them, so it is spared the collections. */
function measure(state: FullState, row: Row, isLarge: boolean): Promise<Measured> {
  return state.measure(row, async (send) => {
    if (isLarge && row.grows?.includes('bytes'))
      await state.node.work(alwaysHeld + (row.holds?.(state.sizes) ?? 0))
    await send()
  })
}

/** Such as the values of a file that a purge has condemned. */
async function untilNothingIsRead(node: ProbedNode): Promise<void> {
  let quiet = 0
  await eventually('the upkeep to end', async () => {
    quiet = (await node.work()).total.rows === 0 ? quiet + 1 : 0
    return quiet >= 10 || undefined
  })
}

test('every route has a row', () => {
  // `test/api/rest-examples.test.ts` compares this table with the routes of the server.
  const page = readFileSync(new URL('../../docs/rest.md', import.meta.url), 'utf8')
  const [, table = ''] = /^## All routes\n\n(.*?)\n\n/ms.exec(page) ?? []
  const routes = [...table.matchAll(/^\| `([A-Z, ]+) (\S+)`/gm)].flatMap(([, methods = '', path]) =>
    methods.split(', ').map((method) => `${method} ${path}`),
  )
  expect([...Object.values(ofRoutes).flat(), ...unmeasuredRoutes].sort()).toEqual(routes.sort())
})

test('every Redis command has a row', () => {
  expect(Object.values(ofRedis).flat().sort()).toEqual([...commandTable.keys()].sort())
})

describe('at ten times the size (rule 22)', () => {
  const states: FullState[] = []
  const operations = [...Object.values(ofStore), ofMattermost].flatMap((table) => Object.entries(table))

  beforeAll(async () => {
    for (const size of [1, factor])
      states.push(new FullState(await ProbedNode.start({ threads: 0, counts: true }), smallSizes(size)))
    await Promise.all(states.map((state) => state.fill()))
    // With counters that see nothing, every row would pass.
    for (const { node } of states) expect((await node.work()).total.rows).toBeGreaterThan(0)
  }, 240_000)
  afterAll(() => Promise.all(states.map(({ node }) => node[Symbol.asyncDispose]())))

  test.for(Object.entries(rows))(
    '%s: the work is in proportion, pauses, and holds little',
    async ([name, row]) => {
      const compare = async () => {
        const [small, large] = await Promise.all(states.map((state, at) => measure(state, row, at > 0)))
        return small && large ? faults(row, small, large) : ['a node is missing']
      }
      // Upkeep after an earlier row may fall into a measurement. A fault of the row itself is in all of them.
      let found = await compare()
      for (let left = 3; left > 0 && found.length > 0; left--) {
        await Promise.all(states.map(({ node }) => untilNothingIsRead(node)))
        found = await compare()
      }
      const concerned = operations.flatMap(([operation, named]) => (named === name ? [operation] : []))
      expect(found, concerned.join(', ')).toEqual([])
    },
  )
})
