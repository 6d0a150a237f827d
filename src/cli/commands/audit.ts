// `trivet audit`: lists the audit log, which records the administrative and bulk actions of each token.

import { type Command, Option } from 'commander'

import {
  type AuditEntry,
  type AuditQuery,
  auditActions,
  auditPageLimits,
  formatDetails,
  withReadableTokenType,
} from '../../protocol/audit.ts'
import type { Client } from '../../sdk/client.ts'
import { formatTable, print, withClientOf, withConnectionFlags } from '../client/command.ts'
import type { ConnectionOptions } from '../client/connection.ts'
import { helpExample, wholeNumberParser } from '../flags.ts'

type AuditOptions = ConnectionOptions &
  AuditQuery<string> & {
    readonly limit: number
    readonly consistency?: 'linearizable' | 'stale'
    readonly json?: true
  }

export function addAuditCommand(program: Command): void {
  withConnectionFlags(program.command('audit'))
    .option('--by <token>', 'only actions of this token, or RULE:SUBJECT')
    .addOption(new Option('--action <action>', 'only this action').choices(auditActions))
    .option('--store <name>', 'only actions on this store')
    .option('--since <time>', 'a duration such as 30m, or a time with a zone')
    .option('--before <id>', 'only entries with a lower id', wholeNumberParser(1, 2 ** 48))
    .option(
      '--limit <number>',
      'maximum number of entries',
      wholeNumberParser(1, 1_000_000),
      auditPageLimits.defaultEntries,
    )
    .addOption(
      new Option('--consistency <level>', 'stale works without a leader').choices(['linearizable', 'stale']),
    )
    .summary('show administrative and bulk actions')
    .description(
      'Lists who changed tokens, stores and members, took backups or deleted ranges, the newest first.',
    )
    .addHelpText('after', helpExample('audit --action range-delete --since 1h'))
    .action((options: AuditOptions) => withClientOf(options, (client) => printAuditLog(client, options)))
}

async function printAuditLog(client: Client, options: AuditOptions): Promise<void> {
  const { by, action, store, since, consistency } = options
  const entries: AuditEntry[] = []
  let nextPageBeforeId = options.before
  let isAuditRecording = true
  do {
    const limit = Math.min(options.limit - entries.length, auditPageLimits.entries)
    const page = await client.audit({
      by,
      action,
      store,
      since,
      consistency,
      before: nextPageBeforeId,
      limit,
    })
    entries.push(...page.entries)
    nextPageBeforeId = page.next
    isAuditRecording = page.recording
  } while (nextPageBeforeId !== undefined && entries.length < options.limit)
  const rows = entries.map(({ id, time, revision, token, action, store, details }) => [
    id,
    time.toISOString(),
    revision,
    token,
    action,
    store,
    formatDetails(withReadableTokenType(details)),
  ])
  const lines = [formatTable(['ID', 'TIME', 'REVISION', 'TOKEN', 'ACTION', 'STORE', 'DETAILS'], rows)]
  if (nextPageBeforeId !== undefined) lines.push(`For older entries add --before ${nextPageBeforeId}.`)
  if (!isAuditRecording)
    lines.push(
      'Recording begins when every member is upgraded. Until then, search the log of each node for "audit".',
    )
  print(options, { entries, next: nextPageBeforeId, recording: isAuditRecording }, lines.join('\n'))
}
