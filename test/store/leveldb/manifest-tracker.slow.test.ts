// Another program changes the directory of an open LevelDB (rule 1).

import { execFileSync } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'

async function setUp() {
  const cwd = await mkdtemp(join(tmpdir(), 'trivet-tracker-'))
  const level = await openLevel(join(cwd, 'state'))
  onTestFinished(async () => {
    await level.close()
    await rm(cwd, { recursive: true })
  })
  return {
    level,
    shell: (line: string) => execFileSync('sh', ['-ec', line], { cwd }),
    reopen: async () => expect(await level.tables?.reopen({ onError: () => {} })).toBe(true),
    expectGone: async (isGone: boolean) =>
      expect([await level.trackedFiles?.isGone(), level.trackedFiles?.isGoneBlocking()]).toEqual([
        isGone,
        isGone,
      ]),
  }
}

it.each([
  ['rm -r state', true],
  ['mv state moved', true],
  ['cp -R state copy; rm -r state; ln -s copy state', true],
  ['cp -R state copy; rm state/*; cp copy/* state', true],
  ['cp -R state copy', false],
  ['mv state moved; ln -s moved state', false],
  ['rm state/LOCK state/LOG', false],
  ['touch state/*; chmod -R go= state', false],
])('after `%s`, the files count as gone: %s (rule 1)', async (line, isGone) => {
  const { shell, expectGone } = await setUp()
  shell(line)
  await expectGone(isGone)
})

it.each(['mv state moved', 'mv state moved; cp -R moved state'])(
  'after `%s`, LevelDB is not reopened, and no file changes',
  async (line) => {
    const { level, shell } = await setUp()
    await level.write([{ key: Buffer.from('key'), value: Buffer.from('value') }], realClock)
    const files = shell(`${line}; ls -R`).toString()
    const outcome = await level.tables?.reopen({ onError: () => {} }).catch((error: unknown) => error)
    expect([outcome, shell('ls -R').toString()]).toEqual([false, files])
  },
)

it('raises no alarm while the node itself compacts, reopens, closes and removes LevelDB', async () => {
  const { level, shell, reopen, expectGone } = await setUp()
  let isDone = false
  const work = async () => {
    await level.write([{ key: Buffer.from('key'), value: Buffer.from('value') }], realClock)
    await level.compact()
    await reopen()
    await level.close()
    shell('rm -r state')
  }
  const done = work().finally(() => {
    isDone = true
  })
  while (!isDone) {
    await new Promise(setImmediate)
    await expectGone(false)
  }
  await done
})

it('notices a copy after LevelDB was reopened, and remembers it when LevelDB is closed', async () => {
  const { level, shell, reopen, expectGone } = await setUp()
  await reopen()
  shell('cp -R state copy; rm -r state; mv copy state')
  await expectGone(true)
  await level.close()
  await expectGone(true)
})
