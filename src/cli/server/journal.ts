// Gives lines their level in systemd's journal, so that `journalctl --priority` finds them.

import { fstatSync } from 'node:fs'

const priorities: Readonly<Record<string, number>> = { trace: 7, debug: 7, warn: 4, error: 3, fatal: 2 }

const infoPriority = 6

/**
 * Whether a file descriptor leads to the journal. The variable alone does not tell, because a child of a
 * service inherits it even if its output goes elsewhere.
 */
export function isJournal(descriptor: number): boolean {
  const stream = process.env['JOURNAL_STREAM']
  if (stream === undefined) return false
  const { dev, ino } = fstatSync(descriptor, { bigint: true })
  return stream === `${dev}:${ino}`
}

/** Begins each line with the syslog priority of a log level. The journal removes that prefix. */
export function withPriority(level: string, text: string): string {
  return text.replace(/[^\n]+/g, `<${priorities[level] ?? infoPriority}>$&`)
}
