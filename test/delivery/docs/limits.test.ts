// Checks the figures in the tables of limits against the constants of the source.

import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { expect, it } from 'vitest'
import { maxDepth, maxFieldsAndItems, maxMsgpackValues } from '../../../src/api/codec/operation-bodies.ts'
import { defaultLimits } from '../../../src/budget/budget.ts'
import { absoluteMaxConnections, reservedDescriptors } from '../../../src/budget/connection-limit.ts'
import { defaults as configDefaults } from '../../../src/node/config/config.ts'
import { maxGrants } from '../../../src/node/config/config-logins.ts'
import { mattermostValueBytes } from '../../../src/node/config/config-mattermost.ts'
import { maxMembers, maxReadReplicas } from '../../../src/node/model/membership.ts'
import { defaults as watchDefaults } from '../../../src/node/watch/watch-hub.ts'
import { loginLimits } from '../../../src/protocol/login.ts'
import { maxWatchRanges, operationLimits, pageLimits, timeouts } from '../../../src/protocol/rest.ts'
import { maxPatternBytes } from '../../../src/redis/commands/glob.ts'
import { maxLuaMemoryBytes } from '../../../src/redis/lua/engine.ts'
import { maxLuaScriptBytes } from '../../../src/redis/lua/script.ts'
import {
  maxChannels,
  maxPatterns,
  maxUnsentMessageBytes,
} from '../../../src/redis/notifications/subscriptions.ts'
import { maxTrackedBytes } from '../../../src/redis/notifications/tracking.ts'
import { scriptTimeouts } from '../../../src/redis/scripts/worker-pool.ts'
import { maxQueuedBytes } from '../../../src/redis/session/transaction.ts'
import { maxPartsOfBatch } from '../../../src/service/batch-items.ts'
import { maxContentTypeLength } from '../../../src/service/input/media-type.ts'
import { fetchTimeoutMs, maxDocumentBytes, maxKeys } from '../../../src/service/login/issuer-keys.ts'
import { maxKeyBytes, maxScriptKeys, maxTtlMs, maxValueBytes } from '../../../src/store/model/bounds.ts'
import { formatLimits as limits } from '../../../src/store/model/limits.ts'
import { maxNameLength } from '../../../src/store/model/names.ts'
import { defaultHistoryBytes } from '../../../src/store/model/settings.ts'
import { limitForShare } from '../../../src/store/model/subject-share.ts'
import { sessionOverheadBytes } from '../../../src/store/tables/sessions.ts'
import { watchLogLimits } from '../../../src/store/watch-log/watch-log.ts'

function read(path: string): string {
  return readFileSync(resolve(import.meta.dirname, '../../..', path), 'utf8')
}

/** The sections of the page on configuration with these headings. */
function sectionsOf(...headings: readonly string[]): string {
  const sections = read('docs/configuration.md').split('\n## ')
  return sections.filter((text) => headings.some((heading) => text.startsWith(`${heading}\n`))).join('\n')
}

const units: Readonly<Record<string, number>> = {
  KiB: 1024,
  MiB: 1024 ** 2,
  GiB: 1024 ** 3,
  s: 1000,
  minutes: 60_000,
  days: 86_400_000,
}

/** The figures of a line, with sizes in bytes and times in milliseconds. */
function figuresOf(line: string): readonly number[] {
  return Array.from(
    line.matchAll(/(?<= )(\d[\d,]*)(?: (\w+))?/g),
    ([, digits = '', unit = '']) => Number(digits.replaceAll(',', '')) * (units[unit] ?? 1),
  )
}

const { leases } = limits
const { keyStreams } = defaultLimits()

function onePercent(limit: number): number {
  return limitForShare(limit, 10)
}

function inWholeKiB(bytes: number): number {
  return bytes - (bytes % 1024)
}

/** The figures of table rows, by the text of the row's first cell. */
type Figures = Readonly<Record<string, readonly number[]>>

/** Fails unless the rows that have figures are exactly the expected rows. */
function expectRows(text: string, expected: Figures): void {
  const rows = Array.from(
    text.replace(/ +/g, ' ').matchAll(/^\| (.*?) \|.*/gm),
    ([line, name = '']) => [name, figuresOf(line)] as const,
  )
  const stated = rows.filter(([, figures]) => figures.length > 0)
  expect(Object.fromEntries(stated)).toEqual(expected)
  // A second row with the same name would hide the first.
  expect(stated).toHaveLength(Object.keys(expected).length)
}

