// Samples of every message between nodes. Together they cover every optional field and every value of an
// enumeration.
//
// `fixtures/*-wire.json` has the bytes that a release produced for each sample. After a rename in the source,
// rename the field here too. The bytes must stay the same. A new field needs a new sample, because a released
// sample must not change.

import { join } from 'node:path'
import type { PeerMessage, PeerRequest, PeerResponse, StatusMessage } from '../../src/node/transport.ts'
import type { Greeting } from '../../src/node/wire/wire.ts'
import { errorCodes } from '../../src/protocol/errors.ts'
import type { Configuration, LogIdentity, MessageBody } from '../../src/raft/types.ts'
import type { EncodedBootstrapRecord } from '../../src/store/model/bootstrap-record.ts'

type Wire = typeof import('../../src/node/wire/wire.ts')

export type Sample =
  | { readonly kind: 'greeting'; readonly value: Greeting }
  | { readonly kind: 'message'; readonly value: PeerMessage }
  | { readonly kind: 'request'; readonly value: PeerRequest }
  | { readonly kind: 'response'; readonly value: PeerResponse }

const link = { from: '12D3KooWone', to: '12D3KooWtwo' }
const clusterId = '0123456789abcdef0123456789abcdef'
const log: LogIdentity = { id: '1a'.repeat(16), starts: 3, nonces: [2 ** 40, 7] }
const addresses = { http: 'http://127.0.0.1:7001', p2p: '/ip4/127.0.0.1/tcp/7101' }

const configuration: Configuration = {
  members: [
    { peer: link.from, id: 'n1', ...addresses, voter: true, since: 0, commandVersion: 8 },
    {
      peer: link.to,
      id: 'r1',
      ...addresses,
      voter: false,
      readOnly: true,
      log: { id: log.id, start: 3, nonce: 2 ** 40, boot: 12 },
      since: 4,
      commandVersion: 9,
    },
  ],
}

/** An encoded bootstrap record with every optional field. */
export const founding: EncodedBootstrapRecord = {
  clusterId,
  name: 'released',
  configuration,
  stores: [
    { name: 'default' },
    { name: 'carts', ttl: 1, history: 2, historyBytes: 3, maxBytes: 4, maxKeys: 5, maxValueBytes: 6 },
  ],
  tokens: [
    { name: 'admin', hash: 'a'.repeat(43), principal: { type: 'admin' } },
    { name: 'monitor', hash: 'b'.repeat(43), principal: { type: 'monitor' } },
    {
      name: 'cart',
      hash: 'c'.repeat(43),
      principal: {
        type: 'component',
        grants: [
          { store: 'default', access: 'read', prefix: 'ünïcode/' },
          { store: 'carts', access: 'read-write' },
        ],
        mint: true,
      },
    },
    {
      name: 'ann',
      hash: 'd'.repeat(43),
      principal: { type: 'app', app: 'com.example.todo', holder: { type: 'user', id: 'ann' } },
    },
    {
      name: 'bot',
      hash: 'e'.repeat(43),
      principal: { type: 'app', app: 'com.example.todo', holder: { type: 'bot', id: 'robot' } },
    },
  ],
  valueBytes: 4_194_304,
  foundedAt: 1_790_000_000_000,
  commandVersion: 9,
}

const greetings: Readonly<Record<string, Greeting>> = {
  'hello of an empty node': { type: 'hello', hello: { clusterId: undefined, id: 'n1', incarnation: 0 } },
  hello: { type: 'hello', hello: { clusterId, id: 'n1', incarnation: 7, log, proof: '2b'.repeat(32) } },
  ...eachOf('refusal', ['other-cluster', 'empty', 'stranger'], (cause) => ({
    type: 'refusal',
    refusal: { cause, reason: 'why' },
  })),
  'refusal by a node that serves': {
    type: 'refusal',
    refusal: { cause: 'stranger', reason: 'why', serves: true },
  },
}

const raftBodies: Readonly<Record<string, MessageBody>> = {
  preVote: { type: 'preVote', lastIndex: 258, lastTerm: 3 },
  requestVote: { type: 'requestVote', lastIndex: 258, lastTerm: 3, transfer: true },
  vote: { type: 'vote', askedTerm: 6, preVote: false, granted: true },
  append: {
    type: 'append',
    isLogNamed: true,
    prevIndex: 299,
    prevTerm: 4,
    commitIndex: 298,
    entries: [
      { type: 'noop', index: 300, term: 5 },
      { type: 'commands', index: 301, term: 5, data: Buffer.from('hi') },
      { type: 'configuration', index: 302, term: 5, configuration },
    ],
  },
  appended: { type: 'appended', matchIndex: 302 },
  appendRejected: { type: 'appendRejected', prevIndex: 299, hintIndex: 258, hintTerm: 3 },
  heartbeat: { type: 'heartbeat', isLogNamed: true, round: 9, commitIndex: 298 },
  heartbeatAnswer: { type: 'heartbeatAnswer', round: 9 },
  readIndex: { type: 'readIndex', id: 2 ** 40 + 1 },
  'readIndexAnswer without index': { type: 'readIndexAnswer', id: 2 ** 40 + 1, index: undefined },
  'readIndexAnswer without time': { type: 'readIndexAnswer', id: 2 ** 40 + 1, index: 298 },
  readIndexAnswer: { type: 'readIndexAnswer', id: 2 ** 40 + 1, index: 298, time: 2 ** 41 },
  timeoutNow: { type: 'timeoutNow' },
  commit: { type: 'commit', commitIndex: 302 },
  snapshotNeeded: { type: 'snapshotNeeded', isLogNamed: true, index: 298 },
  saved: { type: 'saved', index: 302, log: { id: log.id, start: 3, nonce: 2 ** 40, boot: 9 } },
}

