// Generates requests for the REST API, including batches and transactions, and for the store of Mattermost's
// apps.

import { Packr } from 'msgpackr'
import { packWrites } from '../../support/packed-writes.ts'
import { type Draw, limits } from './draw.ts'
import { type HttpInput, httpRequest } from './http.ts'
import type { Context, Protocol, Request } from './request.ts'

type Route = (draw: Draw, context: Context) => HttpInput

const keys = '/v1/stores/{store}/keys'
const packr = new Packr({ useRecords: false, variableMapSize: true })

const keyParams = (draw: Draw) => ({ store: draw.store(), key: draw.key() })
const flag = (draw: Draw) => draw.maybe(() => (draw.happens(0.9) ? 'true' : draw.text('false', 5)), 0.5)
const name = (draw: Draw) => draw.text('extra', 63)

const point = (draw: Draw) =>
  draw.maybe(
    () => draw.pick([draw.numeral(draw.below(300)), draw.date(), draw.text('2026-01-01T10:00', 40)]),
    0.25,
  )

function settings(draw: Draw) {
  const setting = (make: () => unknown) => draw.maybe(() => (draw.happens(0.1) ? null : make()))
  return {
    history: setting(() => draw.duration()),
    historyBytes: setting(() => draw.number(4096, 2 ** 48)),
    maxBytes: setting(() => draw.number(20, 2 ** 48)),
    maxKeys: setting(() => draw.number(1, 2 ** 48)),
    maxValueBytes: setting(() => draw.number(9, limits.value)),
  }
}

function quota(draw: Draw) {
  return draw.maybe(() =>
    draw.fields({ maxKeys: draw.number(5, 10_000), maxBytes: draw.number(500, 2 ** 48) }),
  )
}

function expiry(draw: Draw) {
  if (draw.happens(0.2)) return { lease: draw.lease(), ttl: draw.maybe(() => draw.duration(), 0.1) }
  return { ttl: draw.maybe(() => draw.duration(), 0.4), expires: draw.maybe(() => draw.date(), 0.2) }
}

function range(draw: Draw) {
  return {
    prefix: draw.maybe(() => draw.prefix(), 0.8),
    start: draw.maybe(() => draw.key(), 0.2),
    end: draw.maybe(() => draw.key(), 0.2),
  }
}

function staleness(draw: Draw) {
  if (!draw.happens(0.25)) return {}
  return {
    maxStale: draw.either('100ms', () => draw.duration()),
    seenIndex: draw.maybe(() => draw.numeral(1)),
    seenRevision: draw.maybe(() => draw.numeral(1)),
  }
}

function delimiters(draw: Draw) {
  return draw.maybe(() => draw.list(8, () => draw.text(draw.pick(['/', 'e', 'é']), 64)), 0.5)
}

function reading(draw: Draw, query: HttpInput['query'] = {}, headers: HttpInput['headers'] = {}) {
  const minRevision = draw.maybe(() => draw.numeral(1), 0.15)
  return {
    query: {
      ...query,
      ...staleness(draw),
      minRevision,
      consistency: draw.maybe(() => draw.text('stale', 12), 0.2),
    },
    // Uses a short timeout, because a read for a revision that never comes waits until its timeout.
    headers: { ...headers, 'trivet-timeout': minRevision === undefined ? undefined : '100ms' },
  }
}

function writing(draw: Draw, { session }: Context) {
  const inSession = () => {
    const acked = draw.integer(draw.below(50))
    return `${draw.happens(0.9) ? session : draw.text('s', 64)}; seq=${acked + draw.integer(1, 1024)}; acked=${acked}`
  }
  return {
    'trivet-timeout': draw.maybe(() => `${draw.numeral(5000, 60_000)}ms`, 0.1),
    'idempotency-key': draw.maybe(() => draw.text(`key-${draw.below(2000)}`, 128), 0.15),
    'trivet-session': draw.maybe(inSession),
  }
}

function conditions(draw: Draw) {
  const tags = () => draw.pick(['*', draw.list(5000, () => `"${draw.numeral(1)}"`).join()])
  return { 'if-match': draw.maybe(tags, 0.1), 'if-none-match': draw.maybe(tags, 0.1) }
}

function post(
  draw: Draw,
  route: string,
  fields: Record<string, unknown>,
  headers: HttpInput['headers'] = {},
): HttpInput {
  const body = Buffer.from(JSON.stringify(draw.fields(fields)))
  return { method: 'POST', route, body, headers: { ...headers, 'content-type': 'application/json' } }
}

