// Tests that every peer message decodes to what was encoded, and that any other bytes are rejected.

import * as fc from 'fast-check'
import { Packr } from 'msgpackr'
import { describe, expect, test } from 'vitest'
import type { PeerMessage, PeerRequest, PeerResponse } from '../../../src/node/transport.ts'
import { laneOf } from '../../../src/node/wire/lanes.ts'
import {
  decodeGreeting,
  decodePeerMessage,
  decodeRequest,
  decodeResponse,
  encodeGreeting,
  encodePeerMessage,
  encodeRequest,
  encodeResponse,
  type Greeting,
  minEncodedBytes,
  WireError,
} from '../../../src/node/wire/wire.ts'
import { errorCodes } from '../../../src/protocol/errors.ts'
import type { Entry, Member, Message, MessageBody } from '../../../src/raft/types.ts'
import type { EncodedBootstrapRecord } from '../../../src/store/model/bootstrap-record.ts'

const link = { from: '12D3KooWsender', to: '12D3KooWreceiver' }
const clusterId = '0123456789abcdef0123456789abcdef'

const uint53 = fc.oneof(
  fc.maxSafeNat(),
  fc.nat(300),
  fc.constantFrom(0, 2 ** 32 - 1, 2 ** 32, Number.MAX_SAFE_INTEGER),
)
const header = fc.record({ from: fc.constant(link.from), to: fc.constant(link.to), term: uint53 })
const shortText = fc.string({ maxLength: 200 })

function core<T extends object>(body: fc.Arbitrary<T>): fc.Arbitrary<Message> {
  return fc.tuple(header, body).map(([head, rest]) => ({ ...head, ...rest }) as unknown as Message)
}

const append = fc
  .tuple(
    fc.nat(2 ** 40),
    fc.nat(1_000),
    uint53,
    fc.array(
      fc.tuple(
        fc.constantFrom('noop', 'commands', 'configuration'),
        fc.nat(2),
        fc.uint8Array({ maxLength: 600 }),
      ),
      {
        maxLength: 12,
      },
    ),
  )
  .map(([prevIndex, prevTerm, commitIndex, kinds]): Message => {
    let term = prevTerm
    const entries = kinds.map(([type, rise, data], at): Entry => {
      term += rise
      const position = { index: prevIndex + 1 + at, term }
      if (type === 'commands') return { type, ...position, data: Buffer.from(data) }
      if (type === 'noop') return { type, ...position }
      const member = {
        peer: link.from,
        id: 'n1',
        http: 'http://127.0.0.1:1',
        p2p: '/ip4/127.0.0.1/tcp/1',
        voter: true,
        since: 0,
        commandVersion: 1,
      }
      return { type: 'configuration', ...position, configuration: { members: [member] } }
    })
    return {
      ...link,
      type: 'append',
      isLogNamed: term % 2 === 0,
      term,
      prevIndex,
      prevTerm,
      commitIndex,
      entries,
    }
  })

const coreMessage: fc.Arbitrary<Message> = fc.oneof(
  append,
  core(fc.record({ type: fc.constant('preVote'), lastIndex: uint53, lastTerm: uint53 })),
  core(
    fc.record({
      type: fc.constant('requestVote'),
      lastIndex: uint53,
      lastTerm: uint53,
      transfer: fc.boolean(),
    }),
  ),
  core(
    fc.record({ type: fc.constant('vote'), askedTerm: uint53, preVote: fc.boolean(), granted: fc.boolean() }),
  ),
  core(fc.record({ type: fc.constant('appended'), matchIndex: uint53 })),
  core(
    fc.record({
      type: fc.constant('appendRejected'),
      prevIndex: uint53,
      hintIndex: uint53,
      hintTerm: uint53,
    }),
  ),
  core(fc.record({ type: fc.constant('commit'), commitIndex: uint53 })),
  core(
    fc.record({
      type: fc.constant('saved'),
      index: uint53,
      log: fc.record({ id: fc.string(), start: uint53, nonce: uint53, boot: uint53 }),
    }),
  ),
  core(
    fc.record({
      type: fc.constant('heartbeat'),
      isLogNamed: fc.boolean(),
      round: uint53,
      commitIndex: uint53,
    }),
  ),
  core(fc.record({ type: fc.constant('snapshotNeeded'), isLogNamed: fc.boolean(), index: uint53 })),
  core(fc.record({ type: fc.constant('heartbeatAnswer'), round: uint53 })),
  core(fc.record({ type: fc.constant('readIndex'), id: uint53 })),
  core(
    fc.oneof(
      fc.record({
        type: fc.constant('readIndexAnswer'),
        id: uint53,
        index: fc.option(uint53, { nil: undefined }),
      }),
      fc.record({ type: fc.constant('readIndexAnswer'), id: uint53, index: uint53, time: uint53 }),
    ),
  ),
  core(fc.record({ type: fc.constant('timeoutNow') })),
)

