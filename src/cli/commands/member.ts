// The commands that list and change the cluster's members. They can wait until a new member has caught up.

import { setTimeout as delay } from 'node:timers/promises'
import type { Command } from 'commander'
import { alarmIdentity, alarmsOf } from '../../protocol/alarms.ts'
import type { ClusterDescription, MemberDescription } from '../../protocol/cluster.ts'
import { TrivetError } from '../../protocol/errors.ts'
import type { RemoteClient } from '../../sdk/client.ts'
import { formatTable, print, withClientOf, withConnectionFlags } from '../client/command.ts'
import type { ConnectionOptions } from '../client/connection.ts'
import { helpExample } from '../flags.ts'
import { bytesText, createProgressBar } from '../progress-bar.ts'

type MemberOptions = ConnectionOptions & { readonly json?: true }
/** The options of a command that waits for a member to catch up. `wait` is false with `--no-wait`. */
type WaitingOptions = MemberOptions & { readonly wait: boolean }
type AddressOptions = WaitingOptions & {
  readonly http: string
  readonly p2p: string
  readonly peer: string
  readonly readOnly?: true
}
type Confirmations = { readonly force?: true; readonly settleDispute?: true }

const catchUpPollIntervalMs = 500

/** Adds `trivet member` with the subcommands `list`, `add`, `replace`, `promote` and `remove`. */
export function addMemberCommands(program: Command): void {
  const memberCommand = program
    .command('member')
    .summary('list, add, replace, promote or remove members')
    .description('Lists and changes the members of the cluster, one at a time.')
    .helpCommand(false)

  withConnectionFlags(memberCommand.command('list'))
    .summary('list the members')
    .description('Lists each member with its peer id, voting status and addresses.')
    .addHelpText('after', helpExample('member list'))
    .action((options: MemberOptions) =>
      withClientOf(options, async (client) => {
        const { members } = await client.cluster()
        const rows = members.map(({ id, peer, voter, readOnly, http, p2p }) => [
          id,
          peer,
          voter ? 'voter' : readOnly ? 'read replica' : 'learner',
          http,
          p2p,
        ])
        print(options, { members }, formatTable(['ID', 'PEER', 'VOTES', 'HTTP', 'P2P'], rows))
      }),
    )

  withAddressFlags(withConnectionFlags(memberCommand.command('add')))
    .argument('<id>', 'name of the new member')
    .summary('add a node as a member')
    .description(
      'Adds a node as a learner and waits until it has caught up. It then votes, unless it is a read replica. Ctrl-C only stops the waiting.',
    )
    .addHelpText(
      'after',
      helpExample(
        'member add n4 --http http://10.0.0.4:7001 --p2p /ip4/10.0.0.4/tcp/7101 --peer 12D3KooW...',
      ),
    )
    .action((id: string, options: AddressOptions) =>
      withClientOf(options, async (client) => {
        const { http, p2p, peer, readOnly } = options
        await client.addMember({ id, http, p2p, peer, ...(readOnly && { readOnly }) })
        await waitUntilCaughtUp(client, { id, peer }, options)
      }),
    )

  withConfirmationFlags(withAddressFlags(withConnectionFlags(memberCommand.command('replace'))))
    .argument('<id>', 'member that lost its data or its machine')
    .summary('replace a member with a new node')
    .description(
      'Removes a member and adds a node of the same name with a new key, in one change; then waits until the new node has caught up. A read replica is replaced by a read replica.',
    )
    .addHelpText(
      'after',
      helpExample(
        'member replace n2 --http http://10.0.0.9:7001 --p2p /ip4/10.0.0.9/tcp/7101 --peer 12D3KooW...',
      ),
    )
    .action((id: string, options: AddressOptions & Confirmations) =>
      withClientOf(options, async (client) => {
        const { http, p2p, peer, force, settleDispute, readOnly } = options
        await client.addMember(
          { id, http, p2p, peer, replaces: id, ...(readOnly && { readOnly }) },
          { force, settleDispute },
        )
        await waitUntilCaughtUp(client, { id, peer }, options)
      }),
    )

  addPromoteCommand(memberCommand)

  withConfirmationFlags(withConnectionFlags(memberCommand.command('remove')))
    .argument('<id>', 'member to remove')
    .summary('remove a member')
    .description('Removes a member, which may be the leader. Stop its process afterwards.')
    .addHelpText('after', helpExample('member remove n2'))
    .action((id: string, options: MemberOptions & Confirmations) =>
      withClientOf(options, async (client) => {
        await client.removeMember(id, { force: options.force, settleDispute: options.settleDispute })
        print(options, { id }, `${id} is removed`)
      }),
    )
}

function addPromoteCommand(memberCommand: Command): void {
  withConnectionFlags(memberCommand.command('promote'))
    .argument('<id>', 'read replica that is to vote')
    .option('--no-wait', 'do not wait until the node is a voter')
    .summary('make a read replica a voter')
    .description('Makes a read replica a learner, and waits until it has caught up and votes.')
    .addHelpText('after', helpExample('member promote r1'))
    .action((id: string, options: WaitingOptions) =>
      withClientOf(options, async (client) => {
        await client.promoteMember(id)
        await waitUntilCaughtUp(client, { id }, { ...options, mustVote: true })
      }),
    )
}