const put: Route = (draw, context) => ({
  method: 'PUT',
  route: `${keys}/{key}`,
  params: keyParams(draw),
  query: expiry(draw),
  headers: {
    ...writing(draw, context),
    ...conditions(draw),
    'content-type': draw.maybe(() => draw.contentType()),
  },
  body: draw.value(),
})

const revert: Route = (draw, { revision }) => {
  const recent = () => draw.numeral(revision - draw.below(3))
  return {
    method: 'POST',
    route: '/v1/stores/{store}/revert',
    params: { store: draw.store() },
    query: {
      ...draw.pick([{ prefix: draw.prefix() }, { key: draw.key() }, { all: flag(draw) }]),
      to: draw.happens(0.85) ? recent() : draw.date(),
      by: draw.maybe(() => draw.text('admin', 63), 0.2),
      asOf: draw.maybe(recent, 0.15),
      cursor: draw.maybe(() => draw.text('1.2.0.AAAA.AAAA', 6000), 0.05),
      includeExpired: flag(draw),
      independentKeys: draw.maybe(() => flag(draw)),
      dryRun: draw.maybe(() => flag(draw)),
    },
  }
}

const restoreKeys: Route = (draw) => {
  const form = new Operations(draw)
  const entry = () =>
    draw.fields({
      key: draw.key(),
      value: form.bytes(draw.value()),
      contentType: draw.contentType(),
      expires: draw.maybe(() => draw.date()),
    })
  return {
    ...form.post('/v1/stores/{store}/restore', { keys: draw.list(limits.operations, entry) }, {}),
    params: { store: draw.store() },
    query: {
      prefix: draw.maybe(() => draw.prefix()),
      from: draw.maybe(() => name(draw)),
      backupRevision: draw.maybe(() => draw.numeral(1)),
      ifAbsent: flag(draw),
      dryRun: draw.maybe(() => flag(draw)),
    },
  }
}

const dataRoutes: readonly Route[] = [
  revert,
  restoreKeys,
  put,
  put,
  (draw) => {
    const [path, own] = draw.pick([
      ['history', { to: point(draw), order: draw.maybe(() => draw.text('oldest', 6)) }],
      ['changed-keys', { deleted: flag(draw) }],
    ] as const)
    const query = {
      ...own,
      ...(draw.happens(0.5) ? { key: draw.key() } : { prefix: draw.prefix() }),
      from: point(draw),
      by: draw.maybe(() => name(draw), 0.2),
      values: flag(draw),
      limit: draw.maybe(() => draw.numeral(2, 1000)),
      cursor: draw.maybe(() => draw.text('AAAA', 5000), 0.05),
    }
    return {
      method: 'GET',
      route: `/v1/stores/{store}/${path}`,
      params: { store: draw.store() },
      ...reading(draw, query),
    }
  },
  (draw) => ({
    method: 'GET',
    route: '/v1/stores/{store}/count',
    params: { store: draw.store() },
    ...reading(
      draw,
      { ...range(draw), delimiter: delimiters(draw), limit: draw.maybe(() => draw.numeral(2, 1000)) },
      { accept: draw.maybe(() => 'application/x-ndjson', 0.5) },
    ),
  }),
  (draw) => ({
    method: draw.pick(['GET', 'HEAD']),
    route: `${keys}/{key}`,
    params: keyParams(draw),
    ...reading(draw, { at: point(draw) }, conditions(draw)),
  }),
  (draw, context) => ({
    method: 'DELETE',
    route: `${keys}/{key}`,
    params: keyParams(draw),
    headers: { ...writing(draw, context), ...conditions(draw) },
  }),
  (draw, context) => ({
    ...post(draw, `${keys}/{key}/increment`, { delta: delta(draw), ...expiry(draw) }, writing(draw, context)),
    params: keyParams(draw),
  }),
  (draw, context) => ({
    method: 'POST',
    route: `${keys}/{key}/touch`,
    params: keyParams(draw),
    query: expiry(draw),
    headers: writing(draw, context),
  }),
  (draw) => {
    const page = {
      limit: draw.maybe(() => draw.numeral(2, 10_000)),
      cursor: draw.maybe(() => draw.text('AAAA', 5000), 0.05),
    }
    const query = {
      ...range(draw),
      ...page,
      at: point(draw),
      delimiter: delimiters(draw),
      values: flag(draw),
      reverse: flag(draw),
    }
    return {
      method: 'GET',
      route: keys,
      params: { store: draw.store() },
      ...reading(draw, query, { accept: draw.maybe(() => 'application/x-ndjson', 0.5) }),
    }
  },
  (draw, context) => ({
    method: 'DELETE',
    route: keys,
    params: { store: draw.store() },
    query: {
      ...(draw.happens(0.1) ? { all: flag(draw) } : range(draw)),
      keepHistory: draw.maybe(() => flag(draw)),
      locks: draw.maybe(() => draw.text('spare', 5)),
    },
    headers: writing(draw, context),
  }),
  (draw) => {
    const position = () => draw.pick([draw.numeral(1), `${draw.numeral(1)}.${draw.numeral(1)}`])
    return {
      method: 'GET',
      route: '/v1/stores/{store}/watch',
      params: { store: draw.store() },
      query: {
        prefix: draw.list(64, () => draw.prefix()),
        key: draw.maybe(() => draw.key()),
        snapshot: flag(draw),
        values: flag(draw),
        from: draw.maybe(position, 0.15),
      },
      headers: { 'last-event-id': draw.maybe(position, 0.1) },
    }
  },
]

