// `trivet status`: asks every endpoint for its view of the cluster. It shows one node's view as a table, and
// prefers a node that knows a leader. Below the table it lists the nodes that disagree, and the problems that
// the nodes have found.

import type { LastMinute } from '../../protocol/application-findings.ts'
import type { ClusterDescription, MemberDescription } from '../../protocol/cluster.ts'
import type { ProblemCode, ReceivedFinding } from '../../protocol/diagnosis.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { withoutSecrets } from '../../protocol/secret.ts'
import { connectRemote } from '../../sdk/client.ts'
import { toMilliseconds } from '../../sdk/support/duration.ts'
import { formatTable } from '../client/command.ts'
import type { ClusterAccess } from '../client/connection.ts'
import { probeReadiness } from '../readiness-probe.ts'

/** The response of one endpoint. */
export type EndpointView =
  | { readonly endpoint: string; readonly cluster: ClusterDescription }
  | { readonly endpoint: string; readonly error: TrivetError }

type ReachedEndpoint = Extract<EndpointView, { cluster: ClusterDescription }>

/** How long to wait for a slow node if another node has answered, in milliseconds. */
const slowNodeWaitMs = 1000

/**
 * Asks every endpoint for its view of the cluster, and gives each `slowNodeWaitMs` to respond. If no endpoint
 * responds in that time, it asks again and waits for the first response, up to the connection's timeout.
 * Rejects if no endpoint responds at all.
 */
export async function queryEndpoints(connection: ClusterAccess): Promise<readonly EndpointView[]> {
  const connectionTimeoutMs = toMilliseconds(connection.timeout, 'timeout')
  const queryAll = (timeout: number): readonly Promise<EndpointView>[] =>
    connection.endpoints.map((endpoint) =>
      queryEndpoint({ ...connection, endpoints: [endpoint] }, endpoint, timeout),
    )
  const views = await Promise.all(queryAll(Math.min(slowNodeWaitMs, connectionTimeoutMs)))
  const nonRetryableFailure = views.find((view) => 'error' in view && !view.error.retryable)
  if (
    nonRetryableFailure === undefined &&
    !views.some(hasResponded) &&
    connectionTimeoutMs > slowNodeWaitMs
  ) {
    const firstLateResponse = await firstResponse(queryAll(connectionTimeoutMs - slowNodeWaitMs))
    if (firstLateResponse !== undefined) {
      // The other nodes may have started meanwhile too, so their first errors are out of date.
      const laterViews = await Promise.all(queryAll(slowNodeWaitMs))
      return laterViews.map((view) =>
        view.endpoint === firstLateResponse.endpoint && !hasResponded(view) ? firstLateResponse : view,
      )
    }
  }
  if (views.some(hasResponded)) return views
  // Prefer an error that a node has sent, because it says more than the failure to reach another node.
  const errors = views.flatMap((view) => ('error' in view ? [view.error] : []))
  throw errors.find(({ code }) => code !== 'deadline-exceeded') ?? errors[0]
}

/**
 * Checks that the cluster has a quorum, by making a linearizable read. Asking a node for its leader would not
 * be enough, because a node still names the leader for a while after the quorum is lost. Returns the read's
 * error, or undefined on success.
 */
export async function checkQuorum(connection: ClusterAccess): Promise<TrivetError | undefined> {
  await using client = connectRemote(connection, { usesIdempotencyKeysInsteadOfSession: true })
  try {
    await client.me()
    return undefined
  } catch (cause) {
    if (!(cause instanceof TrivetError)) throw cause
    return cause
  }
}

/** A node waits 2 s for the counts of a hanging member. */
const requestCountsWaitMs = 3000

/**
 * Asks the nodes that follow the leader for the errors and slow requests of the last minute.
 */
export async function fetchRequestCounts(
  connection: ClusterAccess,
  views: readonly EndpointView[],
): Promise<LastMinute> {
  const { id, leader } = bestViewOf(views)
  if (leader === undefined) return undefined
  const endpoints = views
    .filter((view) => hasResponded(view) && view.cluster.id === id && view.cluster.leader === leader)
    .map(({ endpoint }) => endpoint)
  const timeout = Math.min(requestCountsWaitMs, toMilliseconds(connection.timeout, 'timeout'))
  await using client = connectRemote(
    { ...connection, endpoints, timeout },
    { usesIdempotencyKeysInsteadOfSession: true },
  )
  try {
    return (await client.usage({ limit: 1 })).lastMinute
  } catch (error) {
    if (!(error instanceof TrivetError)) throw error
    return error.retryable ? 'unanswered' : undefined
  }
}

