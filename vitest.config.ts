import { join } from 'node:path'
import { defineConfig } from 'vitest/config'
import type { Reporter } from 'vitest/node'

// `npm test` runs `unit` (one process) and `integration` (real nodes). `npm run test:long` runs what takes longer: `long` (real nodes),
// `slow` (one process) and `sim`. `browser` needs Chromium, `package` the registry, and `image` a built container image.

const longOnes = [
  'backup',
  'catch-up',
  'chaos',
  'counting',
  'crowd',
  'deploying',
  'dev',
  'failover',
  'hostile',
  'large-deletes',
  'locks',
  'members',
  'memory',
  'once',
  'power',
  'recover',
  'redis',
  'requests',
  'rolling',
  'rot',
  'strangers',
  'takeover',
  'threads',
  'upgrade',
  'verdicts',
  'watchers',
].map((name) => `test/integration/${name}.test.ts`)

/** Files without a cluster of processes that take more than a few seconds. */
const slowUnits = [
  'adapters/conventions',
  'adapters/level',
  'adapters/next',
  'adapters/rate-limiter',
  'adapters/session',
  'api/backup',
  'api/bytes',
  'api/key-streams',
  'api/rest-real',
  'budget/servers',
  'api/full-disk',
  'api/history',
  'api/hostile',
  'api/mattermost',
  'api/fast-requests',
  'cli/administration',
  'cli/bad-day',
  'cli/data',
  'cli/init',
  'cli/loaded',
  'cli/lock',
  'cli/member',
  'cli/recover',
  'cli/service',
  'cli/start',
  'cli/round-trips',
  'cli/transfer',
  'cli/trust',
  'node/batch-order',
  'testing/cluster',
  'testing/replay',
  'testing/simulate',
  'threads/rest',
  'docs/sdk',
  'node/full-disks',
  'node/libp2p/libp2p',
  'node/members/members',
  'node/members/read-replicas',
  'node/node',
  'node/storage/recovery',
  'node/storage/storage',
  'node/maintenance/state-keeper',
  'raft/exploration',
  'redis/differential',
  'redis/scripts',
  'redis/server',
  'released/data',
  'replay/replay',
  'sdk/cluster',
  'sdk/discovery',
  'sdk/leader',
  'sdk/lease',
  'sdk/lock',
  'sdk/lock-queue',
  'sdk/max-stale',
  'sdk/nearest',
  'sdk/retries',
  'sdk/spin',
  'service/audit',
  'service/boundaries',
  'service/cut-off',
  'service/programs/programs',
  'service/undo',
  'sim/sim',
  'store/level/level-files',
  'store/level/level-scan',
  'store/commands',
  'store/descriptors',
  'store/apply/stored-values',
  'store/newest-version',
  'store/leases',
  'store/maintenance',
  'store/real-directory',
  'store/snapshots/salvage',
  'store/rows/digest',
  'store/snapshots/snapshot',
  'store/properties',
  'store/past/past',
  'store/past/runs',
  'store/rot',
  'store/variants',
  'store/tables/client-deduplication',
  'store/values/value-level',
  'worst-case/worst-case',
].map((name) => `test/${name}.test.ts`)

// Threads inherit the compile cache only from the environment. Without it each client thread strips the types of the whole API again.
process.env['NODE_COMPILE_CACHE'] ??= join(import.meta.dirname, 'node_modules/.cache/trivet')

/** A busy machine is no failure: what is waited for has ten seconds. */
const patient = { expect: { poll: { timeout: 10_000 } } }

/**
 * A worker loads the program once for all its files: a process for each took a third of all CPU time. So no file may replace
 * a module or leave a change behind in one, or in a global; those that need a process for themselves start one.
 */
const shared = { isolate: false, setupFiles: ['test/setup.ts'], ...patient }

/** For real processes. Those under load run one file at a time. */
const alone = { testTimeout: 240_000, hookTimeout: 120_000, fileParallelism: false, ...patient }

/** For `npm run check`: a test that skips itself, because a program is missing, fails the run. */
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

export default defineConfig({
  test: {
    reporters: process.env['TRIVET_TEST_NO_SKIPS'] === undefined ? ['default'] : ['default', noSkips],
    globalSetup: ['test/global-setup.ts'],
    // Also on two cores, where the default is one: much of a test is waiting.
    maxWorkers: 2,
    projects: [
      {
        test: {
          ...shared,
          name: 'unit',
          include: ['test/**/*.test.ts'],
          exclude: [
            ...slowUnits,
            'test/integration/**',
            'test/sim/long/**',
            'test/browser/**',
            'test/package/**',
            'test/image/**',
          ],
          testTimeout: 20_000,
          hookTimeout: 60_000,
          sequence: { groupOrder: 0 },
        },
      },
      {
        test: {
          ...shared,
          ...alone,
          // These wait more than they work, so they run beside each other and beside the unit tests.
          fileParallelism: true,
          name: 'integration',
          include: ['test/integration/**/*.test.ts'],
          exclude: longOnes,
          sequence: { groupOrder: 0 },
        },
      },
      {
        test: {
          ...alone,
          // Most of their time is waiting, and no file starts a process of a node.
          fileParallelism: true,
          name: 'browser',
          include: ['test/browser/**/*.test.ts'],
          sequence: { groupOrder: 4 },
        },
      },
      {
        test: {
          ...alone,
          name: 'package',
          include: ['test/package/**/*.test.ts'],
          testTimeout: 900_000,
          sequence: { groupOrder: 5 },
        },
      },
      {
        test: {
          ...alone,
          name: 'long',
          include: longOnes,
          sequence: { groupOrder: 2 },
        },
      },
      { test: { ...alone, name: 'image', include: ['test/image/*.test.ts'], sequence: { groupOrder: 6 } } },
      // These two side by side: neither starts a cluster of processes.
      {
        test: {
          ...shared,
          name: 'slow',
          include: slowUnits,
          // Only a guard against hangs: in CI these yield to the clusters, and then take several times as long.
          testTimeout: 300_000,
          hookTimeout: 60_000,
          sequence: { groupOrder: 3 },
        },
      },
      {
        test: {
          ...shared,
          name: 'sim',
          include: ['test/sim/long/**/*.test.ts'],
          sequence: { groupOrder: 3 },
        },
      },
    ],
  },
})
