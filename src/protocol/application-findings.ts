// Finds what keeps applications from being served while the members are healthy: full quotas, errors and slow
// requests. `trivet status` and the dashboard show these findings after those of the nodes.

import type { ClusterDescription, NearLimit } from './cluster.ts'
import type { ReceivedFinding } from './diagnosis.ts'
import { type RequestCounts, slowRequestMs } from './request-counts.ts'
import { shellWord } from './shell-word.ts'

/** Fewer failures or slow requests in a minute are no finding, because one election causes some. */
const minCount = 30
const minSlowRatio = 0.05

const waitTextByPhase: Readonly<Record<string, string>> = {
  barrier: 'for their node to catch up with the leader',
  queue: 'behind other writes',
  forward: 'for the leader to take them',
  fsync: 'for the disk',
  quorum: 'for the other members',
  apply: 'to be applied',
}

const loadStep = check('See whether one token causes most of the load.', 'trivet usage --only load')

/** `unanswered` if the request for the counts timed out. Undefined without a leader, or if the token may not see them. */
export type LastMinute = RequestCounts | 'unanswered' | undefined

const logStep = check(
  'Search the logs of the nodes for "a request was slow". Each line says where it waited.',
)

const unansweredFinding: ReceivedFinding = {
  problem: 'requests-slow',
  members: [],
  summary: 'A read of the load got no answer in time, so the requests of applications may be slow too.',
  steps: [{ ...loadStep, command: 'trivet usage --only load --timeout 1m' }, logStep],
}

export function applicationFindings(
  { nearLimits = [] }: Pick<ClusterDescription, 'nearLimits'>,
  lastMinute: LastMinute,
): readonly ReceivedFinding[] {
  if (lastMinute === 'unanswered') return [...nearLimits.map(limitFinding), unansweredFinding]
  const requestFindings =
    lastMinute === undefined ? [] : [failureFinding(lastMinute), slowFinding(lastMinute)]
  return [...nearLimits.map(limitFinding), ...requestFindings.filter((finding) => finding !== undefined)]
}

function limitFinding(nearLimit: NearLimit): ReceivedFinding {
  const { scope, name, resource, used, limit } = nearLimit
  const owner = scope === 'cluster' ? 'The cluster' : `The ${scope} ${name}`
  const percent = Math.floor((100 * used) / limit)
  return {
    problem: 'near-limit',
    members: [],
    summary: `${owner} has used ${percent}% of its ${resource}: ${numberText(used)} of ${numberText(limit)}. Requests that exceed the limit are refused.`,
    steps: limitSteps(nearLimit),
  }
}

function limitSteps({ scope, name, resource }: NearLimit): ReceivedFinding['steps'] {
  if (resource !== 'keys' && resource !== 'bytes')
    return [
      check(
        'This limit is fixed. Find the program that takes so much, and make it take less.',
        'trivet usage --only load',
      ),
    ]
  const flag = resource === 'keys' ? '--max-keys COUNT' : '--max-bytes SIZE'
  const raise = check(
    'Delete keys, or raise the quota.',
    `trivet ${shellWord(scope)} update ${shellWord(name)} ${flag}`,
  )
  return scope === 'store'
    ? [check('See which prefixes take the space.', `trivet usage --store ${shellWord(name)}`), raise]
    : [raise]
}

function failureFinding({ failures }: RequestCounts): ReceivedFinding | undefined {
  if (totalOf(failures) < minCount) return undefined
  const codes = failures.map(({ name, count }) => `${numberText(count)} with ${name}`).join(', ')
  return {
    problem: 'requests-fail',
    members: [],
    summary: `Operations failed in the last minute: ${codes}.`,
    steps: [
      failures[0]?.name === 'quota-exceeded'
        ? check('Compare the stores with their quotas.', 'trivet store list')
        : loadStep,
    ],
  }
}

function slowFinding({ timed, slow }: RequestCounts): ReceivedFinding | undefined {
  const slowCount = totalOf(slow)
  if (slowCount < Math.max(minCount, minSlowRatio * timed)) return undefined
  const waitText = waitTextByPhase[slow[0]?.name ?? '']
  const countText = `${numberText(slowCount)} of ${numberText(timed)} small requests took over ${slowRequestMs} ms in the last minute.`
  return {
    problem: 'requests-slow',
    members: [],
    summary: waitText === undefined ? countText : `${countText} Most often they waited ${waitText}.`,
    steps: [
      slow[0]?.name === 'fsync'
        ? check('Check the disks, and look for other programs that use them.')
        : loadStep,
      logStep,
    ],
  }
}

function check(text: string, command?: string): ReceivedFinding['steps'][number] {
  return { action: 'check', members: [], text, ...(command !== undefined && { command }) }
}

function totalOf(counts: RequestCounts['errors']): number {
  return counts.reduce((sum, { count }) => sum + count, 0)
}

function numberText(count: number): string {
  return count.toLocaleString('en-US')
}