const member: fc.Arbitrary<Member> = fc.record({
  peer: fc.constantFrom('12D3KooWone', '12D3KooWtwo'),
  id: fc.constantFrom('n1', 'n2'),
  http: shortText,
  p2p: shortText,
  voter: fc.boolean(),
  since: uint53,
  commandVersion: uint53,
})

/** The fields that every status has. */
const statusFields = [
  'type',
  'version',
  'role',
  'term',
  'commitIndex',
  'lastApplied',
  'clock',
  'freeBytes',
  'alarms',
  'http',
  'p2p',
  'commandVersion',
  'configurationIndex',
  'repairing',
] as const

const peerMessage: fc.Arbitrary<PeerMessage> = fc.oneof(
  { weight: 4, arbitrary: coreMessage.map((message): PeerMessage => ({ type: 'raft', message })) },
  fc.record({
    type: fc.constant('forward' as const),
    attempt: uint53,
    batch: fc.record({
      peer: fc.constant(link.from),
      incarnation: uint53,
      acked: uint53,
      commands: fc.array(
        fc.record({
          number: uint53,
          bytes: fc.uint8Array({ maxLength: 300 }).map((bytes) => Buffer.from(bytes)),
        }),
        {
          maxLength: 10,
        },
      ),
    }),
  }),
  fc.record({
    type: fc.constant('traced' as const),
    boot: uint53,
    number: uint53,
    trace: fc.constant(`00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`),
  }),
  fc.record(
    {
      type: fc.constant('forwardRefused' as const),
      attempt: uint53,
      numbers: fc.array(uint53, { maxLength: 50 }),
      code: fc.constantFrom(...errorCodes),
      after: uint53,
    },
    { requiredKeys: ['type', 'attempt', 'numbers', 'code'] },
  ),
  fc.record(
    {
      type: fc.constant('status' as const),
      version: shortText,
      role: fc.constantFrom(
        'follower' as const,
        'preCandidate' as const,
        'candidate' as const,
        'leader' as const,
      ),
      term: uint53,
      commitIndex: uint53,
      lastApplied: uint53,
      clock: uint53,
      time: uint53,
      freeBytes: uint53,
      alarms: fc.array(shortText, { maxLength: 5 }),
      alarmDetails: fc.array(
        fc.record(
          { problem: shortText, members: fc.array(shortText, { maxLength: 3 }), text: shortText },
          { noNullPrototype: true, requiredKeys: ['problem', 'text'] },
        ),
        { maxLength: 5 },
      ),
      http: shortText,
      p2p: shortText,
      redis: shortText,
      commandVersion: uint53,
      configurationIndex: uint53,
      rebuilding: fc.constant(true as const),
      repairing: fc.boolean(),
      disk: fc.record({
        isSick: fc.boolean(),
        writeMs: fc.record({ log: uint53, state: uint53 }, { requiredKeys: [] }),
      }),
      digest: fc.record({ index: uint53, digest: fc.constantFrom('0'.repeat(32), 'af'.repeat(16)) }),
    },
    { noNullPrototype: true, requiredKeys: [...statusFields] },
  ),
  fc.record({
    type: fc.constant('members' as const),
    index: uint53,
    members: fc.array(member, { minLength: 1, maxLength: 5 }),
  }),
  fc.record({ type: fc.constant('transferLeadership' as const), to: fc.constantFrom('n1', 'eu-west_2') }),
  fc.record({ type: fc.constant('linkProbe' as const), id: uint53, filler: fc.string() }),
  fc.record({ type: fc.constant('linkAnswer' as const), id: uint53, isTrial: fc.boolean() }),
)

