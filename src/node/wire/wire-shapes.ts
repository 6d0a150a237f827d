// The schemas of the less frequent messages. Every such message is checked against its schema by both the sender and the receiver.

import { errorCodes } from '../../protocol/errors.ts'
import * as Type from '../../protocol/json-schema.ts'
import { usageLimits } from '../../protocol/usage.ts'
import { rememberedStarts } from '../../raft/log-identity.ts'
import { fileNamePattern, maxFiles } from '../../store/snapshots/files.ts'
import { maxMembers } from '../model/membership.ts'
import { holderPattern, maxNameLength, maxValueBytes, namePattern, titlePattern } from '../model/names.ts'

/** An object with these fields and no others. Unknown fields are removed before the check (`wire.ts`). */
function object<P extends Type.Properties>(properties: P) {
  return Type.Object(properties, { additionalProperties: false })
}

const whole = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER })
const clusterId = Type.String({ pattern: '^[0-9a-f]{32}$' })
const peerId = Type.String({ minLength: 1, maxLength: 128 })
const name = Type.String({ pattern: namePattern, maxLength: maxNameLength })
const title = Type.String({ pattern: titlePattern })
const sentence = Type.String({ maxLength: 2_048 })
const errorCode = Type.Union(errorCodes.map((code) => Type.Literal(code)))

const logId = clusterId
const logIdentity = object({
  id: logId,
  starts: whole,
  nonces: Type.Array(whole, { maxItems: rememberedStarts }),
})

export const helloShape = object({
  clusterId: Type.Optional(clusterId),
  id: name,
  boot: whole,
  log: Type.Optional(logIdentity),
  proof: Type.Optional(Type.String({ pattern: '^[0-9a-f]{64}$' })),
})

export const refusalShape = object({
  cause: Type.Union([Type.Literal('other-cluster'), Type.Literal('empty'), Type.Literal('stranger')]),
  reason: sentence,
})

export const forwardRefusedShape = object({
  attempt: whole,
  numbers: Type.Array(whole, { maxItems: 100_000 }),
  code: errorCode,
  after: Type.Optional(whole),
})

export const tracedShape = object({ boot: whole, number: whole, trace: Type.String({ maxLength: 55 }) })

const digest = object({ index: whole, digest: Type.String({ pattern: '^[0-9a-f]{32}$' }) })
const measure = Type.Number({ minimum: 0 })
const load = object({ perSecond: measure, p50: Type.Optional(measure), p99: Type.Optional(measure) })
const writeMs = object({ log: Type.Optional(whole), state: Type.Optional(whole) })

export const statusShape = object({
  version: Type.String({ maxLength: 128 }),
  role: Type.Union([
    Type.Literal('follower'),
    Type.Literal('preCandidate'),
    Type.Literal('candidate'),
    Type.Literal('leader'),
  ]),
  term: whole,
  commitIndex: whole,
  lastApplied: whole,
  clock: whole,
  time: Type.Optional(whole),
  freeBytes: whole,
  alarms: Type.Array(sentence, { maxItems: 64 }),
  http: sentence,
  p2p: sentence,
  redis: Type.Optional(sentence),
  commandVersion: whole,
  configurationIndex: whole,
  log: Type.Optional(logIdentity),
  rebuilding: Type.Optional(whole),
  repairing: Type.Boolean(),
  digest: Type.Optional(digest),
  writtenDigest: Type.Optional(digest),
  isCopy: Type.Optional(Type.Literal(true)),
  leader: Type.Optional(name),
  load: Type.Optional(object({ reads: load, writes: load })),
  disk: Type.Optional(object({ isSick: Type.Boolean(), writeMs })),
})

export const transferShape = object({ to: name })

const member = object({
  peer: peerId,
  id: name,
  http: sentence,
  p2p: sentence,
  voter: Type.Boolean(),
  readOnly: Type.Optional(Type.Literal(true)),
  log: Type.Optional(object({ id: logId, start: whole, nonce: whole, boot: whole })),
  since: whole,
  commandVersion: whole,
})

const configuration = object({ members: Type.Array(member, { minItems: 1, maxItems: maxMembers }) })

export const membersShape = object({ index: whole, members: configuration.properties.members })

const newcomer = object({
  id: name,
  http: sentence,
  p2p: sentence,
  peer: peerId,
  readOnly: Type.Optional(Type.Boolean()),
})