const shortStatus: StatusMessage = {
  type: 'status',
  version: '0.4.0',
  role: 'leader',
  term: 5,
  commitIndex: 302,
  lastApplied: 301,
  clock: 1_790_000_000_001,
  freeBytes: 2 ** 33,
  alarms: [],
  ...addresses,
  commandVersion: 9,
  configurationIndex: 12,
  repairing: false,
}

const messages: Readonly<Record<string, PeerMessage>> = {
  ...mapValues(raftBodies, (body) => ({ type: 'raft', message: { ...link, term: 5, ...body } })),
  forward: {
    type: 'forward',
    attempt: 1,
    batch: { peer: link.from, incarnation: 2, acked: 3, commands: [{ number: 4, bytes: Buffer.from('hi') }] },
  },
  forwardRefused: { type: 'forwardRefused', attempt: 1, numbers: [2, 3], code: 'no-leader', after: 4 },
  ...eachOf('forwardRefused', errorCodes, (code) => ({
    type: 'forwardRefused',
    attempt: 1,
    numbers: [],
    code,
  })),
  traced: { type: 'traced', boot: 1, number: 2, trace: `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01` },
  ...eachOf('status', ['follower', 'preCandidate', 'candidate', 'leader'], (role) => ({
    ...shortStatus,
    role,
  })),
  status: {
    ...shortStatus,
    alarms: ['an alarm'],
    time: 1_790_000_000_002,
    redis: '127.0.0.1:6379',
    log,
    rebuilding: true,
    digest: { index: 256, digest: '3c'.repeat(16) },
    writtenDigest: { index: 300, digest: '4d'.repeat(16) },
    isCopy: true,
    leader: 'n1',
    load: { reads: { perSecond: 1.5, p50: 2, p99: 3 }, writes: { perSecond: 4, p50: 5, p99: 6.5 } },
    disk: { isSick: true, writeMs: { log: 7, state: 8 } },
  },
  'status of a node with watchers': { ...shortStatus, hasWatchers: true },
  'status of a leader during an apply': { ...shortStatus, lastAnswered: 1 },
  'status with the fields of 0.5.0': {
    ...shortStatus,
    holdUpgrade: true,
    newKeys: ['logins'],
    aheadOfTerm: 4,
    witness: 'r1',
    last: { index: 303, term: 5 },
    stateless: true,
    data: '/var/lib/trivet',
  },
  'status with the details of an alarm': {
    ...shortStatus,
    alarms: ['an alarm'],
    alarmDetails: [{ problem: 'disputed', members: ['n2'], text: 'an alarm' }],
  },
  'status with a report on links': {
    ...shortStatus,
    links: {
      isSlow: true,
      majorityMs: 1,
      trialBytes: 2,
      leaderMs: 3,
      isReceiving: false,
      trial: { leader: link.to, bytes: 4, ms: 5 },
    },
  },
  'status with a report on a snapshot': {
    ...shortStatus,
    snapshot: { index: 1, receivedBytes: 2 ** 33, totalBytes: 2 ** 34, isVerifying: false },
  },
  linkProbe: { type: 'linkProbe', id: 1 },
  'linkProbe of a trial': { type: 'linkProbe', id: 2, filler: 'xx' },
  linkAnswer: { type: 'linkAnswer', id: 2, isTrial: true },
  members: { type: 'members', index: 12, members: configuration.members },
  transferLeadership: { type: 'transferLeadership', to: 'n2' },
}

const newcomer = { id: 'n4', ...addresses, peer: '12D3KooWfour', readOnly: true }
const changeMembers = { type: 'changeMembers', again: true, timeoutMs: 4000 } as const