const founding: EncodedBootstrapRecord = {
  clusterId,
  name: 'dev',
  configuration: {
    members: [
      {
        peer: link.from,
        id: 'n1',
        http: 'http://127.0.0.1:7001',
        p2p: '/ip4/127.0.0.1/tcp/7101',
        voter: true,
        since: 0,
        commandVersion: 1,
      },
    ],
  },
  stores: [{ name: 'default' }, { name: 'carts', maxValueBytes: 65_536 }],
  tokens: [
    { name: 'admin', hash: 'A'.repeat(43), principal: { type: 'admin' } },
    {
      name: 'todo',
      hash: 'c'.repeat(43),
      principal: { type: 'app', app: 'com.example.todo', holder: { type: 'bot', id: 'todo' } },
    },
    {
      name: 'minter',
      hash: 'd'.repeat(43),
      principal: { type: 'component', grants: [{ store: 'default', access: 'read' }], mint: true },
    },
    {
      name: 'cart',
      hash: 'b'.repeat(43),
      principal: {
        type: 'component',
        grants: [
          { store: 'default', access: 'read', prefix: 'ünïcode/' },
          { store: 'carts', access: 'read-write' },
        ],
      },
    },
  ],
  valueBytes: 4_194_304,
  foundedAt: 1_790_000_000_000,
  commandVersion: 1,
}

const newcomer = { id: 'n4', http: 'http://h:1', p2p: '/dns4/h/tcp/2', peer: '12D3KooWfour' }

const requests: readonly PeerRequest[] = [
  { type: 'whoAreYou' },
  { type: 'readAhead', ranges: [{ from: '\x01\0\xff', to: '\x02' }] },
  { type: 'found', founding },
  { type: 'begin', clusterId },
  { type: 'changeMembers', wish: { type: 'add', newcomer }, again: false, timeoutMs: 4_000 },
  { type: 'changeMembers', wish: { type: 'remove', id: 'n2', force: true }, again: true, timeoutMs: 0 },
  {
    type: 'changeMembers',
    wish: { type: 'replace', replaces: 'n2', newcomer, force: false },
    again: false,
    timeoutMs: 1,
  },
  { type: 'drain' },
  { type: 'holdSnapshot' },
  { type: 'holdSnapshot', files: 1 },
  { type: 'sendChunk', index: 7, after: 'AAAA' },
  { type: 'sendFile', index: 7, name: '000005.ldb', offset: 983_040 },
]

const { configuration } = founding

const responses: readonly PeerResponse[] = [
  { type: 'identity', id: 'n1', clusterId, begun: true },
  { type: 'identity', id: 'n1', begun: false },
  { type: 'identity', id: 'n1', begun: false, clock: 1_790_000_000_000 },
  {
    type: 'identity',
    id: 'n1',
    clusterId,
    begun: true,
    membership: {
      founding: { ...founding, stores: [], tokens: [] },
      index: 42,
      configuration: founding.configuration,
      boot: 7,
    },
  },
  { type: 'changed', index: 7 },
  ...[{}, { files: [{ name: 'CURRENT', bytes: 16 }] }].map(
    (files) =>
      ({ type: 'snapshot', index: 7, term: 2, configuration, digest: '0'.repeat(32), ...files }) as const,
  ),
  { type: 'notChanged', code: 'quorum-at-risk', detail: 'n2 cannot be counted on' },
  { type: 'notChanged', code: 'member-exists', detail: 'n2 is a member', field: 'id' },
  { type: 'done' },
  { type: 'refused', reason: 'not now' },
]

const greetings: readonly Greeting[] = [
  { type: 'hello', hello: { clusterId, id: 'n1', incarnation: 7 } },
  { type: 'hello', hello: { clusterId: undefined, id: 'n1', incarnation: 0 } },
  { type: 'refusal', refusal: { cause: 'stranger', reason: 'who are you?' } },
]

