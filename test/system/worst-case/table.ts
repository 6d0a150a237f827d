// The worst-case table. It lists the rows in the order in which they run, and maps every command, read, route
// and Redis command to its row.

import assert from 'node:assert/strict'
import type { Method as MattermostMethod } from '../../../src/api/mattermost/mattermost-api.ts'
import type { Command, Operation, TransactionCondition } from '../../../src/store/model/commands.ts'
import type { HistoryQuery, LocalState } from '../../../src/store/model/reads.ts'
import type { Row } from './full-state.ts'
import { redisRows } from './redis-rows.ts'
import { removingRows, restRows } from './rest-rows.ts'

const table = { ...restRows, ...redisRows, ...removingRows }

export const rows: Readonly<Record<string, Row>> = table

/** The names of the rows that can run concurrently with other rows. */
export const crowdedRows = Object.keys(rows).filter((name) => rows[name]?.isAlone !== true)

export function rowNamed(name: string): Row {
  return rows[name] ?? assert.fail(`There is no row "${name}"`)
}

export function pairsOf(names: readonly string[]): (readonly [string, string])[] {
  return names.flatMap((left, at) => names.slice(at + 1).map((right) => [left, right] as const))
}

type RowName = keyof typeof table

/**
 * Maps each operation to the row with its most expensive form. An operation that only turns into another
 * operation uses the row of that one.
 */
type RowOf<Name extends string> = Record<Name, RowName>

type Method<Type> = {
  [Name in keyof Type]: Type[Name] extends (...args: never) => unknown ? Name : never
}[keyof Type]

export const ofStore = {
  commands: {
    set: 'replace and delete a large value',
    delete: 'replace and delete a large value',
    increment: 'increment',
    touch: 'transaction of touches',
    deleteRange: 'delete a range',
    transaction: 'transaction of heads',
    createStore: 'create, change and drop a store',
    updateStore: 'create, change and drop a store',
    dropStore: 'drop a full store',
    collect: 'drop a full store',
    updateApp: 'use and remove an app',
    removeApp: 'use and remove an app',
    mintToken: 'mint large tokens until refused',
    rotateToken: 'mint, rotate and revoke a token',
    revokeToken: 'revoke a minter',
    updateToken: 'narrow a minter',
    logIn: 'log in with many grants',
    expireLogins: 'give a full rule a forget',
    grantLease: 'grant, renew and revoke a lease',
    renewLease: 'grant, renew and revoke a lease',
    revokeLease: 'describe and revoke a full lease',
    restore: 'restore a backup',
    audit: 'revert',
    evaluate: 'script of many keys',
    writeSet: 'MULTI of many writes',
    trimHistory: 'trim a history',
    // `limitHistory` only sets a number, so it shares the row of the trim that follows.
    limitHistory: 'trim a history',
    // `raiseValueLimit` only sets a number too.
    raiseValueLimit: 'trim a history',
    purgeHistory: 'purge a key',
    openSession: 'open a session',
    expire: 'expire keys',
    collectRange: 'delete a range',
  } satisfies RowOf<Command['type']>,
  operations: {
    get: 'transaction of gets',
    head: 'transaction of heads',
    exists: 'transaction of exists',
    set: 'batch of sets',
    delete: 'MSET and DEL of many keys',
    increment: 'increment',
    touch: 'transaction of touches',
    deletePrefix: 'delete a prefix',
  } satisfies RowOf<Operation['type']>,
  conditions: {
    revision: 'transaction of heads',
    exists: 'transaction of heads',
    value: 'transaction that compares values',
    range: 'transaction that checks ranges',
  } satisfies RowOf<TransactionCondition['type']>,
  reads: {
    token: 'status of the node',
    loginsOf: 'give a full rule a forget',
    hashOfToken: 'status of the node',
    tokens: 'list tokens',
    store: 'DBSIZE',
    stores: 'list stores',
    changedStores: 'create, change and drop a store',
    storeNames: 'restore a backup',
    apps: 'list apps',
    leases: 'page of leases',
    get: 'get a large value',
    getAll: 'MGET of many keys',
    getAcrossStores: 'transaction of gets without the log',
    list: 'page of small values',
    openRead: 'stream of all keys',
    readHistory: 'stream of the past',
    due: 'expire keys',
    dropped: 'drop a full store',
  } satisfies RowOf<Method<LocalState> | 'due' | 'dropped'>,
  pastReads: {
    get: 'gets in the past',
    list: 'stream of the past',
    changes: 'changes that match nothing',
    changedKeys: 'changed keys that match nothing',
    revisionKeys: 'revert',
  } satisfies RowOf<HistoryQuery['type']>,
}

/**
 * No type lists the routes and Redis commands. So they are listed by row, and a test compares them with the
 * real lists.
 */
type ByRow = Partial<Record<RowName, readonly string[]>>

const key = '/v1/stores/{store}/keys/{key}'
const store = '/v1/stores/{store}'

/** These routes change only the Raft configuration, so their cost does not depend on the state. */
export const unmeasuredRoutes = [
  'POST /v1/cluster/leader',
  'POST /v1/cluster/members',
  'POST /v1/cluster/members/{id}/promote',
  'DELETE /v1/cluster/members/{id}',
]

