// The GitHub workflow repeats the list of CI stages, so a stage that is added only to .ci/run would never run
// on GitHub.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { parse } from 'yaml'

const root = join(import.meta.dirname, '../..')

it('the GitHub workflow runs every shard of every stage of .ci/run', () => {
  const script = readFileSync(join(root, '.ci/run'), 'utf8')
  const stages = /^checks=\((.*)\)$/m.exec(script)?.[1]?.split(' ')
  const workflow = parse(readFileSync(join(root, '.github/workflows/ci.yml'), 'utf8'))
  expect(stages).toContain('unit')
  const { matrix } = workflow.jobs.check.strategy
  const jobs: { stage: string; shard: string }[] = [
    ...matrix.stage.flatMap((stage: string) => matrix.shard.map((shard: string) => ({ stage, shard }))),
    ...matrix.include,
  ]
  expect(new Set(jobs.map(({ stage }) => stage))).toEqual(new Set(stages))
  for (const stage of stages ?? []) {
    const shards = jobs.filter((job) => job.stage === stage).map(({ shard }) => shard)
    expect(shards, stage).toEqual(shards.map((_, at) => `${at + 1}/${shards.length}`))
  }
})