/** One Raft message of each type with its encoding in hex, without the format number and the term. */
const recorded: readonly (readonly [MessageBody, string])[] = [
  [{ type: 'preVote', lastIndex: 258, lastTerm: 3 }, '01 0201000000000000 0300000000000000'],
  [
    { type: 'requestVote', lastIndex: 258, lastTerm: 3, transfer: true },
    '02 0201000000000000 0300000000000000 01',
  ],
  [{ type: 'vote', askedTerm: 6, preVote: false, granted: true }, '03 0600000000000000 00 01'],
  [
    {
      type: 'append',
      isLogNamed: true,
      prevIndex: 299,
      prevTerm: 4,
      commitIndex: 298,
      entries: [
        { type: 'noop', index: 300, term: 5 },
        { type: 'commands', index: 301, term: 5, data: Buffer.from('hi') },
        { type: 'configuration', index: 302, term: 5, configuration: { members: [] } },
      ],
    },
    `04 ffffffffffff1f00 2b01000000000000 0400000000000000 2a01000000000000 03000000
     01 ac02 05 | 02 ad02 05 02 6869 | 03 ae02 05 0e 7b226d656d62657273223a5b5d7d`,
  ],
  [{ type: 'appended', matchIndex: 302 }, '05 2e01000000000000'],
  [
    { type: 'appendRejected', prevIndex: 299, hintIndex: 258, hintTerm: 3 },
    '06 2b01000000000000 0201000000000000 0300000000000000',
  ],
  [
    { type: 'heartbeat', isLogNamed: true, round: 9, commitIndex: 298 },
    '07 ffffffffffff1f00 0900000000000000 2a01000000000000',
  ],
  [{ type: 'heartbeatAnswer', round: 9 }, '08 0900000000000000'],
  [{ type: 'readIndex', id: 2 ** 40 + 1 }, '09 0100000000010000'],
  [{ type: 'readIndexAnswer', id: 2 ** 40 + 1, index: undefined }, '0a 0100000000010000 00'],
  [{ type: 'readIndexAnswer', id: 2 ** 40 + 1, index: 298 }, '0a 0100000000010000 01 2a01000000000000'],
  [
    { type: 'readIndexAnswer', id: 2 ** 40 + 1, index: 298, time: 2 ** 41 },
    '0a 0100000000010000 01 2a01000000000000 0000000000020000',
  ],
  [{ type: 'timeoutNow' }, '0b'],
  [{ type: 'commit', commitIndex: 302 }, '0c 2e01000000000000'],
  [{ type: 'snapshotNeeded', isLogNamed: true, index: 298 }, '0d ffffffffffff1f00 2a01000000000000'],
  [
    { type: 'saved', index: 302, log: { id: 'ab', start: 3, nonce: 7, boot: 9 } },
    '0e 2e01000000000000 02000000 6162 0300000000000000 0700000000000000 0900000000000000',
  ],
]

