// The command line of the soak test: `npm run soak -- --minutes 60`. docs/internals/testing.md describes it.

import { randomInt } from 'node:crypto'
import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { inspect, parseArgs } from 'node:util'
import { hasProcfs } from '../../../src/testing/chaos/cluster/local-nodes.ts'
import { chartOf, titleOf, verdictOf } from './chart.ts'
import { isFailure, minJudgedSeconds } from './growth.ts'
import { judgeMeasures, lengthOf, projectFiles, type RunRecord } from './measures.ts'

const usage = `Usage: npm run soak -- [options]

  --minutes N   how long the load runs (60). Growth is judged from ${minJudgedSeconds / 60} minutes on
  --load N      divide the pauses of the clients by N (1)
  --seed S      decides the choices of clients and disruptions, but not their timing
  --out DIR     where samples.jsonl, curves.svg and the logs of the nodes go (.cache/soak/<time>)
  --judge DIR   start no cluster: judge and draw the samples in DIR again`

/**
 * The extra minutes allowed for the startup and the final checks. After that, the run ends without the
 * checks.
 */
const graceMinutes = 10

/** The run stops after this many failures, because a client that fails once often keeps failing. */
const maxFailures = 50

const { values } = parseArgs({
  options: {
    minutes: { type: 'string', default: '60' },
    load: { type: 'string', default: '1' },
    seed: { type: 'string', default: String(randomInt(1, 2 ** 30)) },
    out: { type: 'string', default: `.cache/soak/${new Date().toISOString().replace(/:|\..*/g, '')}` },
    judge: { type: 'string' },
    help: { type: 'boolean', default: false },
  },
})

const out = resolve(values.judge ?? values.out)
const samplesFile = join(out, 'samples.jsonl')
const curvesFile = join(out, 'curves.svg')

function print(text: string): void {
  process.stdout.write(`${text}\n`)
}

function refuse(text: string): never {
  print(text)
  process.exit(2)
}

function positive(option: 'minutes' | 'load' | 'seed'): number {
  const number = Number(values[option])
  if (Number.isFinite(number) && number > 0) return number
  return refuse(`--${option} takes a number above 0, not ${values[option]}`)
}

function lineOf(record: RunRecord & { readonly text: string }): string {
  const minutes = (record.seconds / 60).toFixed(1).padStart(6)
  return `${minutes} min  ${record.type === 'failure' ? 'FAILED ' : ''}${record.text}`
}

/** Draws the curves, prints the verdicts, and exits. */
function conclude(records: readonly RunRecord[]): never {
  const judged = judgeMeasures(records)
  writeFileSync(curvesFile, chartOf(records, judged))
  const isJudged = lengthOf(records) >= minJudgedSeconds
  for (const measure of judged.filter(({ growth }) => isJudged && growth !== undefined))
    print(`${titleOf(measure).padEnd(44)}${verdictOf(measure)}`)
  const projections = projectFiles(records)
  for (const { text } of projections) print(text)
  const failures = [
    ...projections.filter(({ fits }) => !fits).map(({ text }) => `FAILED ${text}`),
    ...records.flatMap((record) => (record.type === 'failure' ? lineOf(record).split('\n', 1) : [])),
    ...judged
      .filter(({ growth }) => growth !== undefined && isFailure(growth))
      .map((measure) => `FAILED ${titleOf(measure)}: ${verdictOf(measure)}`),
  ]
  print(['', ...failures].join('\n'))
  if (!isJudged) print(`The curves were not judged, because that takes ${minJudgedSeconds / 60} minutes.`)
  print(`The soak ${failures.length === 0 ? 'passed' : 'failed'}. Its curves are in ${curvesFile}`)
  process.exit(failures.length === 0 ? 0 : 1)
}

async function run(): Promise<never> {
  if (!hasProcfs) refuse('The soak needs Linux, because it reads /proc.')
  const options = { minutes: positive('minutes'), load: positive('load'), seed: positive('seed'), out }
  const records: RunRecord[] = []
  const stopping = new AbortController()
  let failures = 0
  const onRecord = (record: RunRecord): void => {
    records.push(record)
    appendFileSync(samplesFile, `${JSON.stringify(record)}\n`)
    if (record.type !== 'sample') print(lineOf(record))
    if (record.type === 'failure' && ++failures >= maxFailures) stopping.abort()
  }
  const giveUp = (text: string): never => {
    onRecord({ type: 'failure', seconds: lengthOf(records), text })
    return conclude(records)
  }
  mkdirSync(out, { recursive: true })
  writeFileSync(samplesFile, '')
  print(`Soak of ${options.minutes} minutes with seed ${options.seed}. It writes to ${out}`)
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => stopping.abort())
  process.on('uncaughtException', (error) => giveUp(inspect(error)))
  setInterval(() => writeFileSync(curvesFile, chartOf(records, judgeMeasures(records))), 60_000)
  setTimeout(() => giveUp('The run did not end in time.'), (options.minutes + graceMinutes) * 60_000)
  // Imported lazily, because the import builds the `trivet` executable.
  const { soak } = await import('./run.ts')
  const rounds = await soak({ ...options, signal: stopping.signal, onRecord })
  print(`\nRounds passed: ${[...rounds].map(([client, count]) => `${client} ${count}`).join(', ')}\n`)
  return conclude(records)
}

if (values.help) print(usage)
else if (values.judge === undefined) await run()
else {
  const lines = readFileSync(samplesFile, 'utf8').split('\n').slice(0, -1)
  conclude(lines.map((line) => JSON.parse(line) as RunRecord))
}
