// The rows of the worst-case table at their real sizes: how long each blocks Raft's thread and other stores, and the memory that it takes.

import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Worker } from 'node:worker_threads'
import { FullState, type Row, realSizes } from '../../test/worst-case/full-state.ts'
import { ProbedNode } from '../../test/worst-case/probed-node.ts'
import { rows } from '../../test/worst-case/table.ts'
import type { Bench, Group } from '../bench.ts'
import { residentMegabytesIn } from '../systems/proc.ts'

const group = 'worst-case'

/** `megabytes` is 1 GiB. */
const targets = { block: 50, wait: 1000, megabytes: 2 ** 30 / 1e6 }

type Figures = typeof targets & { readonly seconds: number }

async function measure(state: FullState, row: Row, writer: Worker): Promise<Figures> {
  const proc = `/proc/${state.node.pid}`
  let [wait, seconds] = [0, 0]
  const { turn } = await state.measure(row, async (send) => {
    // Resets the peak of the resident memory to its present size.
    await writeFile(`${proc}/clear_refs`, '5')
    const begun = performance.now()
    const timed = send().finally(() => {
      seconds = (performance.now() - begun) / 1000
      writer.postMessage('stop')
    })
    if (!row.isAlone) writer.postMessage('start')
    const [[longest]] = await Promise.all([row.isAlone ? [0] : once(writer, 'message'), timed])
    wait = longest
  })
  const megabytes = residentMegabytesIn(await readFile(`${proc}/status`, 'utf8'), 'VmHWM')
  return { block: turn.cpu, wait, megabytes, seconds }
}

function line(name: string, cells: readonly string[]): string {
  return name.padEnd(40) + cells.map((cell) => cell.padStart(14)).join('')
}

function marked(figures: Figures): string[] {
  const names = Object.keys(targets) as (keyof typeof targets)[]
  const cells = names.map(
    (name) => `${figures[name] > targets[name] ? 'MISS ' : ''}${figures[name].toFixed(0)}`,
  )
  return [...cells, figures.seconds.toFixed(1)]
}

async function measureRows(bench: Bench, state: FullState, writer: Worker): Promise<void> {
  const lines = [line('', ['block, ms CPU', 'wait, ms', 'peak, MB', 'seconds'])]
  for (const [scenario, row] of Object.entries(rows)) {
    if (bench.rows?.some((part) => scenario.includes(part)) === false) continue
    try {
      const figures = await measure(state, row, writer)
      bench.record({ group, scenario, system: 'Trivet', figures })
      lines.push(line(scenario, marked(figures)))
    } catch (error) {
      bench.note(`The row "${scenario}" failed: ${error}`)
      lines.push(line(scenario, ['FAILED']))
    }
  }
  console.error(['', ...lines].join('\n'))
  const failed = lines.filter((text) => text.endsWith('FAILED')).length
  if (failed > 0) throw new Error(`${failed} rows failed`)
}

export const worstCase: Group = {
  name: group,
  title:
    'The most expensive form of each request against the fullest state: one node with history and two client threads',
  run: async (bench) => {
    const main = join(import.meta.dirname, '../../dist/cli/main.js')
    await using node = await ProbedNode.start({ main, threads: 2, counts: false })
    const state = new FullState(node, realSizes)
    await state.createStore('other')
    await state.fill()
    const writer = new Worker(new URL('../loads/steady-writer-worker.ts', import.meta.url), {
      workerData: { url: `${node.url}/v1/stores/other/keys/key`, token: node.token },
    })
    try {
      await once(writer, 'message')
      await measureRows(bench, state, writer)
    } finally {
      await writer.terminate()
    }
  },
}
