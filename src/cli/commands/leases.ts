// The commands for leases: create, renew, revoke, show and list.

import { once } from 'node:events'
import type { Command } from 'commander'
import type { LeaseDescription } from '../../protocol/leases.ts'
import { KeepAlive } from '../../sdk/leases/keep-alive.ts'
import type { RestLeases } from '../../sdk/rest/leases.ts'
import { toMilliseconds } from '../../sdk/support/duration.ts'
import { durationArgument, formatTable, print, withClientOf, withConnectionFlags } from '../client/command.ts'
import type { ConnectionOptions } from '../client/connection.ts'
import { helpExample } from '../flags.ts'
import { keysText } from '../progress-bar.ts'

type LeaseOptions = ConnectionOptions & { readonly json?: true }

const exampleLeaseId = '5f0c9a1e7b2d4c6f8a3e1d0b9c7f2a64'

/** Adds `trivet lease` with its subcommands. */
export function addLeaseCommands(program: Command): void {
  const leaseCommand = program
    .command('lease')
    .summary('create, renew or revoke leases')
    .description('A lease keeps keys alive while it is renewed. Attach a key with `trivet set --lease`.')
    .helpCommand(false)
  addWriteSubcommands(leaseCommand)
  addReadSubcommands(leaseCommand)
}

function addWriteSubcommands(leaseCommand: Command): void {
  withConnectionFlags(leaseCommand.command('create'))
    .requiredOption('--ttl <duration>', 'how long it lasts after each renewal, such as 10s', durationArgument)
    .summary('create a lease')
    .description('Creates a lease and prints its id.')
    .addHelpText('after', helpExample('lease create --ttl 30s'))
    .action((options: LeaseOptions & { readonly ttl: string }) =>
      withClientOf(options, async ({ restLeases }) => {
        const lease = await restLeases.grant(options.ttl, {})
        print(options, { lease, ttl: options.ttl }, lease)
      }),
    )

  withConnectionFlags(leaseCommand.command('renew'))
    .argument('<id>', 'lease to renew')
    .option('--keep-alive', 'keep renewing until stopped; fail before the lease can have expired')
    .summary('renew a lease')
    .description('Renews a lease, and so all its keys.')
    .addHelpText('after', helpExample(`lease renew ${exampleLeaseId} --keep-alive`))
    .action((lease: string, options: LeaseOptions & { readonly keepAlive?: true }) =>
      withClientOf(options, async ({ restLeases }) => {
        const ttl = options.keepAlive && (await restLeases.inspect(lease, {})).ttl
        const createRequestSentAt = performance.now()
        const expires = await restLeases.renew(lease, {})
        print(options, { lease, expires }, `expires ${expires}`)
        if (ttl !== undefined)
          await renewUntilLost(restLeases, lease, { ttlMs: toMilliseconds(ttl, 'ttl'), createRequestSentAt })
      }),
    )

  withConnectionFlags(leaseCommand.command('revoke'))
    .argument('<id>', 'lease to revoke')
    .summary('revoke a lease')
    .description('Ends a lease and deletes all its keys, at once.')
    .addHelpText('after', helpExample(`lease revoke ${exampleLeaseId}`))
    .action((lease: string, options: LeaseOptions) =>
      withClientOf(options, async (client) => {
        const revokeResult = await client.revokeLease(lease)
        print(
          options,
          { lease, ...revokeResult },
          `${lease} is revoked, with ${keysText(revokeResult.deleted)}`,
        )
      }),
    )
}

function addReadSubcommands(leaseCommand: Command): void {
  withConnectionFlags(leaseCommand.command('list'))
    .summary('list the leases')
    .description('Lists the leases of the token, or for an admin all leases.')
    .addHelpText('after', helpExample('lease list'))
    .action((options: LeaseOptions) =>
      withClientOf(options, async (client) => {
        const leases = await client.leases()
        print(options, { leases }, leaseTable(leases))
      }),
    )

  withConnectionFlags(leaseCommand.command('show'))
    .argument('<id>', 'lease to show')
    .summary('show a lease with its keys')
    .description('Shows a lease with up to 1,000 of its keys.')
    .addHelpText('after', helpExample(`lease show ${exampleLeaseId}`))
    .action((lease: string, options: LeaseOptions) =>
      withClientOf(options, async (client) => {
        const leaseDetails = await client.inspectLease(lease)
        const keyTable = formatTable(
          ['STORE', 'KEY'],
          leaseDetails.keys.map(({ store, key }) => [store, key]),
        )
        print(options, leaseDetails, `${leaseTable([leaseDetails])}\n\n${keyTable}`)
      }),
    )
}

async function renewUntilLost(
  leases: RestLeases,
  id: string,
  leaseTiming: { readonly ttlMs: number; readonly createRequestSentAt: number },
): Promise<never> {
  const leaseLostSignal = new KeepAlive({
    ...leaseTiming,
    leaseOrLockDescription: `The lease ${id}`,
    renew: (renewal) => leases.renew(id, renewal),
  }).signal
  if (!leaseLostSignal.aborted) await once(leaseLostSignal, 'abort')
  throw leaseLostSignal.reason
}

function leaseTable(leases: readonly LeaseDescription[]): string {
  const rows = leases.map(({ lease, owner, ttl, expires, keyCount }) => [
    lease,
    owner,
    ttl,
    expires,
    keyCount,
  ])
  return formatTable(['ID', 'OWNER', 'TTL', 'EXPIRES', 'KEYS'], rows)
}