describe('messages between members', () => {
  test('Raft messages keep their wire format, because members of other versions read them', () => {
    for (const [body, hex] of recorded) {
      const [type = '', ...fields] = hex.split(/[|\s]+/)
      const bytes = Buffer.from(`01${type}0500000000000000${fields.join('')}`, 'hex')
      const message: PeerMessage = { type: 'raft', message: { ...link, term: 5, ...body } }
      expect(encodePeerMessage(message, link).toString('hex'), body.type).toBe(bytes.toString('hex'))
      expect(decodePeerMessage(bytes, link)).toEqual(message)
      expect(minEncodedBytes(message)).toBe(bytes.length)
    }
  })

  test('a leader names the log of a follower only by the one reserved number, and not by an incarnation', () => {
    const bytes = Buffer.from(
      '01 0d 0500000000000000 0000000001000000 2a01000000000000'.replaceAll(' ', ''),
      'hex',
    )
    expect(decodePeerMessage(bytes, link)).toMatchObject({ message: { isLogNamed: false, index: 298 } })
  })

  test('MessagePack messages keep their type byte, and omit fields that are undefined', () => {
    const member = { peer: 'a', id: 'n1', http: '', p2p: '', voter: true, since: 0, commandVersion: 8 }
    const progress = {
      role: 'leader',
      term: 1,
      commitIndex: 2,
      lastApplied: 2,
      configurationIndex: 0,
    } as const
    const machine = { version: '1', clock: 5, freeBytes: 9, alarms: [], http: '', p2p: '', commandVersion: 8 }
    const released: [number, PeerMessage][] = [
      [33, { type: 'forwardRefused', attempt: 1, numbers: [2], code: 'no-leader' }],
      [34, { type: 'status', ...progress, ...machine, repairing: false }],
      [35, { type: 'transferLeadership', to: 'n1' }],
      [36, { type: 'members', index: 3, members: [member] }],
      [37, { type: 'traced', boot: 1, number: 2, trace: 't' }],
    ]
    for (const [byte, message] of released) {
      const { type, ...fields } = message
      const packed = new Packr({ useRecords: false, variableMapSize: true }).pack(fields)
      const bytes = Buffer.concat([Buffer.of(1, byte), packed])
      const withUndefined = { ...message, ...({ after: undefined, redis: undefined } as object) }
      expect(encodePeerMessage(withUndefined, link), type).toEqual(bytes)
      expect(decodePeerMessage(bytes, link)).toEqual(message)
    }
  })

  test('every message between members decodes to what was encoded', async () => {
    await fc.assert(
      fc.property(peerMessage, (message) => {
        const bytes = encodePeerMessage(message, link)
        expect(decodePeerMessage(bytes, link)).toEqual(message)
        expect(minEncodedBytes(message)).toBeLessThanOrEqual(bytes.length)
      }),
      { numRuns: 1_000 },
    )
  })

  test('rejects a peer message that is truncated, has trailing bytes or has another format number', async () => {
    await fc.assert(
      fc.property(
        peerMessage,
        fc.double({ min: 0, max: 1, noNaN: true, maxExcluded: true }),
        (message, share) => {
          const bytes = encodePeerMessage(message, link)
          const cut = Buffer.from(bytes.subarray(0, Math.floor(share * bytes.length)))
          expect(() => decodePeerMessage(cut, link)).toThrow(WireError)
          expect(() => decodePeerMessage(Buffer.concat([bytes, Buffer.of(0)]), link)).toThrow(WireError)
          expect(() => decodePeerMessage(Buffer.concat([Buffer.of(2), bytes.subarray(1)]), link)).toThrow(
            'message format 2',
          )
        },
      ),
      { numRuns: 300 },
    )
  })

  test('a peer message with a flipped bit either decodes or throws a WireError', async () => {
    await fc.assert(
      fc.property(peerMessage, fc.nat(), fc.nat(7), (message, place, bit) => {
        const bytes = Buffer.from(encodePeerMessage(message, link))
        const at = place % bytes.length
        bytes[at] = (bytes[at] ?? 0) ^ (1 << bit)
        expectMessageOrWireError(() => decodePeerMessage(bytes, link))
      }),
      { numRuns: 1_000 },
    )
  })

  test('random bytes either decode as a peer message or throw a WireError', async () => {
    const bytes = fc.tuple(fc.integer({ min: 0, max: 90 }), fc.uint8Array({ maxLength: 200 }))
    await fc.assert(
      fc.property(bytes, ([type, rest]) => {
        const message = Buffer.concat([Buffer.of(1, type), rest])
        for (const decode of [decodeGreeting, decodeRequest, decodeResponse]) {
          expectMessageOrWireError(() => decode(message))
        }
        expectMessageOrWireError(() => decodePeerMessage(message, link))
      }),
      { numRuns: 3_000 },
    )
  })

  test('a peer message cannot impersonate another sender', () => {
    const forged: Message = { ...link, from: '12D3KooWother', type: 'timeoutNow', term: 1 }
    expect(() => encodePeerMessage({ type: 'raft', message: forged }, link)).toThrow('names its own sender')
    const batch = { peer: '12D3KooWother', incarnation: 1, acked: 0, commands: [] }
    expect(() => encodePeerMessage({ type: 'forward', attempt: 1, batch }, link)).toThrow('by their origin')
    const honest = encodePeerMessage(
      { type: 'raft', message: { ...link, type: 'timeoutNow', term: 1 } },
      link,
    )
    const elsewhere = { from: '12D3KooWother', to: link.to }
    expect(decodePeerMessage(honest, elsewhere)).toMatchObject({ message: elsewhere })
  })

  test.each<[string, Partial<Message & { type: 'append' }>]>([
    ['entries with a gap', { entries: [noop(6, 2), noop(8, 2)] }],
    ['entries that do not follow prevIndex', { entries: [noop(7, 2)] }],
    ['an entry with a decreasing term', { entries: [noop(6, 2), noop(7, 1)] }],
    ['an entry of a future term', { entries: [noop(6, 4)] }],
    ['an entry older than the one before it', { entries: [noop(6, 1)], prevTerm: 2 }],
  ])('rejects an append with %s', (_, wrong) => {
    const valid: Message = {
      ...link,
      type: 'append',
      isLogNamed: false,
      term: 3,
      prevIndex: 5,
      prevTerm: 1,
      commitIndex: 5,
      entries: [noop(6, 2)],
    }
    const decode = (message: Message) =>
      decodePeerMessage(encodePeerMessage({ type: 'raft', message }, link), link)
    expect(decode(valid)).toEqual({ type: 'raft', message: valid })
    expect(() => decode({ ...valid, ...wrong } as Message)).toThrow(WireError)
  })

  test('messages that may be long use the bulk stream, and all others the control stream', async () => {
    await fc.assert(
      fc.property(peerMessage, (message) => {
        const isBulk =
          ['forward', 'traced', 'linkProbe', 'linkAnswer'].includes(message.type) ||
          (message.type === 'raft' && message.message.type === 'append')
        expect(laneOf(message)).toBe(isBulk ? 'bulk' : 'control')
      }),
    )
  })

  test('a heartbeat takes 34 bytes on the wire, and an append 46 bytes plus its entries', () => {
    const heartbeat: Message = {
      ...link,
      type: 'heartbeat',
      isLogNamed: false,
      term: 1,
      round: 2,
      commitIndex: 3,
    }
    const empty: Message = {
      ...link,
      type: 'append',
      isLogNamed: false,
      term: 1,
      prevIndex: 2,
      prevTerm: 1,
      commitIndex: 3,
      entries: [],
    }
    expect(encodePeerMessage({ type: 'raft', message: heartbeat }, link).length).toBe(34)
    expect(encodePeerMessage({ type: 'raft', message: empty }, link).length).toBe(46)
  })
})

