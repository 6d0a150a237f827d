// Tests which node's view `trivet status` shows, and its notes about the other nodes.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import {
  bestViewOf,
  type EndpointView,
  findingsToShow,
  looksHealthy,
  queryEndpoints,
  quorumCheckError,
  statusNotes,
  statusText,
} from '../../../src/cli/commands/status.ts'
import type { ClusterDescription, MemberDescription } from '../../../src/protocol/cluster.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { FakeApi } from '../../support/fake-cluster.ts'
import type { Fault } from '../../support/fault-proxy.ts'
import { freePorts } from '../../support/ports.ts'

function member(id: string, self: string, more: Partial<MemberDescription> = {}): MemberDescription {
  const http = `http://127.0.0.1:700${id.slice(1)}`
  const stats = { term: 5, commitIndex: 90, lastApplied: 90, lag: 0 }
  return {
    ...{ id, role: 'follower', voter: true, http, p2p: '/ip4/127.0.0.1/tcp/7101', peer: id, ...stats },
    ...{ healthy: true, alarms: [], self: id === self, ...more },
  }
}

function view(id: string, more: Partial<ClusterDescription> = {}): EndpointView {
  const members = ['n1', 'n2', 'n3'].map((one) => member(one, id))
  const cluster = { cluster: 'dev', id: 'c', leader: 'n1', term: 5, revision: 7, members, ...more }
  return { endpoint: `http://127.0.0.1:700${id.slice(1)}`, cluster }
}

/** Returns a copy of the object without these fields, as if the node did not know them. */
function without<T extends object>(from: T, ...names: readonly string[]): T {
  return Object.fromEntries(Object.entries(from).filter(([name]) => !names.includes(name))) as T
}

function clusterIn(seen: EndpointView): ClusterDescription {
  if ('error' in seen) throw seen.error
  return seen.cluster
}

it('trivet status shows the response of the node that knows the newest leader, in any order of endpoints', () => {
  const known = view('n1', { term: 9 })
  const cutOff = { ...known, cluster: without(clusterIn(known), 'leader') }
  const old = view('n2', { leader: 'n2', term: 4 })
  const newest = view('n3', { leader: 'n3' })
  for (const views of [
    [cutOff, old, newest],
    [newest, old, cutOff],
  ]) {
    expect(bestViewOf(views)).toBe(clusterIn(newest))
  }
  expect(statusText(clusterIn(newest)).split('\n')[0]).toBe('dev: n3 leads, term 5, revision 7')
  expect(statusNotes(clusterIn(newest), [cutOff, old, newest])).toEqual([
    'n1 at http://127.0.0.1:7001 disagrees: no leader is known, term 9.',
    'n2 at http://127.0.0.1:7002 disagrees: n2 leads, term 4.',
  ])
  expect(statusNotes(clusterIn(view('n1')), [view('n1'), view('n2')])).toEqual([])
})

it('trivet status does not show a member as ok while the cluster has not yet admitted that member with its current log', () => {
  const members = [member('n1', 'n1', { admitted: false }), member('n2', 'n1', { admitted: true })]
  const rows = statusText(clusterIn(view('n1', { members }))).split('\n')
  expect(rows.filter((row) => / ok /.test(row))).toEqual([expect.stringMatching(/^n2/)])
  const findings = [{ problem: 'quorum-lost', members: [], summary: 'The cause.', steps: [] }]
  const failure = quorumCheckError(new TrivetError('not-ready', ''), { timeout: '5s', findings })
  expect(failure.message).toContain('The cause.')
})

it("trivet status shows the problems that a partitioned node reports about itself, but not that node's claim that the quorum is lost", () => {
  const finding = (problem: string, id: string) => ({
    problem,
    members: [id],
    summary: problem + id,
    steps: [],
  })
  const best = clusterIn(
    view('n1', { findings: [finding('member-down', 'n2'), finding('member-down', 'n3')] }),
  )
  expect(findingsToShow(best, [finding('no-quorum', 'n1'), finding('left-behind', 'n3')])).toEqual([
    finding('member-down', 'n2'),
    finding('left-behind', 'n3'),
  ])
})

it('lists the version of each member if the versions differ', () => {
  const members = [
    member('n1', 'n1', { version: '0.2.0' }),
    member('n2', 'n1', { version: '0.1.0' }),
    member('n3', 'n1'),
  ]
  expect(statusNotes(clusterIn(view('n1', { members })), [])).toEqual([
    'Versions differ: n1 0.2.0, n2 0.1.0.',
  ])
})

