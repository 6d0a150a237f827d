// A node's access to the audit log. It writes applied audit entries as log lines, records actions that have
// no command of their own, and reads pages of entries (`safety.md`, rule 35).

import type { Logger } from 'pino'
import type { AuditPage, ResolvedAuditQuery } from '../../protocol/audit.ts'
import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import {
  type AuditRecord,
  type AuditReport,
  describeReport,
  minVersionForAction,
} from '../../store/model/audit.ts'
import type { Command } from '../../store/model/commands.ts'
import type { AppliedCommand, Outcome } from '../../store/model/outcomes.ts'
import { formatLogTime, type LogTime, type WallOffsets } from '../../store/model/times.ts'
import type { Token } from '../../store/model/tokens.ts'

export type TokenReport = AuditReport & { readonly token: Pick<Token, 'name' | 'hash'> }

export type AuditApi = {
  /**
   * Records an action, and resolves when this node has applied its entry. If the entry cannot be committed,
   * only a log line is written.
   */
  record(report: TokenReport): Promise<void>
  /** Reads a page of audit entries. Rejects with `not-ready` while the node has no state. */
  read(query: ResolvedAuditQuery): Promise<AuditPage<LogTime>>
}

type AuditLogOptions = {
  readonly node: {
    readonly commandVersion: number
    readonly state: { readonly offsets: WallOffsets }
    execute(command: Command, wait: { readonly deadline: number }): Promise<{ readonly outcome: Outcome }>
  }
  readonly read: (query: ResolvedAuditQuery) => AuditPage<LogTime>
  readonly clock: Clock
  readonly logger: Pick<Logger, 'info' | 'warn'>
}

/**
 * The timeout for committing an audit entry, in milliseconds. The audited action may be the removal of the
 * leader, so the timeout allows for an election.
 */
const recordTimeoutMs = 30_000

/**
 * The most audit log lines per second for one account, because a flood of lines would fill the disk. Admins
 * are exempt.
 */
const maxLinesPerSecond = 100

export class AuditLog implements AuditApi {
  readonly #options: AuditLogOptions
  /**
   * The Raft log index up to which this process has written audit lines. It prevents duplicate lines when a
   * repair applies entries again.
   */
  #lastLoggedIndex = 0
  /**
   * How many audit lines each account has caused in the current second, by the timestamps of the log entries.
   */
  readonly #lineCountByAuditAccount = new Map<string, number>()
  #currentSecond = 0

  constructor(options: AuditLogOptions) {
    this.#options = options
  }

  async read(query: ResolvedAuditQuery): Promise<AuditPage<LogTime>> {
    return this.#options.read(query)
  }

  async record({ token, ...report }: TokenReport): Promise<void> {
    const { node, clock, logger } = this.#options
    const fields = { token: token.name, ...describeReport(report) }
    if (node.commandVersion < minVersionForAction(report.action)) return logger.info(fields, 'audit')
    try {
      const command = { type: 'audit', token: token.hash, report } as const
      const { outcome } = await node.execute(command, { deadline: clock.monotonic() + recordTimeoutMs })
      if (outcome.type === 'refused') logger.warn({ ...fields, unconfirmed: outcome.code }, 'audit')
    } catch (error) {
      logger.warn(
        { ...fields, unconfirmed: error instanceof TrivetError ? error.code : String(error) },
        'audit',
      )
    }
  }

  /**
   * Writes the audit lines of applied commands. `recoveredIndex` is the last index that the Raft log had when
   * this process started. Lines up to that index are marked as a replay, because an earlier process may have
   * written them already.
   */
  logAppliedCommands(commands: readonly AppliedCommand[], recoveredIndex: number): void {
    for (const { index, audit } of commands) {
      if (audit === undefined || index <= this.#lastLoggedIndex) continue
      for (const record of audit) this.#writeLine(record, index, index <= recoveredIndex)
    }
    this.#lastLoggedIndex = Math.max(this.#lastLoggedIndex, commands.at(-1)?.index ?? 0)
  }

  #writeLine({ time, pool, account, ...entry }: AuditRecord, index: number, isReplay: boolean): void {
    const { logger } = this.#options
    const lineCount = pool === 'admin' ? 0 : this.#countLine(account, time)
    const at = formatLogTime(time, this.#options.node.state.offsets)
    if (lineCount <= maxLinesPerSecond)
      logger.info({ ...entry, at, index }, isReplay ? 'audit replay' : 'audit')
    else if (lineCount === maxLinesPerSecond + 1)
      logger.warn({ token: entry.token, at }, 'further audit lines of this token are left out for one second')
  }

  #countLine(account: string, time: number): number {
    const second = Math.floor(time / 1000)
    if (second !== this.#currentSecond) this.#lineCountByAuditAccount.clear()
    this.#currentSecond = second
    const lineCount = (this.#lineCountByAuditAccount.get(account) ?? 0) + 1
    this.#lineCountByAuditAccount.set(account, lineCount)
    return lineCount
  }
}