describe('handshakes (greetings), requests and responses between members', () => {
  test('greetings, requests and responses decode to what was encoded', () => {
    for (const greeting of greetings) expect(decodeGreeting(encodeGreeting(greeting))).toEqual(greeting)
    for (const question of requests) expect(decodeRequest(encodeRequest(question))).toEqual(question)
    for (const answer of responses)
      expect(decodeResponse(Buffer.concat(encodeResponse(answer)))).toEqual(answer)
  })

  test('greetings, requests and responses are not mistaken for each other', () => {
    const greeting = encodeGreeting({ type: 'hello', hello: { clusterId, id: 'n1', incarnation: 7 } })
    expect(() => decodeRequest(greeting)).toThrow(WireError)
    expect(() => decodeResponse(greeting)).toThrow(WireError)
    expect(() => decodePeerMessage(greeting, link)).toThrow(WireError)
    expect(() => decodeGreeting(encodeRequest({ type: 'whoAreYou' }))).toThrow(WireError)
  })

  test('a request with a flipped bit either decodes or throws a WireError', () => {
    const encoded = encodeRequest({ type: 'found', founding })
    // Flip every fifth bit, which covers each of the eight bit positions across the message.
    for (let at = 0; at < encoded.length * 8; at += 5) {
      const bytes = Buffer.from(encoded)
      bytes[at >> 3] = (bytes[at >> 3] ?? 0) ^ (1 << (at & 7))
      expectMessageOrWireError(() => decodeRequest(bytes))
    }
  })
})