function withConfirmationFlags(command: Command): Command {
  return command
    .option('--force', 'even if the remaining voters may not form a quorum')
    .option('--settle-dispute', "even if its state differs from another member's, and may be the right one")
}

function withAddressFlags(command: Command): Command {
  return command
    .requiredOption('--http <url>', 'address for clients')
    .requiredOption('--p2p <multiaddr>', 'address for other nodes')
    .requiredOption('--peer <peer id>', 'peer id, as printed by "trivet keygen" on that node')
    .option('--read-only', 'as a read replica: it serves clients, but never votes')
    .option('--no-wait', 'do not wait until the node has caught up')
}

/**
 * Waits until a new member has become a voter, and shows its progress. For a read replica, it waits until the
 * replica has caught up. With `--no-wait` it returns at once.
 */
async function waitUntilCaughtUp(
  client: RemoteClient,
  newMember: { readonly id: string; readonly peer?: string },
  options: WaitingOptions & { readonly readOnly?: true; readonly mustVote?: true },
): Promise<void> {
  const { id, peer } = newMember
  if (!options.wait)
    return print(options, newMember, `${id} is a ${options.readOnly ? 'read replica' : 'learner'}`)
  const progress = createProgressBar()
  // The cluster's commit index at each of the last four polls. A read replica counts as caught up when it has
  // applied the oldest of these indexes. The newest index would be too strict, because under load a distant
  // replica always lags a little.
  let recentCommitIndexes: readonly number[] = []
  const shownAlarms = new Set<string>()
  for (; ; await delay(catchUpPollIntervalMs)) {
    const cluster = await clusterIfAvailable(client)
    if (cluster === undefined) continue
    const member = cluster.members.find((one) => (peer === undefined ? one.id === id : one.peer === peer))
    if (member === undefined) {
      progress.end()
      throw new Error(`${id} was removed before it had caught up.`)
    }
    recentCommitIndexes = [...recentCommitIndexes.slice(-3), highestCommitIndex(cluster.members)]
    const hasCaughtUp = (member.lastApplied ?? -1) >= Math.min(...recentCommitIndexes)
    if (member.voter || (member.readOnly && !options.mustVote && hasCaughtUp)) {
      progress.end()
      return print(options, newMember, `${id} is a ${member.voter ? 'voter' : 'read replica'}`)
    }
    for (const alarm of alarmsOf(member)) {
      if (!shownAlarms.has(alarmIdentity(alarm))) progress.note(`${id}: ${alarm.text}`)
      shownAlarms.add(alarmIdentity(alarm))
    }
    const { message, completedFraction } = learnerProgress(cluster, member)
    progress.show(message, completedFraction)
  }
}

function highestCommitIndex(members: readonly Pick<MemberDescription, 'commitIndex'>[]): number {
  return Math.max(...members.map(({ commitIndex = 0 }) => commitIndex))
}

/**
 * Fetches the cluster's status, or returns undefined while the cluster is unavailable. The caller then keeps
 * waiting, because a short outage such as an election does not stop a new member from catching up.
 */
async function clusterIfAvailable(client: RemoteClient): Promise<ClusterDescription | undefined> {
  try {
    return await client.cluster()
  } catch (error) {
    if (error instanceof TrivetError && error.retryable) return undefined
    throw error
  }
}

/** The progress of a learner, compared with the member that is furthest ahead. */
export function learnerProgress(
  { members }: { readonly members: readonly Pick<MemberDescription, 'commitIndex'>[] },
  learner: Pick<MemberDescription, 'id' | 'lastApplied' | 'role' | 'snapshot'>,
): { readonly message: string; readonly completedFraction: number | undefined } {
  const { id, lastApplied, role, snapshot } = learner
  if (lastApplied === undefined || role === 'unknown') {
    return { message: `waiting for ${id} to connect: is it running?`, completedFraction: undefined }
  }
  if (snapshot?.isVerifying)
    return { message: `${id} is verifying its snapshot`, completedFraction: undefined }
  if (snapshot !== undefined) {
    const { receivedBytes, totalBytes } = snapshot
    const total = totalBytes ? ` of ${bytesText(totalBytes)}` : ''
    return {
      message: `${id} receives a snapshot: ${bytesText(receivedBytes)}${total}`,
      completedFraction: totalBytes ? receivedBytes / totalBytes : undefined,
    }
  }
  const targetIndex = highestCommitIndex(members)
  const lagEntries = Math.max(0, targetIndex - lastApplied)
  const message = lagEntries === 0 ? `${id} has caught up` : `${id} is ${lagEntries} entries behind`
  return { message, completedFraction: targetIndex === 0 ? 1 : lastApplied / targetIndex }
}