function principal(draw: Draw): Record<string, unknown> {
  const grant = () =>
    draw.fields({
      store: draw.store(),
      access: draw.pick(['read', 'read-write']),
      prefix: draw.maybe(() => draw.prefix()),
    })
  return draw.pick([
    { [draw.pick(['admin', 'monitor', 'backup'])]: true },
    { app: draw.text('extra', 128), [draw.pick(['user', 'bot'])]: draw.text('ann', 128) },
    { stores: draw.list(1000, grant), mint: draw.maybe(() => true), quota: quota(draw) },
  ])
}

const adminRoutes: readonly Route[] = [
  (draw) => ({
    method: 'GET',
    route: draw.pick([
      '/v1/me',
      '/v1/stores',
      '/v1/tokens',
      '/v1/apps',
      '/v1/cluster',
      '/v1/backup',
      '/metrics',
    ]),
  }),
  () => ({ method: 'POST', route: '/v1/sessions' }),
  (draw) => ({ method: 'POST', route: '/v1/login/{rule}', params: { rule: name(draw) } }),
  (draw) => ({
    ...post(draw, '/v1/login/{rule}/explain', { jwt: name(draw) }),
    params: { rule: name(draw) },
  }),
  (draw, context) => ({
    ...post(draw, draw.pick(['/v1/stores/{store}', '/v1/apps/{id}']), settings(draw), writing(draw, context)),
    method: 'PATCH',
    params: { store: name(draw), id: name(draw) },
  }),
  (draw, context) => post(draw, '/v1/leases', { ttl: draw.duration() }, writing(draw, context)),
  (draw) => ({
    ...draw.pick<HttpInput>([
      {
        method: 'GET',
        route: '/v1/leases',
        query: { limit: draw.numeral(2, 1000), cursor: draw.maybe(() => draw.lease()) },
      },
      { method: 'GET', route: '/v1/leases/{lease}' },
      { method: 'DELETE', route: '/v1/leases/{lease}' },
      { method: 'POST', route: '/v1/leases/{lease}/renew' },
    ]),
    params: { lease: draw.lease() },
  }),
  (draw) => ({
    method: 'DELETE',
    route: '/v1/stores/{store}/history',
    params: { store: draw.store() },
    query: { key: draw.key() },
  }),
  (draw) => ({
    method: 'DELETE',
    route: '/v1/apps/{id}/history',
    params: { id: name(draw) },
    query: {
      key: draw.key(),
      user: draw.maybe(() => name(draw), 0.8),
      bot: draw.maybe(() => name(draw), 0.2),
    },
  }),
  (draw) => ({
    method: 'GET',
    route: '/v1/audit',
    ...reading(draw, {
      by: draw.maybe(() => name(draw)),
      action: draw.maybe(() => draw.text('range-delete', 15)),
      store: draw.maybe(() => draw.store()),
      since: draw.maybe(() => draw.pick([draw.duration(), draw.date()])),
      before: draw.maybe(() => draw.numeral(5)),
      limit: draw.maybe(() => draw.numeral(2, 1000)),
    }),
  }),
  (draw) => ({
    method: 'GET',
    route: '/v1/usage',
    query: { limit: draw.maybe(() => draw.numeral(2, 1000)) },
  }),
  (draw, context) =>
    post(
      draw,
      '/v1/stores',
      {
        name: name(draw),
        ttl: draw.maybe(() => draw.duration(), 0.5),
        ...draw.maybe(() => settings(draw), 0.5),
        maxValueBytes: draw.maybe(() => draw.number(9, limits.value), 0.5),
        keepGrants: draw.maybe(() => true),
      },
      writing(draw, context),
    ),
  (draw) => ({
    method: draw.pick(['GET', 'DELETE', 'DELETE', 'PATCH']),
    route: '/v1/stores/{store}',
    params: { store: name(draw) },
  }),
  (draw, context) => {
    const secret = draw.maybe(() => draw.text('twenty-or-more-characters', draw.pick([256, 4096])))
    return post(
      draw,
      '/v1/tokens',
      { name: name(draw), secret, ttl: draw.maybe(() => draw.duration()), ...principal(draw) },
      writing(draw, context),
    )
  },
  (draw) => ({
    ...post(draw, '/v1/tokens/{name}/rotate', {
      overlap: draw.maybe(() => draw.duration(), 0.8),
      ttl: draw.maybe(() => draw.duration(), 0.3),
    }),
    params: { name: name(draw) },
  }),
  (draw) => ({
    ...post(draw, '/v1/tokens/{name}', {
      ttl: draw.maybe(() => draw.duration(), 0.8),
      [draw.pick(['stores', 'addStores', 'removeStores'])]: draw.maybe(() => [name(draw)], 0.7),
      quota: quota(draw),
    }),
    method: 'PATCH',
    params: { name: name(draw) },
  }),
  (draw) => ({
    method: 'DELETE',
    route: draw.pick(['/v1/tokens/{name}', '/v1/apps/{id}']),
    params: { name: name(draw), id: name(draw) },
  }),
  (draw) => ({
    method: 'POST',
    route: '/v1/restore',
    body: draw.value(),
    headers: { 'content-type': 'application/octet-stream' },
  }),
  (draw) => post(draw, '/v1/cluster/leader', { to: draw.text(draw.pick(['n1', 'n2', 'n3']), 63) }),
  // The host and port of an address are never mutated, so that nodes dial only the unused port.
  (draw, { unusedPort }) =>
    post(draw, '/v1/cluster/members', {
      id: name(draw),
      http: `http://127.0.0.1:${String(unusedPort).padStart(
        draw.either(0, () => draw.around(2031, 4)),
        '0',
      )}`,
      p2p: `/ip4/127.0.0.1/tcp/${unusedPort}${draw.either('', () => `/${draw.text('a', 2048)}`)}`,
      peer: draw.text(
        draw.pick(['12D3KooWGjcVf1oZ8cEYqJ5eC5n9vGx1XbJYYb9Ehv9pMGYGz5vT', '12D3KooW'.padEnd(52, 'z')]),
        52,
      ),
      replaces: draw.maybe(() => name(draw), 0.1),
      readOnly: draw.maybe(() => draw.happens(0.8), 0.5),
    }),
  (draw, { role }) => ({
    method: 'POST',
    route: '/v1/cluster/members/{id}/promote',
    params: { id: role === 'admin' ? draw.pick(['n1', name(draw)]) : 'n2' },
  }),
  // An admin must not remove a real voter, because that would end the run.
  (draw, { role }) => ({
    method: 'DELETE',
    route: '/v1/cluster/members/{id}',
    params: { id: role === 'admin' ? name(draw) : 'n2' },
    query: { force: flag(draw) },
  }),
]

