// Tests the SDK and the dashboard where the engines of browsers differ. WebKitGTK stands in for Safari.

import { beforeAll, describe } from 'vitest'
import { lossTests } from './dashboard/losses.ts'
import { blockedStorageTest, loginLinkTests, secretTests } from './dashboard/secrets.ts'
import { focusTests, reloadTests, walkTests } from './engines/dashboard.ts'
import { fileTests } from './engines/files.ts'
import { scenarioTests, sdkTests } from './engines/sdk.ts'
import { currentTab, follower, newTab, start, token } from './engines/session.ts'

beforeAll(async () => {
  await import('../../../scripts/build-dashboard.ts')
})

const secretsSetup = { newTab, nodeUrl: () => follower, adminToken: token }

describe.each(['Firefox', 'WebKit', 'Chromium'] as const)('in %s', (engine) => {
  beforeAll(() => start(engine))
  // The other files of this folder cover these in Chromium.
  if (engine !== 'Chromium') {
    describe('the scenarios', scenarioTests)
    describe('the dashboard', walkTests)
  }
  describe('the SDK', () => sdkTests(engine))
  describe('a node', reloadTests)
  describe('the focus', focusTests)
  describe("a key's panel", fileTests)
  describe.each([
    ['over HTTP', {}],
    ['over HTTPS', { protocol: 'https' }],
    ['under a sub-path', { subPath: '/kv' }],
  ] as const)('secrets, edits and backups %s', (_, proxy) => {
    secretTests({ ...secretsSetup, proxy })
    // WebKit's driver hangs if it uses the mouse in a further tab.
    lossTests({ ...secretsSetup, newTab: currentTab, proxy })
  })
  describe('the link of trivet dev', () => loginLinkTests({ ...secretsSetup, proxy: {} }))
})

describe.each(['Firefox', 'Chromium'] as const)('in %s with blocked storage', (engine) => {
  beforeAll(() => start(engine, { blocksStorage: true }))
  blockedStorageTest({ ...secretsSetup, proxy: {} })
})