const requests: Readonly<Record<string, PeerRequest>> = {
  whoAreYou: { type: 'whoAreYou' },
  found: { type: 'found', founding },
  begin: { type: 'begin', clusterId },
  'changeMembers add': { ...changeMembers, wish: { type: 'add', newcomer } },
  'changeMembers promoteReplica': { ...changeMembers, wish: { type: 'promoteReplica', id: 'r1' } },
  'changeMembers remove': { ...changeMembers, wish: { type: 'remove', id: 'n2', force: false } },
  'changeMembers replace': {
    ...changeMembers,
    wish: { type: 'replace', replaces: 'n2', newcomer, force: false },
  },
  drain: { type: 'drain' },
  usage: { type: 'usage' },
  'usage with requests': { type: 'usage', withRequests: true },
  readAhead: { type: 'readAhead', ranges: [{ from: '\x10\0\xff', to: '\x11' }] },
  'holdSnapshot as rows': { type: 'holdSnapshot' },
  'holdSnapshot as files': { type: 'holdSnapshot', files: 2 },
  'sendChunk first': { type: 'sendChunk', index: 7 },
  sendChunk: { type: 'sendChunk', index: 7, after: 'AAAA' },
  sendFile: { type: 'sendFile', index: 7, name: '000005.ldb', offset: 983_040 },
}

const usage = {
  perSecond: { reads: 1.5, writes: 2, readBytes: 3, writtenBytes: 4 },
  total: { reads: 5, writes: 6, readBytes: 7, writtenBytes: 8 },
}
const snapshot = { type: 'snapshot', index: 7, term: 2, configuration, digest: '5e'.repeat(16) } as const

const responses: Readonly<Record<string, PeerResponse>> = {
  usage: { type: 'usage', tokens: [{ token: 'cart', ...usage }], other: usage },
  'usage with requests': {
    type: 'usage',
    tokens: [],
    other: usage,
    lastMinute: {
      timed: 9,
      slow: [{ name: 'set', count: 1 }],
      errors: [{ name: 'quota-exceeded', count: 2 }],
      failures: [{ name: 'no-leader', count: 3 }],
    },
  },
  'identity of an empty node': { type: 'identity', id: 'n1', begun: false },
  identity: {
    type: 'identity',
    id: 'n1',
    clusterId,
    begun: true,
    membership: { founding, index: 42, configuration, boot: 7 },
    clock: 1_790_000_000_000,
    commandVersion: 9,
  },
  changed: { type: 'changed', index: 7 },
  notChanged: { type: 'notChanged', code: 'quorum-at-risk', detail: 'why' },
  ...eachOf('notChanged', ['id', 'http', 'p2p', 'peer'], (field) => ({
    type: 'notChanged',
    code: 'member-exists',
    detail: 'why',
    field,
  })),
  'snapshot as rows': snapshot,
  'snapshot as files': { ...snapshot, files: [{ name: 'CURRENT', bytes: 16 }] },
  chunk: { type: 'chunk', crc: 0x01020304, bytes: Buffer.from('hi') },
  done: { type: 'done' },
  refused: { type: 'refused', reason: 'why' },
}

/** All samples by name, such as `request readAhead`. */
export const samples: ReadonlyMap<string, Sample> = new Map([
  ...named(greetings, (value) => ({ kind: 'greeting', value })),
  ...named(messages, (value) => ({ kind: 'message', value })),
  ...named(requests, (value) => ({ kind: 'request', value })),
  ...named(responses, (value) => ({ kind: 'response', value })),
])

export function encodeSample(wire: Wire, { kind, value }: Sample): Buffer {
  if (kind === 'greeting') return wire.encodeGreeting(value)
  if (kind === 'message') return wire.encodePeerMessage(value, link)
  return kind === 'request' ? wire.encodeRequest(value) : Buffer.concat(wire.encodeResponse(value))
}

export function decodeSample(wire: Wire, kind: Sample['kind'], bytes: Buffer): Sample['value'] {
  if (kind === 'greeting') return wire.decodeGreeting(bytes)
  if (kind === 'message') return wire.decodePeerMessage(bytes, link)
  return kind === 'request' ? wire.decodeRequest(bytes) : wire.decodeResponse(bytes)
}

/** Encodes each sample with the checkout in the directory `root`, and returns the bytes in hex. */
export async function wireOf(root: string): Promise<Readonly<Record<string, string>>> {
  const wire: Wire = await import(join(root, 'src/node/wire/wire.ts'))
  return mapValues(Object.fromEntries(samples), (sample) => encodeSample(wire, sample).toString('hex'))
}

/** One sample for each value of an enumeration. */
function eachOf<const Value extends string, const Message>(
  name: string,
  values: readonly Value[],
  make: (value: Value) => Message,
): Record<string, Message> {
  return Object.fromEntries(values.map((value) => [`${name} ${value}`, make(value)]))
}

function mapValues<From, const To>(
  record: Readonly<Record<string, From>>,
  map: (value: From) => To,
): Record<string, To> {
  return Object.fromEntries(Object.entries(record).map(([name, value]) => [name, map(value)]))
}

function named<Value>(
  values: Readonly<Record<string, Value>>,
  toSample: (value: Value) => Sample,
): readonly (readonly [string, Sample])[] {
  return Object.entries(values).map(([name, value]) => {
    const sample = toSample(value)
    return [`${sample.kind} ${name}`, sample]
  })
}
