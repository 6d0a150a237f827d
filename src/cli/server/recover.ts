// `trivet recover`: shows what a stopped node still has when the cluster has lost its quorum. With `--force` it creates
// a new cluster from that.

import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { peerKeyPath, readPeerKey } from '../../node/libp2p/peer-key.ts'
import {
  type Findings,
  inspect,
  type RecoveryDirectory,
  type RecoveryResult,
  recover,
} from '../../node/storage/recovery.ts'
import { shellWord } from '../../protocol/shell-word.ts'
import { majority } from '../../raft/quorum.ts'
import type { Member } from '../../raft/types.ts'
import { realClock } from '../../runtime/clock.ts'
import { openLevel } from '../../store/apply/open.ts'
import { realDisk } from '../../store/disk/real-disk.ts'
import { checkLevelFiles } from '../../store/leveldb/level-files.ts'
import { namingHolder, nodePidPath } from './pid-file.ts'
import { describeSalvage } from './recover-losses.ts'

export type RecoverOptions = { readonly data: string; readonly force: boolean; readonly salvage: boolean }

/** What a member's address answers. `running`: the node answers, but does not serve. */
type MemberStatus = 'down' | 'running' | 'ready'

/**
 * How long to wait for a member's response, and how often to ask when the running members could elect a leader. The tries
 * are a second apart.
 */
const probeTimeoutMs = 2000
const tries = 3

/**
 * Reports what the node has, and recovers it with `force`. Returns the exit status: 1 when nothing was changed. Rejects
 * with a message.
 */
export async function recoverNode({ data, force, salvage }: RecoverOptions): Promise<number> {
  const place = await placeOf(data)
  const findings = await namingHolder(data, nodePidPath(data), () => inspect(place, { salvage }))
  const statuses = await probeMembers(findings)
  process.stdout.write(`${report(findings, statuses).join('\n')}\n`)
  refuseIfClusterAlive(findings, statuses)
  if (!force) {
    process.stdout.write(
      `\nNothing was changed. To do this: trivet recover --data ${shellWord(data)}${salvage ? ' --salvage' : ''} --force\n`,
    )
    return 1
  }
  const recovered = await namingHolder(data, nodePidPath(data), () => recover(place, findings))
  process.stdout.write(`\n${outcome(findings, recovered, data)}\n`)
  return 0
}

async function placeOf(data: string): Promise<RecoveryDirectory> {
  if (!existsSync(data)) throw new Error(`There is no directory ${data}.`)
  const key = await readPeerKey(peerKeyPath(data))
  if (key === undefined) {
    throw new Error(
      `There is no peer key in ${data}, so it is not a node's data directory, or its key was lost.`,
    )
  }
  return {
    disk: realDisk,
    directory: data,
    self: key.peer,
    openLevel,
    checkFiles: (directory, how) => checkLevelFiles(realDisk, directory, how),
    clock: realClock,
    drawClusterId: () => randomBytes(16).toString('hex'),
  }
}

// ── the others ───────────────────────────────────────────────────────────────────────────────────────────────────

/** Asks the other members. Asks again if they may be in the middle of an election. */
async function probeMembers(findings: Findings): Promise<ReadonlyMap<Member, MemberStatus>> {
  const others = findings.configuration.members.filter(({ peer }) => peer !== findings.self)
  for (let left = tries; ; left--) {
    const statuses = new Map(
      await Promise.all(others.map(async (member) => [member, await queryEndpoint(member)] as const)),
    )
    if (left === 1 || isReady(statuses) || !mayElect(findings, statuses)) return statuses
    await sleep(1000)
  }
}

async function queryEndpoint({ http }: Member): Promise<MemberStatus> {
  try {
    const response = await fetch(new URL('/readyz', http), { signal: AbortSignal.timeout(probeTimeoutMs) })
    await response.body?.cancel()
    return response.ok ? 'ready' : 'running'
  } catch {
    // The member does not run, or cannot be reached from here.
    return 'down'
  }
}

function isReady(statuses: ReadonlyMap<Member, MemberStatus>): boolean {
  return [...statuses.values()].includes('ready')
}