test("encoding a bootstrap request drops unknown fields, without modifying the caller's object", () => {
  const later = { ...founding, stores: [{ name: 'default', colour: 'red' }] }
  const encoded = encodeRequest({ type: 'found', founding: later })
  expect(decodeRequest(encoded)).toEqual({
    type: 'found',
    founding: { ...founding, stores: [{ name: 'default' }] },
  })
  expect(later.stores[0]).toHaveProperty('colour')
})

describe('untrusted MessagePack', () => {
  const packr = new Packr({ useRecords: false })
  const hello = (fields: unknown) => decodeGreeting(Buffer.concat([Buffer.of(1, 64), packr.pack(fields)]))

  test('drops unknown fields that a later version has added to a hello', () => {
    const fields = { id: 'n1', boot: 1, clusterId, colour: 'red', ['__proto__x']: 1 }
    expect(hello(fields)).toEqual({ type: 'hello', hello: { id: 'n1', incarnation: 1, clusterId } })
  })

  test.each<[string, unknown]>([
    ['a missing field', { id: 'n1' }],
    ['a field of another type', { id: 'n1', boot: '1' }],
    ['a negative number', { id: 'n1', boot: -1 }],
    ['a fraction', { id: 'n1', boot: 1.5 }],
    ['a number beyond 2^53', { id: 'n1', boot: 2 ** 53 }],
    ['NaN as a number', { id: 'n1', boot: Number.NaN }],
    ['a text that is too long', { id: 'n'.repeat(64), boot: 1 }],
    ['an id of an invalid form', { id: 'N 1', boot: 1 }],
    ['a date', { id: 'n1', boot: new Date() }],
    ['a list instead of a map', ['n1', 1]],
    ['null instead of a map', null],
  ])('rejects a hello with %s', (_, fields) => {
    expect(() => hello(fields)).toThrow(WireError)
  })

  test.each<[string, number[]]>([
    ['an array that claims four thousand million items', [0xdd, 0xff, 0xff, 0xff, 0xff]],
    ['a map that claims four thousand million entries', [0xdf, 0xff, 0xff, 0xff, 0xff]],
    ['a text longer than the message', [0xdb, 0x7f, 0xff, 0xff, 0xff, 0x61]],
    ['an extension type', [0xd4, 0x72, 0x40]],
    ['a key that is not a string', [0x81, 0x01, 0x01]],
    ['bytes after the value', [0x80, 0x00]],
    ['no bytes', []],
  ])('rejects malformed MessagePack with %s', (_, bytes) => {
    expect(() => decodeGreeting(Buffer.of(1, 64, ...bytes))).toThrow(WireError)
  })
})

describe("the check of a peer's MessagePack before decoding", () => {
  test('rejects excessive nesting and impossible item counts before decoding MessagePack', () => {
    const deep = Buffer.concat([Buffer.alloc(500_000, 0x91), Buffer.of(0xc0)])
    expect(() => decodeGreeting(Buffer.concat([Buffer.of(1, 64), deep]))).toThrow('nested too deeply')
    expect(() => decodeGreeting(Buffer.of(1, 64, 0xdd, 0xff, 0xff, 0xff, 0xff, 0xc0))).toThrow(
      'more items than bytes',
    )
  })
})

test('rejects integers from 2^53 on in a peer message', () => {
  const heartbeat: Message = { ...link, type: 'heartbeatAnswer', term: 1, round: Number.MAX_SAFE_INTEGER }
  const bytes = encodePeerMessage({ type: 'raft', message: heartbeat }, link)
  expect(decodePeerMessage(bytes, link)).toMatchObject({ message: heartbeat })
  bytes[bytes.length - 2] = 0x20
  expect(() => decodePeerMessage(bytes, link)).toThrow('above 2^53')
})

function noop(index: number, term: number): Entry {
  return { type: 'noop', index, term }
}

function expectMessageOrWireError(decode: () => unknown): void {
  try {
    decode()
  } catch (error) {
    expect(error).toBeInstanceOf(WireError)
  }
}
