// Finds values that the store accepts, but that applications cannot use. A message names the file or key, and
// never the value.

import { jsonOf } from '../../sdk/model/entry.ts'
import { jsonType } from '../../sdk/model/operations.ts'
import { warn } from '../ignored-flags.ts'
import { isRiskyName, refusalsText, variablesOf } from '../run/variables.ts'
import { keyList } from '../terminal-text.ts'
import type { ApplyFlags } from './flags.ts'
import type { Plan } from './plan.ts'
import { lfsPointerHeader, type Source, type SourceValue } from './source.ts'

/**
 * Warns about values that applications cannot use. Under `--yes`, it throws if the plan would write what an
 * unfinished checkout has left. Call it after `makePlan`, which has checked that each value is small enough to be
 * parsed.
 */
export function checkValues(plan: Plan, source: Source, { yes, check }: ApplyFlags): void {
  const leftovers = describeLeftoversOfGit(plan, source)
  if (leftovers.length > 0 && yes && !check)
    throw new Error(
      `Nothing was written, because the source has ${leftovers.join(', and ')}: correct that, or run the command without --yes, and confirm.`,
    )
  for (const leftover of leftovers) warn(`The source has ${leftover}.`)
  if (source.type === 'directory') warnOfInvalidJson(source)
  warnOfUnusableVariables(plan, source)
}

/**
 * Looks only at the values that the plan writes. Otherwise a file that quotes such text, and that a person has
 * confirmed, would stop every later job.
 */
function describeLeftoversOfGit({ changes, options: { prefix } }: Plan, source: Source): readonly string[] {
  const namesWhere = (test: (newValue: SourceValue) => boolean): string =>
    keyList(
      changes.flatMap(({ key, newValue }) => (newValue && test(newValue) ? [key.slice(prefix.length)] : [])),
    )
  const pointers = namesWhere(
    ({ value }) => value.toString('latin1', 0, lfsPointerHeader.length) === lfsPointerHeader,
  )
  const conflicts = namesWhere((newValue) => hasConflictMarkers(newValue, source))
  return [
    ...(pointers === '' ? [] : [`a pointer of Git LFS in ${pointers} (run "git lfs pull")`]),
    ...(conflicts === '' ? [] : [`the markers of a merge conflict in ${conflicts}`]),
  ]
}

function hasConflictMarkers({ value, contentType }: SourceValue, source: Source): boolean {
  if (!value.includes('<<<<<<< ')) return false
  // A conflict inside a string of several lines is valid in a TOML file, whose strings are JSON by now.
  const isConvertedToJson = source.type === 'file' && contentType === jsonType
  const text = isConvertedToJson ? value.toString().replace(/"|\\n/g, '\n') : value.toString('latin1')
  return /^<{7} /m.test(text) && /^>{7} /m.test(text)
}

function warnOfInvalidJson({ valueByName }: Source): void {
  const names = Array.from(valueByName).flatMap(([name, { value }]) =>
    /\.json$/i.test(name) && !isJson(name, value) ? [name] : [],
  )
  if (names.length > 0)
    warn(
      `The SDK's json() cannot read these files, because they are not plain JSON in UTF-8 without a byte order mark: ${keyList(names)}.`,
    )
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