const requestedChange = Type.Union([
  object({ type: Type.Literal('add'), newcomer }),
  object({ type: Type.Literal('promoteReplica'), id: name }),
  object({ type: Type.Literal('remove'), id: name, force: Type.Boolean() }),
  object({ type: Type.Literal('replace'), replaces: name, newcomer, force: Type.Boolean() }),
])

const grant = object({
  store: name,
  access: Type.Union([Type.Literal('read'), Type.Literal('read-write')]),
  prefix: Type.Optional(Type.String({ maxLength: 4_096 })),
})

const holderId = Type.String({ pattern: holderPattern })

const principal = Type.Union([
  object({ type: Type.Literal('admin') }),
  object({ type: Type.Literal('monitor') }),
  object({
    type: Type.Literal('component'),
    grants: Type.Array(grant, { maxItems: 10_000 }),
    mint: Type.Optional(Type.Literal(true)),
  }),
  object({
    type: Type.Literal('app'),
    app: holderId,
    holder: object({
      type: Type.Union([Type.Literal('user'), Type.Literal('bot')]),
      id: holderId,
    }),
  }),
])

const store = object({
  name,
  ttl: Type.Optional(whole),
  history: Type.Optional(whole),
  historyBytes: Type.Optional(whole),
  maxBytes: Type.Optional(whole),
  maxKeys: Type.Optional(whole),
  maxValueBytes: Type.Optional(Type.Integer({ minimum: 1, maximum: maxValueBytes })),
})

const token = object({ name: title, hash: Type.String({ pattern: '^[A-Za-z0-9_-]{43}$' }), principal })

const founding = object({
  clusterId,
  name: title,
  configuration,
  stores: Type.Array(store, { maxItems: 10_000 }),
  tokens: Type.Array(token, { maxItems: 10_000 }),
  valueBytes: Type.Integer({ minimum: 1, maximum: maxValueBytes }),
  foundedAt: whole,
  commandVersion: whole,
})

const fileName = Type.String({ pattern: fileNamePattern })

export const requestShape = Type.Union([
  object({ type: Type.Literal('whoAreYou') }),
  object({ type: Type.Literal('found'), founding }),
  object({ type: Type.Literal('begin'), clusterId }),
  object({
    type: Type.Literal('changeMembers'),
    wish: requestedChange,
    again: Type.Boolean(),
    timeoutMs: whole,
  }),
  object({ type: Type.Literal('drain') }),
  object({ type: Type.Literal('usage') }),
  object({ type: Type.Literal('holdSnapshot'), files: Type.Optional(whole) }),
  object({
    type: Type.Literal('sendChunk'),
    index: whole,
    after: Type.Optional(Type.String({ maxLength: 16_384 })),
  }),
  object({ type: Type.Literal('sendFile'), index: whole, name: fileName, offset: whole }),
])

const amount = Type.Number({ minimum: 0 })
const usageCounts = object({ reads: amount, writes: amount, readBytes: amount, writtenBytes: amount })
const usage = { perSecond: usageCounts, total: usageCounts }

export const responseShape = Type.Union([
  object({
    type: Type.Literal('usage'),
    tokens: Type.Array(object({ token: sentence, ...usage }), { maxItems: usageLimits.tokens }),
    other: object(usage),
  }),
  object({
    type: Type.Literal('identity'),
    id: name,
    clusterId: Type.Optional(clusterId),
    begun: Type.Boolean(),
    membership: Type.Optional(object({ founding, index: whole, configuration, boot: whole })),
    clock: Type.Optional(whole),
    commandVersion: Type.Optional(whole),
  }),
  object({ type: Type.Literal('changed'), index: whole }),
  object({
    type: Type.Literal('snapshot'),
    index: whole,
    term: whole,
    configuration,
    digest: Type.String({ pattern: '^[0-9a-f]{32}$' }),
    files: Type.Optional(Type.Array(object({ name: fileName, bytes: whole }), { maxItems: maxFiles })),
  }),
  object({
    type: Type.Literal('notChanged'),
    code: errorCode,
    detail: sentence,
    field: Type.Optional(
      Type.Union([Type.Literal('id'), Type.Literal('http'), Type.Literal('p2p'), Type.Literal('peer')]),
    ),
  }),
  object({ type: Type.Literal('done') }),
  object({ type: Type.Literal('refused'), reason: sentence }),
])