/** Builds the error of a failed `--check`, which names the most severe finding. */
export function quorumCheckError(
  cause: TrivetError,
  {
    timeout,
    findings,
  }: { readonly timeout: ClusterAccess['timeout']; readonly findings: readonly ReceivedFinding[] },
): Error {
  if (!cause.retryable) return cause
  const reasonText =
    findings[0]?.summary ?? 'No node names a cause: run the command again, or ask /readyz of each node.'
  return new Error(`No quorum confirmed a read within ${timeout} (${cause.code}). ${reasonText}`, { cause })
}

/**
 * Asks these endpoints' `/readyz` why they are not ready. This is for nodes that cannot report the cluster's
 * status, such as a node without data.
 */
export async function fetchNotReadyFindings(
  endpoints: readonly string[],
): Promise<readonly ReceivedFinding[]> {
  const readinessReports = await Promise.all(
    endpoints.map((url) => probeReadiness(url, { timeoutMs: slowNodeWaitMs, verifiesCertificate: true })),
  )
  return readinessReports.flatMap((readiness) => readiness?.findings ?? [])
}

/**
 * The problems that only the affected node can report. Each keeps the node from talking to the other nodes,
 * so the other nodes can report only that it is down.
 */
const selfReportedProblems: ReadonlySet<string> = new Set<ProblemCode>([
  'second-cluster',
  'left-behind',
  'unknown-members',
  'not-a-member',
  'removed',
  'wrong-version',
  'bootstrapping',
  'bootstrap-failed',
])

/**
 * Returns the problems to show. These are the problems in `bestView`, the status that the table shows, and
 * the problems that other nodes report about themselves.
 *
 * What other nodes say about the quorum is omitted. A partitioned node may believe that the quorum is lost,
 * and suggest a recovery, while the rest of the cluster still serves.
 */
export function findingsToShow(
  bestView: ClusterDescription,
  otherFindings: readonly ReceivedFinding[],
): readonly ReceivedFinding[] {
  const selfReportedFindings = otherFindings.filter(({ problem }) => selfReportedProblems.has(problem))
  const membersWithOwnFinding = new Set(selfReportedFindings.flatMap(({ members }) => members))
  const bestViewFindings = (bestView.findings ?? []).filter(
    ({ problem, members }) =>
      problem !== 'member-down' || !members.every((id) => membersWithOwnFinding.has(id)),
  )
  const secondClusterFindings = selfReportedFindings.filter(({ problem }) => problem === 'second-cluster')
  // Each node compares only its own file with the tokens.
  const tokenFindings = otherFindings.filter(({ problem }) => problem === 'tokens-differ')
  const allFindings = [
    ...secondClusterFindings,
    ...bestViewFindings,
    ...selfReportedFindings,
    ...tokenFindings,
  ]
  return allFindings.filter(
    (finding, index) => allFindings.findIndex(({ summary }) => summary === finding.summary) === index,
  )
}

async function queryEndpoint(
  connection: ClusterAccess,
  endpoint: string,
  timeout: number,
): Promise<EndpointView> {
  await using client = connectRemote(
    { ...connection, timeout },
    { usesIdempotencyKeysInsteadOfSession: true },
  )
  try {
    return { endpoint, cluster: await client.cluster() }
  } catch (error) {
    if (error instanceof TrivetError) return { endpoint, error }
    throw error
  }
}

/** Resolves with the first successful response, or with undefined if no endpoint answers. */
async function firstResponse(
  requests: readonly Promise<EndpointView>[],
): Promise<ReachedEndpoint | undefined> {
  const successfulResponses = requests.map(async (view) => {
    const response = await view
    if (!hasResponded(response)) throw response.error
    return response
  })
  return Promise.any(successfulResponses).catch(() => undefined)
}

function hasResponded(view: EndpointView): view is ReachedEndpoint {
  return 'cluster' in view
}

/**
 * Picks the most useful view of the cluster: a view with a leader, or else the view that reaches the most
 * members. The newest term breaks a tie.
 */
export function bestViewOf(views: readonly EndpointView[]): ClusterDescription {
  const [bestView] = views
    .filter(hasResponded)
    .map(({ cluster }) => cluster)
    .sort(
      (one, other) =>
        usefulnessOfView(other) - usefulnessOfView(one) ||
        other.term - one.term ||
        other.revision - one.revision,
    )
  if (bestView === undefined) throw new Error('A status needs at least one response')
  return bestView
}

function usefulnessOfView({ leader, members }: ClusterDescription): number {
  return leader === undefined
    ? members.filter(({ role }) => role !== 'unknown').length
    : Number.MAX_SAFE_INTEGER
}

const memberColumns: readonly (readonly [
  title: string,
  cell: (member: MemberDescription) => string | number | undefined,
])[] = [
  ['ID', (member) => (member.self ? `${member.id}*` : member.id)],
  ['ROLE', (member) => (member.readOnly ? 'read replica' : member.role)],
  ['TERM', (member) => member.term],
  ['COMMIT', (member) => member.commitIndex],
  ['APPLIED', (member) => member.lastApplied],
  ['LAG', (member) => member.lag],
  ['DIGEST', digestText],
  ['HEALTH', healthText],
  ['HTTP', (member) => member.http],
  ['P2P', (member) => member.p2p],
]

