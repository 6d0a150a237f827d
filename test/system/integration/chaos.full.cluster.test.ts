// The chaos runs of the release check: one without client threads, one on aged nodes, and one with every kind of fault.

import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import type { StepRecord } from '../../../src/testing/chaos/checks/verdict.ts'
import { hasProcfs } from '../../../src/testing/chaos/cluster/local-nodes.ts'
import { faults } from '../../../src/testing/chaos/faults/faults.ts'
import { profileOf } from '../../../src/testing/chaos/profiles.ts'
import { summaryOf } from '../../../src/testing/chaos/report/summary.ts'
import { runChaos } from '../../../src/testing/chaos/run.ts'
import { ageingFlag } from '../../support/ageing.ts'
import { mainFile } from '../../support/executable.ts'
import { defaultThreads } from '../../support/process-cluster.ts'
import { expectShortChaosToPass, quiet } from './short-chaos.ts'

it('a short chaos run with kills, pauses and partitions finds no violation and leaves no files, without client threads', () =>
  expectShortChaosToPass({ threads: 0, seconds: 15 }))

it.skipIf(!hasProcfs)(
  'a chaos run finds no violation on nodes that age by a day every three seconds',
  async () => {
    const directory = await mkdtemp(join(tmpdir(), 'trivet-ageing-'))
    onTestFinished(() => rm(directory, { recursive: true }))
    const reopeningsFile = join(directory, 'reopenings')
    await writeFile(reopeningsFile, '')
    const outcome = await runChaos(
      {
        nodes: 3,
        threads: defaultThreads,
        seconds: 60,
        heavy: true,
        seed: 3,
        faults: ['kill', 'pause', 'partition', 'wipe'],
        rate: 100,
        clients: 8,
        main: mainFile,
        nodeFlags: [ageingFlag({ stepBytes: 2 ** 20, everyMs: 1000, reopeningsFile })],
      },
      quiet,
    )
    const reopenings = (await readFile(reopeningsFile)).length
    process.stdout.write(`${summaryOf(outcome)}LevelDB was reopened ${reopenings} times.\n`)
    expect(outcome.violations).toEqual([])
    expect(reopenings).toBeGreaterThanOrEqual(3)
  },
  400_000,
)

/** A fault that corrupts a file counts only if it has found one. */
function missingFaults(steps: readonly StepRecord[]): readonly string[] {
  const injected = steps
    .flatMap(({ injections }) => injections)
    .filter(({ fault, corruption }) => corruption !== undefined || !/^(flip|cut|lose)-/.test(fault))
  return faults.map(({ name }) => name).filter((name) => !injected.some(({ fault }) => fault === name))
}

it('a chaos run that injects every kind of fault finds no violation', async () => {
  const outcome = await runChaos(
    {
      ...profileOf({}).flags,
      threads: defaultThreads,
      seconds: 900,
      seed: 1,
      faults: 'all',
      isEnough: (steps) => missingFaults(steps).length === 0,
      main: mainFile,
    },
    quiet,
  )
  process.stdout.write(summaryOf(outcome))
  expect(outcome.violations).toEqual([])
  expect(missingFaults(outcome.steps)).toEqual([])
}, 1_500_000)
