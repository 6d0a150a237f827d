// Tests a node in a StatefulSet: when it adds and removes members, and when it may stop.

import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import https from 'node:https'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { readResource, resourceFromResponse } from '../../../src/cli/kubernetes/api-server.ts'
import { AccessDeniedError, type AdminClient, Pod } from '../../../src/cli/kubernetes/pod.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import type { NewMember } from '../../../src/protocol/rest.ts'
import { run } from '../../delivery/kubernetes/commands.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'

/** A fake cluster with its StatefulSets, as one pod sees them. Its clock advances only in `advance`. */
class Fixture implements AdminClient {
  members: string[]
  replicas: Record<string, number> | Error = { kv: 3 }
  leader = 'kv-0'
  /** The nodes that are not ready and do not answer their peers. */
  down: string[] = []
  learners: string[] = []
  deletedPods: string[] = []
  isInCluster = true
  isNamespaceDeleted = false
  readonly changes: (NewMember | string)[] = []
  readonly warnings: string[] = []
  isDraining = false
  hasStopped = false
  readonly #pod: Pod
  #now = 0
  #sleepers: { readonly until: number; readonly wake: () => void }[] = []

  constructor(id: string, { members = ['kv-0', 'kv-1', 'kv-2'], hasDerivedKey = false } = {}) {
    this.members = members
    const describeMember = (member: string) =>
      ({
        id: member,
        http: member,
        self: member === id,
        voter: !member.includes('read') && !this.learners.includes(member),
        readOnly: member.includes('read'),
        role: this.down.includes(member) ? 'unknown' : member === this.leader ? 'leader' : 'follower',
      }) as const
    this.#pod = new Pod({
      statefulSet: 'kv',
      ownNode: { id, http: 'http', p2p: 'p2p', peer: 'key', hasDerivedKey },
      node: {
        cluster: () => {
          if (!this.isInCluster) throw new TrivetError('not-ready', 'it is empty')
          return { members: this.members.map(describeMember) }
        },
        notReadyReasons: () => (this.members.includes(id) && !this.down.includes(id) ? [] : ['no leader']),
      },
      desiredPodCountOf: async (name) => {
        if (this.replicas instanceof Error) throw this.replicas
        return this.replicas[name]
      },
      hasPod: async (name) => !this.deletedPods.includes(name),
      isNamespaceDeleted: async () => this.isNamespaceDeleted,
      isNodeReady: async (http) => !this.down.includes(http),
      getAdminClient: async () => this,
      drain: () => {
        this.isDraining = true
      },
      clock: {
        monotonic: () => this.#now,
        sleep: (ms) => new Promise((wake) => this.#sleepers.push({ until: this.#now + ms, wake })),
      },
      logger: { info: () => {}, warn: (message: unknown) => void this.warnings.push(String(message)) },
    })
    void this.#pod.reconcile()
  }

  async cluster() {
    return { members: this.members.map((id) => ({ id })) }
  }

  async addMember(member: NewMember) {
    this.changes.push(member)
    this.members.push(member.id)
  }

  async removeMember(id: string) {
    this.changes.push(`remove ${id}`)
    this.members = this.members.filter((member) => member !== id)
  }

  async advance(seconds: number): Promise<void> {
    for (let left = seconds; left > 0; left--) {
      this.#now += 1000
      const due = this.#sleepers.filter(({ until }) => until <= this.#now)
      this.#sleepers = this.#sleepers.filter((sleeper) => !due.includes(sleeper))
      for (const { wake } of due) wake()
      await new Promise(setImmediate)
    }
  }

  /**
   * Asks the pod to stop, as SIGTERM does. Resolves with whether the node has stopped after this many
   * seconds.
   */
  async stopsWithin(seconds: number): Promise<boolean> {
    void this.#pod.untilSafeToStop().then(() => {
      this.hasStopped = true
    })
    await this.advance(seconds)
    return this.hasStopped
  }
}

const five = () => ({ members: ['kv-0', 'kv-1', 'kv-2', 'kv-3', 'kv-4'] })