export const rest: Protocol = (draw, context) =>
  httpRequest(draw, draw.pick(draw.happens(0.6) ? dataRoutes : adminRoutes)(draw, context))

function delta(draw: Draw): string | number {
  return draw.happens(0.5) ? draw.numeral(1) : draw.number(1)
}

function nested(draw: Draw, maxDepth: number): string {
  const depth = draw.either(1, () => draw.around(maxDepth, 10))
  return `${'['.repeat(depth)}1${']'.repeat(depth)}`
}

/** Generates the operations of a batch or transaction, in JSON or MessagePack. */
class Operations {
  readonly #draw: Draw
  readonly #isMsgpack: boolean
  #hasPackedWrites = false

  constructor(draw: Draw) {
    this.#draw = draw
    this.#isMsgpack = draw.happens(0.4)
  }

  bytes(value: Buffer): Buffer | string {
    return this.#isMsgpack ? value : value.toString('base64')
  }

  list(forWrites: (at: number) => object = () => ({})): object[] {
    const draw = this.#draw
    if (draw.happens(0.01))
      return draw
        .bulk()
        .map(([key, value]) => ({ op: 'set', store: 'default', key, value: this.bytes(value) }))
    if (draw.happens(0.03)) return this.#locks()
    return draw.list(limits.operations, (at) => {
      if (draw.happens(0.3))
        return draw.fields({ op: draw.pick(['get', 'head', 'exists']), ...keyParams(draw) })
      return draw.fields({ ...keyParams(draw), ...this.#write(), ...forWrites(at) })
    })
  }

  /** Generates a branch of a transaction. In MessagePack, it often has packed writes. */
  branch(): object[] {
    const draw = this.#draw
    if (!this.#isMsgpack || draw.happens(0.4)) return this.list()
    this.#hasPackedWrites = true
    const run = () => {
      const write = () => [draw.key(), ...(draw.happens(0.3) ? [] : [draw.value()])] as [string, Buffer?]
      // The format cannot express a longer key.
      const writes = packWrites(
        draw.list(limits.operations, write).filter(([key]) => Buffer.byteLength(key) <= 0xffff),
      )
      return draw.fields({
        op: 'packed',
        store: draw.store(),
        writes: draw.happens(0.1) ? draw.mutated(writes) : writes,
        contentType: draw.maybe(() => draw.contentType()),
        ...expiry(draw),
      })
    }
    return [run(), ...(draw.maybe(() => this.list()) ?? []), ...(draw.maybe(() => [run()]) ?? [])]
  }

  /**
   * Generates lock keys, which may exceed the quotas of the store `small`. Their number or size is close to
   * that allowance.
   */
  #locks(): object[] {
    const draw = this.#draw
    const text = 'x'.repeat(draw.pick([0, limits.smallValue]))
    return Array.from({ length: limits.smallKeys + draw.around(limits.lockKeys, 2) }, (_, at) => ({
      op: 'set',
      store: 'small',
      key: `in/job/.lock/${at}`,
      text,
      ttl: '1h',
    }))
  }

  #write(): object {
    const draw = this.#draw
    const expiryFields = () =>
      draw.happens(0.2)
        ? { lease: draw.lease() }
        : draw.happens(0.6)
          ? { ttl: draw.duration() }
          : { expires: draw.date() }
    const set = (content: object) => ({
      op: 'set',
      ...content,
      ...draw.maybe(expiryFields),
      contentType: draw.maybe(() => draw.contentType()),
    })
    return draw.pick<() => object>([
      () => set({ value: this.bytes(draw.value()) }),
      () => set({ text: draw.text('text', limits.smallValue) }),
      () => set({ json: JSON.parse(nested(draw, 97)) }),
      () => ({ op: 'delete' }),
      () => ({
        op: 'increment',
        delta: this.#isMsgpack ? BigInt.asIntN(64, draw.integer(1)) : delta(draw),
        ...draw.maybe(expiryFields),
      }),
      () => ({ op: 'touch', ...expiryFields() }),
      () => ({ op: 'deletePrefix', key: undefined, prefix: draw.prefix() }),
    ])()
  }

  post(route: string, fields: Record<string, unknown>, headers: HttpInput['headers']): HttpInput {
    const all = this.#draw.fields({ ...fields, packed: this.#hasPackedWrites || undefined })
    const body = this.#isMsgpack ? Buffer.from(packr.pack(all)) : Buffer.from(JSON.stringify(all))
    const type = this.#isMsgpack ? 'application/msgpack' : 'application/json'
    return {
      method: 'POST',
      route,
      body: this.#draw.happens(0.1) ? this.#draw.mutated(body) : body,
      headers: { ...headers, 'content-type': type },
    }
  }
}

/** The items of a batch that are no operation on one key. */
const batchItems: readonly ((draw: Draw, form: Operations) => { readonly op: string })[] = [
  (draw, form) => ({ op: 'transaction', ...transactionFields(draw, form) }),
  (draw) => ({
    op: 'deleteRange',
    store: draw.store(),
    ...range(draw),
    all: draw.maybe(() => true, 0.1),
    keepHistory: draw.maybe(() => true),
    locks: draw.maybe(() => draw.text('spare', 5)),
  }),
  (draw) => ({
    op: 'list',
    store: draw.store(),
    ...range(draw),
    limit: draw.maybe(() => draw.number(2, 10_000), 0.8),
    cursor: draw.maybe(() => draw.text('AAAA', 5000), 0.05),
    reverse: draw.maybe(() => true),
    values: draw.maybe(() => true, 0.7),
  }),
  (draw) =>
    draw.happens(0.3)
      ? { op: 'grantLease', ttl: draw.duration() }
      : { op: draw.pick(['renewLease', 'revokeLease']), lease: draw.lease() },
]

export const batch: Protocol = (draw, context) => {
  const form = new Operations(draw)
  const acked = draw.maybe(() => draw.number(draw.below(50)))
  const operations = form.list((at) => ({
    seq: acked === undefined ? undefined : acked + draw.number(at + 1, 1024),
    ifRevision: draw.maybe(() => draw.number(1), 0.1),
    ifAbsent: draw.maybe(() => true, 0.1),
  }))
  for (let left = draw.pick([0, 1, 5]); left > 0; left--) {
    const item = draw.pick(batchItems)(draw, form)
    const id = draw.happens(0.3)
      ? { [draw.pick(['idempotencyKey', 'batchIdempotencyKey'])]: draw.text('once', 128) }
      : { seq: acked === undefined ? undefined : acked + operations.length + 1 }
    // A page with the id of a write is refused.
    const hasId = item.op !== 'list' || draw.happens(0.1)
    operations.splice(draw.below(operations.length + 1), 0, draw.fields({ ...item, ...(hasId && id) }))
  }
  const ordered = draw.maybe(() => true)
  const session = acked === undefined ? undefined : `${context.session}; acked=${acked}`
  const { query, headers } = reading(draw, {}, { ...writing(draw, context), 'trivet-session': session })
  return httpRequest(draw, { ...form.post('/v1/batch', { operations, ordered }, headers), query })
}

function transactionFields(draw: Draw, form: Operations) {
  const rangeCondition = () =>
    draw.fields({
      store: draw.store(),
      ...range(draw),
      count: draw.number(0),
      maxRevision: draw.number(2 ** 40),
    })
  const keyCondition = () =>
    draw.fields({
      ...keyParams(draw),
      ...draw.pick([
        { revision: draw.number(0), expires: draw.maybe(() => draw.pick(['none', 'lease', draw.date()])) },
        { exists: draw.happens(0.5) },
        { value: form.bytes(draw.value()) },
      ]),
    })
  const condition = () => (draw.happens(0.25) ? rangeCondition() : keyCondition())
  return draw.fields({
    if: draw.maybe(() => draw.list(limits.operations, condition)),
    // biome-ignore lint/suspicious/noThenProperty: the API's name for it.
    then: form.branch(),
    else: draw.maybe(() => form.branch()),
  })
}

export const transaction: Protocol = (draw, context) => {
  const form = new Operations(draw)
  const fields = transactionFields(draw, form)
  return httpRequest(draw, {
    ...form.post('/v1/transactions', fields, writing(draw, context)),
    query: staleness(draw),
  })
}

export function deletePrefixAmongOthers(draw: Draw, prefix: string): Request {
  const form = new Operations(draw)
  const operations = [
    { op: 'deletePrefix', store: 'default', prefix },
    ...(draw.maybe(() => form.list()) ?? []),
  ]
  // biome-ignore lint/suspicious/noThenProperty: the API's name for it.
  return httpRequest(draw, form.post('/v1/transactions', { then: operations }, {}))
}

export const mattermost: Protocol = (draw) => {
  const method = draw.pick(['GET', 'POST', 'POST', 'PUT', 'DELETE', 'PATCH'])
  const json = draw.pick([JSON.stringify(draw.text('text', 8190)), nested(draw, 4095), draw.numeral(1)])
  return httpRequest(draw, {
    method,
    route: `/plugins/com.mattermost.apps/api/v1/kv/${draw.pick(['{key}', '{prefix}/{key}'])}`,
    params: { prefix: draw.text('p', 2), key: draw.text('key', limits.key) },
    body: method.startsWith('P') ? draw.either<Buffer>(Buffer.from(json), () => draw.value()) : undefined,
  })
}