/** Formats the human-readable status: one summary line and a table of the members. */
export function statusText(cluster: ClusterDescription): string {
  const rows = cluster.members.map((member) => memberColumns.map(([, cell]) => cell(member)))
  const memberTable = formatTable(
    memberColumns.map(([title]) => title),
    rows,
  )
  return `${cluster.cluster}: ${leaderText(cluster)}, revision ${cluster.revision}\n\n${memberTable}\n* the node that gave this view`
}

/**
 * Whether the cluster has a leader and all members are healthy. It reads the members' states instead of the
 * problems that nodes report, because nodes of older releases report no problems.
 */
export function looksHealthy({ leader, members }: ClusterDescription): boolean {
  return leader !== undefined && members.every((member) => healthText(member) === 'ok')
}

/**
 * Returns one sentence for each fact that the table cannot show: mixed versions, members with outdated stats,
 * nodes that see the cluster differently, and nodes that do not answer.
 */
export function statusNotes(bestView: ClusterDescription, views: readonly EndpointView[]): readonly string[] {
  const membersWithStaleStats = bestView.members.filter(hasStaleStats)
  const membersWithVersion = bestView.members.filter(({ version }) => version !== undefined)
  const hasMixedVersions = new Set(membersWithVersion.map(({ version }) => version)).size > 1
  return [
    ...(hasMixedVersions
      ? [`Versions differ: ${membersWithVersion.map(({ id, version }) => `${id} ${version}`).join(', ')}.`]
      : []),
    ...membersWithStaleStats.map(({ id }) => `The stats of ${id}, including LAG, are from its last report.`),
    ...views.flatMap((view) => {
      const id = memberIdOf(view, bestView)
      const nodeLabel = `${id === undefined ? '' : `${id} at `}${withoutSecrets(view.endpoint)}`
      if ('error' in view) {
        const { code, detail } = view.error
        if (code !== 'deadline-exceeded') return [`${nodeLabel} refuses: ${detail}`]
        const isConnected = bestView.members.some(
          (member) => member.id === id && healthText(member) !== 'down',
        )
        const isSlow = isConnected && detail.includes('did not respond within')
        return [
          `${nodeLabel} ${isSlow ? 'is slow to answer' : 'does not answer'}: ${withoutAddress(detail, view.endpoint)}`,
        ]
      }
      const { cluster } = view
      if (cluster.id !== bestView.id)
        return [`${nodeLabel} belongs to another cluster: ${cluster.cluster}, id ${cluster.id}.`]
      if (cluster.leader === bestView.leader && cluster.term === bestView.term) return []
      return [`${nodeLabel} disagrees: ${leaderText(cluster)}.`]
    }),
  ]
}

/** Removes the endpoint's address from an SDK error, because the note already names the endpoint. */
function withoutAddress(detail: string, endpoint: string): string {
  const address = endpoint.replace(/\/$/, '')
  return detail
    .replace(`${address} is unreachable: `, '')
    .replace(address, 'it')
    .replace(` ${URL.parse(endpoint)?.host}`, '')
}

function leaderText({ leader, term }: ClusterDescription): string {
  return `${leader === undefined ? 'no leader is known' : `${leader} leads`}, term ${term}`
}

/** Returns the id of the member at an endpoint, from the member's own response or else by its address. */
function memberIdOf(view: EndpointView, bestView: ClusterDescription): string | undefined {
  const ownMember = 'cluster' in view ? view.cluster.members.find(({ self }) => self) : undefined
  return (ownMember ?? bestView.members.find(({ http }) => isSameUrl(http, view.endpoint)))?.id
}

function isSameUrl(one: string, other: string): boolean {
  return URL.parse(one)?.href === URL.parse(other)?.href
}

/** Formats a member's state digest with its log index. All members have the same digest at the same index. */
function digestText({ digest }: MemberDescription): string | undefined {
  return digest === undefined ? undefined : `${digest.digest.slice(0, 8)}@${digest.index}`
}

function healthText(member: MemberDescription): string {
  const { alarms, healthy, admitted } = member
  if (!healthy && alarms.length === 0) return 'down'
  return [...(admitted === false ? ['log not admitted'] : []), ...alarms].join(',') || 'ok'
}

/**
 * Whether a member has just disconnected, so that the table shows the stats of its last report. After a few
 * seconds these stats are no longer shown.
 */
function hasStaleStats({ healthy, alarms, lastApplied }: MemberDescription): boolean {
  return !healthy && alarms.length === 0 && lastApplied !== undefined
}
