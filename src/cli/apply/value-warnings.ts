// Warns about values that the store accepts, but that applications cannot use. A warning names the file or
// key, and never the value.

import { jsonOf } from '../../sdk/model/entry.ts'
import { warn } from '../ignored-flags.ts'
import { isRiskyName, refusalsText, variablesOf } from '../run/variables.ts'
import { keyList } from '../terminal-text.ts'
import type { Plan } from './plan.ts'
import { lfsPointerHeader, type Source } from './source.ts'

type FileCheck = { readonly isViolatedBy: (name: string, value: Buffer) => boolean; readonly message: string }

/**
 * The checks for common mistakes in the files of a source directory. A file gets a warning only for the first
 * check that it fails.
 */
const fileChecks: readonly FileCheck[] = [
  {
    isViolatedBy: (_, value) => value.toString('latin1', 0, lfsPointerHeader.length) === lfsPointerHeader,
    message: 'These files are pointers of Git LFS, so run "git lfs pull"',
  },
  {
    isViolatedBy: (_, value) =>
      hasLineStartingWith(value, '<<<<<<< ') && hasLineStartingWith(value, '>>>>>>> '),
    message: 'These files have the markers of a merge conflict',
  },
  {
    isViolatedBy: (name, value) => /\.json$/i.test(name) && !isJson(name, value),
    message:
      "The SDK's json() cannot read these files, because they are not plain JSON in UTF-8 without a byte order mark",
  },
]

/**
 * Warns about values that applications cannot use. Call it after `makePlan`, which has checked that each
 * value is small enough to be parsed.
 */
export function warnOfUnusableValues(plan: Plan, source: Source): void {
  if (source.type === 'directory') warnOfSuspiciousFiles(source)
  warnOfUnusableVariables(plan, source)
}

function warnOfSuspiciousFiles({ valueByName }: Source): void {
  const filesByFailedCheck = Map.groupBy(valueByName, ([name, { value }]) =>
    fileChecks.find(({ isViolatedBy }) => isViolatedBy(name, value)),
  )
  for (const [check, files] of filesByFailedCheck)
    if (check !== undefined) warn(`${check.message}: ${keyList(files.map(([name]) => name))}.`)
}

function hasLineStartingWith(value: Buffer, linePrefix: string): boolean {
  return value.toString('latin1', 0, linePrefix.length) === linePrefix || value.includes(`\n${linePrefix}`)
}

function isJson(key: string, value: Buffer): boolean {
  try {
    jsonOf({ key, value })
    return true
  } catch {
    // The error is not shown, because it may quote the value.
    return false
  }
}

/**
 * Warns about keys that `trivet run` refuses to pass as environment variables. While such a key exists,
 * `trivet run` passes no further change to its application, and refuses to start the application again.
 */
function warnOfUnusableVariables({ changes, options: { prefix } }: Plan, { valueByName }: Source): void {
  const riskyNames = Array.from(valueByName.keys()).filter(isRiskyName)
  if (riskyNames.length > 0)
    warn(
      `"trivet run" refuses these names unless it has --allow for each, because they could run code or divert connections: ${keyList(riskyNames)}.`,
    )
  // Check only the values that this apply writes. Many sources are not meant for `trivet run`, and their
  // unchanged values would otherwise cause the same warning at every apply.
  const writtenEntries = changes.flatMap(({ key, newValue }) =>
    newValue === undefined ? [] : [[key.slice(prefix.length), { key, ...newValue }] as const],
  )
  const { refusalReasons } = variablesOf(writtenEntries, riskyNames)
  if (refusalReasons.length > 0)
    warn(`"trivet run" would refuse these keys: ${refusalsText(refusalReasons)}.`)
}