it('trivet status names each queried node that does not answer, returns an error, or belongs to another cluster', () => {
  const failed = (code: 'deadline-exceeded' | 'not-ready', detail: string) => new TrivetError(code, detail)
  const best = clusterIn(view('n1'))
  expect(
    statusNotes(best, [
      { endpoint: 'http://127.0.0.1:7002/', error: failed('deadline-exceeded', 'it could not be asked') },
      { endpoint: 'http://127.0.0.1:7003', error: failed('not-ready', 'n3 does not take part yet') },
      {
        endpoint: 'http://127.0.0.1:1',
        error: failed(
          'deadline-exceeded',
          'http://127.0.0.1:1 is unreachable: connect ECONNREFUSED 127.0.0.1:1',
        ),
      },
      view('n2', { id: 'other', cluster: 'prod' }),
    ]),
  ).toEqual([
    'n2 at http://127.0.0.1:7002/ does not answer: it could not be asked',
    'n3 at http://127.0.0.1:7003 refuses: n3 does not take part yet',
    'http://127.0.0.1:1 does not answer: connect ECONNREFUSED',
    'n2 at http://127.0.0.1:7002 belongs to another cluster: prod, id other.',
  ])
})

it('trivet status calls an unresponsive node slow only if its peers are still connected to it', () => {
  const error = new TrivetError('deadline-exceeded', 'it did not respond within 1319 ms')
  const late = [{ endpoint: 'http://127.0.0.1:7002', error }]
  const whole = clusterIn(view('n1'))
  const broken = clusterIn(
    view('n1', { members: [member('n1', 'n1'), member('n2', 'n1', { healthy: false })] }),
  )
  expect(statusNotes(whole, late).join()).toContain('is slow')
  expect(statusNotes(broken, late).join()).not.toContain('is slow')
  expect([whole, broken].map(looksHealthy)).toEqual([true, false])
})

it('notes that the stats of a member that is down are from its last report', () => {
  const gone = { healthy: false, lag: 3 }
  const silent = without(member('n3', 'n1', { healthy: false, role: 'unknown' }), 'lastApplied', 'lag')
  const members = [member('n1', 'n1'), member('n2', 'n1', gone), silent]
  const best = clusterIn(view('n1', { members }))
  expect(statusText(best)).toMatch(/^n2 .* 3 +- +down /m)
  expect(statusText(best)).toMatch(/^n3 .* - +- +down /m)
  expect(statusNotes(best, [])).toEqual(['The stats of n2, including LAG, are from its last report.'])
})

it("trivet status queries every endpoint, and fails only if none reports the cluster's status", async () => {
  const server = await FakeApi.start()
  onTestFinished(() => server.close())
  const dead = `http://127.0.0.1:${await freePorts(1)}`
  const connection = { endpoints: [dead, server.url], token: 'secret', timeout: '5s' }
  const views = await queryEndpoints(connection)
  expect(views.map((seen) => [seen.endpoint, 'cluster' in seen])).toEqual([
    [dead, false],
    [server.url, true],
  ])
  await expect(queryEndpoints({ ...connection, endpoints: [dead], timeout: '50ms' })).rejects.toMatchObject({
    code: 'deadline-exceeded',
  })
  await expect(queryEndpoints({ ...connection, token: 'wrong' })).rejects.toMatchObject({
    code: 'unauthenticated',
  })
})

it('trivet status reports no old errors of nodes that start while it waits', async () => {
  const server = await FakeApi.start()
  onTestFinished(() => server.close())
  const proxies = [await server.proxy(), await server.proxy()]
  // Longer than the first round of queries.
  const until = delay(1500)
  for (const { faults } of proxies) faults.push(...Array<Fault>(20).fill({ type: 'stalled', until }))
  const views = await queryEndpoints({
    endpoints: proxies.map(({ url }) => url),
    token: 'secret',
    timeout: '30s',
  })
  expect(views.map((seen) => 'cluster' in seen)).toEqual([true, true])
})

it('trivet status keeps the late response of a node that is always slow', async () => {
  const server = await FakeApi.start()
  onTestFinished(() => server.close())
  const proxy = await server.proxy()
  // Longer than the first and the last round of queries.
  proxy.faults.push(...Array<Fault>(20).fill({ type: 'slow', milliseconds: 1200 }))
  const views = await queryEndpoints({ endpoints: [proxy.url], token: 'secret', timeout: '30s' })
  expect(views.map((seen) => 'cluster' in seen)).toEqual([true])
})