it("every limit in the docs' tables equals the constant in the source", () => {
  expectRows(sectionsOf('Quotas', 'Limits'), {
    'allowance for locks': [limits.lockKeys, limits.lockBytes],
    key: [maxKeyBytes],
    value: [configDefaults.valueBytes, maxValueBytes],
    'content type': [maxContentTypeLength],
    TTL: [maxTtlMs],
    'in the pages of a batch': [pageLimits.keys, pageLimits.bytes],
    'in a batch with its transactions': [maxPartsOfBatch],
    'ranges that a transaction reads': [limits.listedKeys, limits.rangeKeyBytes],
    'operations in a batch or transaction': [limits.operations],
    'body of a request': [operationLimits.bodyBytes],
    'fields in a body': [maxFieldsAndItems],
    'nesting in a body': [maxDepth],
    'values in a MessagePack body': [maxMsgpackValues],
    'values in one response': [operationLimits.answerBytes],
    'page of a listing': [pageLimits.keys, pageLimits.bytes],
    'atomic range delete': [limits.rangeKeys, limits.rangeKeyBytes],
    'keys and prefixes of one watch': [maxWatchRanges],
    timeout: [timeouts.default, timeouts.max],
    members: [maxMembers, maxReadReplicas],
    stores: [limits.stores],
    'name of a store, node or token': [maxNameLength],
    'token secrets': [limits.tokenSecrets, limits.tokens, limits.clusterTokens],
    'size of all grants': [limits.teamGrantBytes, limits.clusterGrantBytes],
    sessions: [limits.tokenLazySessions, limits.teamSessionBytes, limits.clusterSessionBytes],
    'idempotency keys': [
      limits.tokenIdempotencyKeys,
      limits.teamIdempotencyKeys,
      limits.clusterIdempotencyKeys,
    ],
    'life of an idempotency key or an unused session': [limits.idempotencyMs],
    'unacknowledged writes of one session': [limits.sessionWrites],
    leases: [leases['leases of a token'], leases['leases of the cluster']],
    'leased keys': [
      leases['keys of a lease'],
      leases['leased keys of a token'],
      leases['leased keys of the cluster'],
    ],
    'names of leased keys': [
      leases['leased key bytes of a token'],
      leases['leased key bytes of the cluster'],
    ],
    'values of leased keys': [
      leases['leased value bytes of a token'],
      leases['leased value bytes of the cluster'],
    ],
    'history of a store': [defaultHistoryBytes],
    'changes that a watch can resume from, without history': [watchLogLimits.ageMs, watchLogLimits.bytes],
    'audit entries of all admins together': [limits.auditPoolBytes],
    'audit entries of all other tokens together': [limits.auditPoolBytes],
    'audit entries of one team, for bulk deletes': [limits.auditAccountBytes],
    'audit entries of one team, for other actions': [limits.auditAccountBytes],
    'atomic write': [maxScriptKeys, maxQueuedBytes],
    script: [scriptTimeouts.slowMs, maxLuaMemoryBytes, maxLuaScriptBytes],
    'subscriptions of a connection': [maxChannels, maxPatterns, maxUnsentMessageBytes],
    pattern: [maxPatternBytes],
    'names of the keys that a client caches': [maxTrackedBytes],
    connections: [absoluteMaxConnections, reservedDescriptors],
    watches: [watchDefaults.maxWatchers, watchDefaults.outboxBytes],
    'streamed listings and counts': [keyStreams.capacity, keyStreams.share],
    rules: [loginLimits.rules, maxGrants],
    subjects: [limits.ruleLogins, limits.clusterLogins],
    JWT: [loginLimits.jwtBytes, loginLimits.subjectBytes],
    'logins of a rule': [loginLimits.perSecond],
    'logins that wait to be checked': [loginLimits.waiting],
    'signing keys of an issuer': [maxKeys, maxDocumentBytes, fetchTimeoutMs],
  })
})

it("the docs' example limits for a user with a 1% share equal 1% of the limits in the source", () => {
  expectRows(sectionsOf('What one user can take'), {
    resource: [1],
    'number of leases': [onePercent(leases['leases of a token'])],
    'keys on leases': [onePercent(leases['leased keys of a token'])],
    'names of those keys': [inWholeKiB(onePercent(leases['leased key bytes of a token']))],
    'values of those keys': [inWholeKiB(onePercent(leases['leased value bytes of a token']))],
    'memory of sessions': [
      inWholeKiB(onePercent(limits.teamSessionBytes)),
      Math.floor(onePercent(limits.teamSessionBytes) / sessionOverheadBytes),
    ],
    'remembered idempotency keys': [onePercent(limits.teamIdempotencyKeys)],
    'open watches of a node': [onePercent(watchDefaults.maxWatchers)],
  })
})

it('the docs give the correct limits for Mattermost apps', () => {
  const [, section = ''] = /^### Limits of apps\n(.*?)\n##/ms.exec(read('docs/spin-and-mattermost.md')) ?? []
  expectRows(section, {
    'value of an app': [mattermostValueBytes],
    'apps in a cluster': [limits.apps],
  })
})