/** Whether the running members can elect a leader without this node. */
function mayElect({ configuration }: Findings, statuses: ReadonlyMap<Member, MemberStatus>): boolean {
  const running = [...statuses].filter(([{ voter }, status]) => voter && status !== 'down')
  return running.length >= majority(configuration.members.filter(({ voter }) => voter).length)
}

/** Refuses when the old cluster may still be alive, because then there would be two clusters with the same data. */
function refuseIfClusterAlive(findings: Findings, statuses: ReadonlyMap<Member, MemberStatus>): void {
  const having = (...wanted: MemberStatus[]) =>
    [...statuses].flatMap(([{ id, http }, status]) => (wanted.includes(status) ? [`${id} at ${http}`] : []))
  if (isReady(statuses)) {
    throw new Error(
      `${having('ready').join(', ')} serves, so its cluster has a quorum: start this node, or replace it with "trivet member replace". ` +
        'If what answers there belongs to another cluster, stop it first.',
    )
  }
  if (mayElect(findings, statuses)) {
    throw new Error(
      `${having('running').join(', ')} are running and form a quorum without this node: check their logs, or stop them first.`,
    )
  }
}

// ── output ───────────────────────────────────────────────────────────────────────────────────────────────────────

function report(findings: Findings, statuses: ReadonlyMap<Member, MemberStatus>): readonly string[] {
  const { self, cluster, clusterId, configuration, log, state } = findings
  const own = configuration.members.find(({ peer }) => peer === self)
  const meta = state.type === 'readable' ? state.meta : undefined
  const words = { down: 'down', running: 'running, but not ready', ready: 'serves' } as const
  return [
    `${own?.id} of cluster ${cluster}, id ${clusterId}:`,
    log.type === 'sound'
      ? `  log      whole, up to entry ${log.last.index} of term ${log.last.term}; the last term it knows is ${log.term}`
      : `  log      lost. ${log.why}`,
    meta === undefined
      ? `  state    lost; it will be rebuilt from the log. ${state.type === 'lost' ? state.why : ''}`
      : `  state    up to entry ${meta.lastApplied} of term ${meta.lastAppliedTerm}, revision ${meta.revision}`,
    ...configuration.members.map((member) => {
      const status = statuses.get(member)
      const kind = member.voter ? 'voter' : member.readOnly ? 'read replica' : 'learner'
      return `  member   ${member.id}, ${kind}, ${member.http}: ${status === undefined ? 'this node' : words[status]}`
    }),
    '',
    ...(findings.salvage === undefined ? [] : describeSalvage(findings.salvage)),
    ...loss(findings),
    `It would be the only voter of a new cluster with a new id, with the stores, keys, tokens and sessions that it has.`,
  ]
}

function loss({ log, state }: Findings): readonly string[] {
  const applied = state.type === 'readable' ? state.meta.lastApplied : 0
  if (log.type === 'lost') {
    return [`Writes acknowledged after entry ${applied} are lost, and no other node may have them.`]
  }
  const { index } = log.last
  const unapplied = index - applied
  return [
    `Any writes acknowledged after entry ${index} are lost.`,
    ...(unapplied === 0
      ? []
      : [
          `${unapplied} ${unapplied === 1 ? 'entry' : 'entries'} before that may not have been acknowledged, and will take effect.`,
        ]),
  ]
}

function outcome(findings: Findings, recovered: RecoveryResult, data: string): string {
  const { clusterId, formerId, last, revision } = recovered
  const own = findings.configuration.members.find(({ peer }) => peer === findings.self)
  const replicas = findings.configuration.members.filter((member) => member.readOnly && member !== own)
  return (
    `${own?.id} begins cluster ${clusterId} with everything ${findings.salvage?.isComplete === false ? 'readable ' : ''}up to entry ${last.index}; it counts revisions from ${revision} on, and ` +
    `rejects the members of ${formerId}.\nNow start it on ${data}, empty the data directories of all other members, never restarting them with ` +
    'their old data, and add each as a new member with "trivet member add".' +
    (replicas.length === 0 ? '' : ` Add ${replicas.map(({ id }) => id).join(', ')} with --read-only.`)
  )
}