describe('a new pod', () => {
  it("adds itself to the cluster as a member, or as a read replica if it belongs to the read replicas' StatefulSet", async () => {
    const address = { http: 'http', p2p: 'p2p', peer: 'key' }
    const voter = new Fixture('kv-3')
    const reader = new Fixture('kv-read-0')
    await Promise.all([voter.advance(10), reader.advance(10)])
    expect(voter.changes).toEqual([{ id: 'kv-3', ...address }])
    expect(reader.changes).toEqual([{ id: 'kv-read-0', ...address, readOnly: true }])
  })

  it('that still has its original peer key does not add itself to the cluster until it has learned the current members (rule 10)', async () => {
    const fixture = new Fixture('kv-3', { hasDerivedKey: true })
    fixture.isInCluster = false
    await fixture.advance(10)
    expect(fixture.changes).toEqual([])
    fixture.isInCluster = true
    await fixture.advance(10)
    expect(fixture.members).toContain('kv-3')
  })

  it("a member's pod that has lost its volume changes no membership, and waits for the operator (rule 10)", async () => {
    const fixture = new Fixture('kv-1')
    Object.assign(fixture, { isInCluster: false, down: ['kv-1'] })
    await fixture.advance(10)
    expect(fixture.changes).toEqual([])
  })

  it('a pod does not rejoin after an operator has removed it', async () => {
    const fixture = new Fixture('kv-2')
    await fixture.advance(10)
    await fixture.removeMember('kv-2')
    await fixture.advance(10)
    expect(fixture.changes).toEqual(['remove kv-2'])
  })
})

describe("the leader's pod", () => {
  it('after a scale-down, removes the surplus members from the cluster: unreachable members first, and itself last', async () => {
    const fixture = new Fixture('kv-3', {
      members: [...five().members, 'kv-5', 'kv-read-0', 'kv-read-1', 'other-7'],
    })
    Object.assign(fixture, { leader: 'kv-3', down: ['kv-5'], replicas: { kv: 3, 'kv-read': 1 } })
    await fixture.advance(3)
    expect(fixture.changes).toEqual([])
    await fixture.advance(30)
    expect(fixture.changes).toEqual(['remove kv-5', 'remove kv-4', 'remove kv-read-1', 'remove kv-3'])
  })

  it("after the read replicas' StatefulSet is deleted, the leader removes only replicas that are unreachable and have no pod", async () => {
    const fixture = new Fixture('kv-0', {
      members: ['kv-0', 'kv-read-0', 'kv-read-1', 'kv-read-2', 'kv-read-3'],
    })
    Object.assign(fixture, { down: ['kv-read-1', 'kv-read-3'], deletedPods: ['kv-read-2', 'kv-read-3'] })
    await fixture.advance(30)
    expect(fixture.changes).toEqual(['remove kv-read-3'])
  })

  it.each([
    ['the StatefulSet is scaled to 0 or deleted', { replicas: {} }],
    ['the API server fails', { replicas: new Error('no route') }],
    ['it does not lead', { leader: 'kv-1' }],
  ])(
    'a pod removes no members after a scale-down unless it leads and can read a replica count above zero: %s',
    async (_, change) => {
      const fixture = Object.assign(new Fixture('kv-0', five()), change)
      await fixture.advance(30)
      expect(fixture.changes).toEqual([])
    },
  )
})

describe('a pod that must stop', () => {
  it('a pod delays its stop while the cluster would lose its quorum, and names the missing member', async () => {
    const fixture = Object.assign(new Fixture('kv-2'), { down: ['kv-0'] })
    expect(await fixture.stopsWithin(100)).toBe(false)
    expect(fixture.warnings).toEqual([
      'not stopping yet: the cluster would lose its quorum while kv-0 is not ready',
    ])
    expect(fixture.isDraining).toBe(false)
    fixture.down = []
    await fixture.advance(1)
    expect(fixture.hasStopped).toBe(true)
  })

  it('a pod delays its stop until a replacement member has become a voter', async () => {
    const fixture = Object.assign(new Fixture('kv-2'), { learners: ['kv-1'] })
    expect(await fixture.stopsWithin(100)).toBe(false)
    fixture.learners = []
    await fixture.advance(1)
    expect(fixture.hasStopped).toBe(true)
  })

  it('a pod delays its stop for the quorum even while the API server is unreachable', async () => {
    const fixture = Object.assign(new Fixture('kv-2'), { down: ['kv-0'], replicas: new Error('no route') })
    expect(await fixture.stopsWithin(100)).toBe(false)
  })

  it('a pod that delays its stop to protect the quorum gives up only if the API server denies it access for a long time', async () => {
    const fixture = Object.assign(new Fixture('kv-2'), { down: ['kv-0'], replicas: new AccessDeniedError() })
    expect(await fixture.stopsWithin(8)).toBe(false)
    Object.assign(fixture, { replicas: { kv: 3 } })
    await fixture.advance(1)
    fixture.replicas = new AccessDeniedError()
    await fixture.advance(8)
    expect(fixture.hasStopped).toBe(false)
    await fixture.advance(3)
    expect(fixture.hasStopped).toBe(true)
  })

  it('a pod that sees no quorum delays its stop long enough for an election, and then stops anyway', async () => {
    const fixture = Object.assign(new Fixture('kv-2'), { down: ['kv-0', 'kv-2'] })
    expect(await fixture.stopsWithin(10)).toBe(false)
    await fixture.advance(10)
    expect(fixture.hasStopped).toBe(true)
  })

  it.each([
    ['kv-4', true],
    ['kv-2', false],
  ])(
    'during a scale-down, a pod delays its stop until the surplus members have left the cluster: %s',
    async (id, isDraining) => {
      const fixture = new Fixture(id, five())
      expect(await fixture.stopsWithin(100)).toBe(false)
      expect(fixture.isDraining).toBe(isDraining)
      fixture.members = ['kv-0', 'kv-1', 'kv-2']
      await fixture.advance(1)
      expect(fixture.hasStopped).toBe(true)
    },
  )

  it.each([
    ['all others are ready', { down: [] }],
    ['one of five is missing', { ...five(), replicas: { kv: 5 } }],
    ['two voters can never spare one', { members: ['kv-0', 'kv-1', 'kv-read-0', 'kv-read-1'] }],
    ['the StatefulSet is scaled to 0 or deleted', { replicas: {} }],
    ['its namespace is being deleted', { isNamespaceDeleted: true }],
    ['it takes no part', { isInCluster: false }],
  ])('a pod stops at once if waiting would not protect the quorum: %s', async (_, change) => {
    const fixture = Object.assign(new Fixture('kv-1'), { down: ['kv-0'] }, change)
    expect(await fixture.stopsWithin(1)).toBe(true)
  })
})

