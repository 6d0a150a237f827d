import { join } from 'node:path'
import { defineConfig } from 'vitest/config'
import { BaseSequencer, type Reporter, type TestSpecification } from 'vitest/node'

// Threads inherit the compile cache only from the environment. Without it each client thread strips the types of the whole API again.
process.env['NODE_COMPILE_CACHE'] ??= join(import.meta.dirname, 'node_modules/.cache/trivet')

/**
 * A worker loads the program once for all its files: a process for each took a third of all CPU time. So no file may replace
 * a module or leave a change behind in one, or in a global; those that need a process for themselves start one.
 */
const shared = { isolate: false, setupFiles: ['test/setup.ts'] }

/** Node loads the modules itself, from its compile cache. Through Vite every use of an import is a call, which costs an eighth more. */
const native = { experimental: { viteModuleRunner: false, nodeLoader: false } }

/** For real processes, one file at a time. */
const alone = { testTimeout: 240_000, hookTimeout: 120_000, fileParallelism: false }

/** The suffix of a file decides its stage, as in `quorum.cluster.test.ts`. CONTRIBUTING.md says which to choose. */
const stages = {
  // These tests get only the time that others leave, so their timeout is only a guard against hangs.
  cpu: { ...shared, ...native, maxConcurrency: 2, testTimeout: 2_400_000, hookTimeout: 2_400_000 },
  slow: { ...shared, ...native, testTimeout: 90_000, hookTimeout: 60_000 },
  browser: { ...alone, fileParallelism: true },
  cluster: alone,
  // Two at a time, because npm and the compilers use one core each.
  package: { ...alone, fileParallelism: true, testTimeout: 900_000 },
}

/** No check runs these. Each has an npm script. */
const onDemand = {
  image: alone,
  nightly: { ...alone, testTimeout: 1_800_000, hookTimeout: 1_800_000 },
}

const filesOf = (stage: string) => `test/**/*.${stage}.test.ts`

/** Only the release check runs a file with `.full` before its suffix, as in `memory.full.cluster.test.ts`. */
const projects = [
  ...Object.entries(stages).flatMap(([name, options]) => [
    { ...options, name, include: [filesOf(name)], exclude: [filesOf(`full.${name}`)] },
    { ...options, name: `full-${name}`, include: [filesOf(`full.${name}`)] },
  ]),
  ...Object.entries(onDemand).map(([name, options]) => ({ ...options, name, include: [filesOf(name)] })),
]

/** For `.ci/run`: a test that skips itself, because a program is missing, fails the run. */
const noSkips: Reporter = {
  onTestCaseResult(test) {
    const result = test.result()
    if (result.state !== 'skipped') return
    process.stderr.write(
      `A skipped test fails this run: ${test.fullName} (${result.note ?? 'see .ci/install'})\n`,
    )
    process.exitCode = 1
  },
}

/** Without earlier durations vitest begins with the largest files. But the longest runs have the smallest, and would end alone on one core. */
class LongRunsFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const isLong = ({ moduleId }: TestSpecification) =>
      /\/test\/(system\/sim|raft|testing)\/.*\.cpu\.test\.ts$/.test(moduleId)
    return (await super.sort(files)).sort(
      (a, b) =>
        a.project.config.sequence.groupOrder - b.project.config.sequence.groupOrder ||
        Number(isLong(b)) - Number(isLong(a)),
    )
  }
}

export default defineConfig({
  test: {
    sequence: { sequencer: LongRunsFirst },
    reporters: process.env['TRIVET_TEST_NO_SKIPS'] === undefined ? ['default'] : ['default', noSkips],
    // One line for each file, with its duration. `--reporter verbose` has one for each test.
    slowTestThreshold: Number.POSITIVE_INFINITY,
    globalSetup: ['test/global-setup.ts'],
    // Also on two cores, where the default is one: much of a test is waiting.
    maxWorkers: 2,
    coverage: {
      include: ['src/**/*.ts'],
      // It runs in browsers.
      exclude: ['src/dashboard/**'],
      reporter: ['text-summary', 'html', 'lcovonly'],
      reportOnFailure: true,
    },
    projects: [
      {
        test: {
          ...shared,
          ...native,
          name: 'unit',
          include: ['test/**/*.test.ts'],
          exclude: Object.keys({ ...stages, ...onDemand }).map(filesOf),
          testTimeout: 60_000,
          hookTimeout: 60_000,
        },
      },
      ...projects.map((project, at) => ({ test: { ...project, sequence: { groupOrder: at + 1 } } })),
    ],
  },
})