export const ofRoutes: ByRow = {
  'get a large value': [`GET ${key}`],
  'head of a large value': [`HEAD ${key}`],
  'replace and delete a large value': [`PUT ${key}`, `DELETE ${key}`],
  increment: [`POST ${key}/increment`],
  'transaction of touches': [`POST ${key}/touch`],
  'page of small values': [`GET ${store}/keys`],
  'count of all keys': [`GET ${store}/count`],
  'delete a range': [`DELETE ${store}/keys`],
  'watch from the past': [`GET ${store}/watch`],
  'changes that match nothing': [`GET ${store}/history`],
  'changed keys that match nothing': [`GET ${store}/changed-keys`],
  'purge a key': [`DELETE ${store}/history`, 'DELETE /v1/apps/{id}/history'],
  revert: [`POST ${store}/revert`],
  'partial restore': [`POST ${store}/restore`],
  'batch of sets': ['POST /v1/batch'],
  'transaction of heads': ['POST /v1/transactions'],
  'open a session': ['POST /v1/sessions'],
  'grant, renew and revoke a lease': ['POST /v1/leases', 'POST /v1/leases/{lease}/renew'],
  'page of leases': ['GET /v1/leases'],
  'describe and revoke a full lease': ['GET /v1/leases/{lease}', 'DELETE /v1/leases/{lease}'],
  'list stores': ['GET /v1/stores'],
  'create, change and drop a store': ['POST /v1/stores', `GET ${store}`, `HEAD ${store}`, `PATCH ${store}`],
  'drop a full store': [`DELETE ${store}`],
  'list tokens': ['GET /v1/tokens'],
  'log in with many grants': ['POST /v1/login/{rule}', 'POST /v1/login/{rule}/explain'],
  'mint within many grants': ['POST /v1/tokens'],
  'mint, rotate and revoke a token': ['POST /v1/tokens/{name}/rotate'],
  'narrow a minter': ['PATCH /v1/tokens/{name}'],
  'revoke a minter': ['DELETE /v1/tokens/{name}'],
  'list apps': ['GET /v1/apps'],
  'use and remove an app': ['PATCH /v1/apps/{id}', 'DELETE /v1/apps/{id}'],
  backup: ['GET /v1/backup'],
  'restore a backup': ['POST /v1/restore'],
  'audit entries that match nothing': ['GET /v1/audit'],
  'status of the node': [
    'GET /v1/me',
    'GET /v1/usage',
    'GET /v1/cluster',
    'GET /livez',
    'HEAD /livez',
    'GET /readyz',
    'HEAD /readyz',
  ],
  metrics: ['GET /metrics', 'HEAD /metrics'],
  pages: ['GET /ui', 'GET /docs', 'GET /openapi.json'],
}

export const ofMattermost = {
  GET: 'use and remove an app',
  POST: 'use and remove an app',
  PUT: 'use and remove an app',
  DELETE: 'use and remove an app',
} satisfies RowOf<MattermostMethod>

const names = (text: string) => text.split(/\s+/)

export const ofRedis: ByRow = {
  'MGET of many keys': ['MGET'],
  'MGET of large values': names('GET GETRANGE SUBSTR GETBIT'),
  'EXISTS of many keys': names('EXISTS TOUCH'),
  'heads of large values': names('STRLEN TYPE TTL PTTL EXPIRETIME PEXPIRETIME'),
  'WATCH of many keys': names('WATCH UNWATCH'),
  'MULTI of many writes': names('MULTI EXEC DISCARD'),
  'MSET and DEL of many keys': names('MSET MSETNX DEL UNLINK'),
  'rewrite a large value':
    names(`SET SETEX PSETEX SETNX GETSET GETDEL GETEX APPEND SETRANGE SETBIT RENAME RENAMENX COPY
    EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST`),
  increment: names('INCR DECR INCRBY DECRBY INCRBYFLOAT'),
  'bits of large values': names('BITCOUNT BITPOS BITOP BITFIELD BITFIELD_RO'),
  LCS: ['LCS'],
  'script of many keys': names('EVAL EVALSHA EVAL_RO EVALSHA_RO SCRIPT|LOAD'),
  'KEYS and SCAN that match nothing': names('KEYS SCAN RANDOMKEY'),
  'DBSIZE within grants': ['DBSIZE'],
  'delete a range': names('FLUSHDB FLUSHALL'),
  'SUBSCRIBE to many channels': names('SUBSCRIBE PSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE'),
  INFO: ['INFO'],
  'status of the server': names(`AUTH HELLO QUIT RESET PING ECHO TIME SELECT READONLY READWRITE WAIT
    SCRIPT|EXISTS SCRIPT|FLUSH SCRIPT|KILL CONFIG|GET CONFIG|SET
    CLIENT|ID CLIENT|INFO CLIENT|LIST CLIENT|GETNAME CLIENT|SETNAME CLIENT|SETINFO CLIENT|NO-EVICT CLIENT|NO-TOUCH
    CLIENT|MAINT_NOTIFICATIONS CLIENT|REPLY CLIENT|TRACKING CLIENT|CACHING CLIENT|TRACKINGINFO CLIENT|GETREDIR
    COMMAND COMMAND|COUNT COMMAND|LIST COMMAND|INFO COMMAND|DOCS COMMAND|GETKEYS
    CLUSTER|SLOTS CLUSTER|SHARDS CLUSTER|NODES CLUSTER|INFO CLUSTER|MYID CLUSTER|KEYSLOT`),
}