describe('a pod that reads a resource from the Kubernetes API server', () => {
  const tokenFor = (seconds: number) =>
    `a.${Buffer.from(JSON.stringify({ exp: Date.now() / 1000 + seconds })).toString('base64url')}.c`
  const read = (status: number, body: unknown, token = tokenFor(3600)) =>
    resourceFromResponse({ path: 'kv', status, body, token })

  it("gets the resource's spec, or undefined if the resource is missing or being deleted", () => {
    const spec = { replicas: 5 }
    expect(read(200, { metadata: {}, spec })).toEqual(spec)
    expect(read(200, { metadata: { deletionTimestamp: 'now' }, spec })).toBeUndefined()
    expect(read(404, { reason: 'NotFound' })).toBeUndefined()
  })

  it('never mistakes a failure of the API server for a deleted resource', () => {
    for (const status of [401, 403]) expect(() => read(status, {})).toThrow(AccessDeniedError)
    for (const status of [200, 404, 500]) expect(() => read(status, null)).toThrow(`answered ${status}`)
  })

  it('reports a 401 as an expired service account token, not as denied access, if that token has expired or is about to', () => {
    for (const seconds of [-5, 30])
      expect(() => read(401, {}, tokenFor(seconds))).toThrow(
        new Error('The token of the service account has expired.'),
      )
    expect(() => read(401, {}, 'without-claims')).toThrow(AccessDeniedError)
  })
})

it('trusts an API server through an intermediate CA in ca.crt, and rejects another CA', async () => {
  const serviceAccountDirectory = await temporaryDirectory()
  // The LibreSSL of macOS lacks `req -CA`, and by default spells out the curve and signs with SHA-1.
  const script = `
    issue() {
      echo $2 > extensions
      openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -pkeyopt ec_param_enc:named_curve -nodes -subj /CN=$1 -keyout $1.key -out request
      openssl x509 -req -in request -sha256 -set_serial 1 -extfile extensions -out $1.crt $3
    }
    issue root basicConstraints=CA:TRUE '-signkey root.key'
    issue ca basicConstraints=CA:TRUE '-CA root.crt -CAkey root.key'
    issue other basicConstraints=CA:TRUE '-CA root.crt -CAkey root.key'
    issue server subjectAltName=IP:127.0.0.1 '-CA ca.crt -CAkey ca.key'
    printf shop | tee namespace > token`
  await run(['sh', '-ec', script], { cwd: serviceAccountDirectory })
  const cert = await readFile(join(serviceAccountDirectory, 'server.crt'))
  const key = await readFile(join(serviceAccountDirectory, 'server.key'))
  await using server = https.createServer({ cert, key }, (_, response) => {
    response.end(JSON.stringify({ metadata: {}, spec: { replicas: 3 } }))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const access = { apiServer: `https://127.0.0.1:${Object(server.address()).port}`, serviceAccountDirectory }

  expect(await readResource(() => '/', access)).toEqual({ replicas: 3 })
  await run(['cp', 'other.crt', 'ca.crt'], { cwd: serviceAccountDirectory })
  await expect(readResource(() => '/', access)).rejects.toThrow('certificate')
})
