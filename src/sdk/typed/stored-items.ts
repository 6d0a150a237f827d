// Finds the stored item that each item of an array in the schema's output came from. The two have the same
// index, unless the schema sorts or filters the array.

import { comparableJsonOf, isPlainObject } from './parts.ts'

export type ItemSource = {
  readonly index: number
  /** False if several stored items have the same unconverted fields, so that only their order tells them apart. */
  readonly isCertain: boolean
}

/** The comparable JSON of each field of an item, at any depth, by its path. */
type ItemFields = ReadonlyMap<string, string>

/**
 * Pairs the items that are equal in all fields which the schema passes on unchanged. An item gets undefined if
 * the schema has made it up, or has left out an item that is equal in those fields.
 */
export function sourcesOfItems(
  outputItems: readonly unknown[],
  storedItems: readonly unknown[],
): readonly (ItemSource | undefined)[] {
  const isInOrder = outputItems.every((item, index) => agreesWith(item, storedItems[index]))
  if (isInOrder && outputItems.length === storedItems.length)
    return outputItems.map((_, index) => ({ index, isCertain: true }))
  const outputFields = outputItems.map((item) => new Map(fieldsOf(item, '')))
  const storedFields = storedItems.map((item) => new Map(fieldsOf(item, '')))
  const paths = unconvertedPathsOf(outputFields, storedFields)
  const storedGroups = groupByFields(storedFields, paths)
  const sources: (ItemSource | undefined)[] = outputItems.map(() => undefined)
  const unpairedIndexes = new Set(storedItems.keys())
  for (const [id, group] of groupByFields(outputFields, paths)) {
    const storedGroup = storedGroups.get(id)
    if (storedGroup?.length !== group.length) continue
    for (const [at, index] of storedGroup.entries()) {
      sources[group[at] ?? 0] = { index, isCertain: group.length === 1 }
      unpairedIndexes.delete(index)
    }
  }
  if (outputItems.length !== storedItems.length) return sources
  // These items remain if a union shows a field in some items, and hides it in others.
  const remainingIndexes = unpairedIndexes.values()
  return sources.map((source) => source ?? { index: remainingIndexes.next().value ?? 0, isCertain: false })
}

/** Whether the two have a value in common, and differ only in fields that one of them lacks. */
function agreesWith(output: unknown, stored: unknown): boolean {
  if (Array.isArray(output) && Array.isArray(stored))
    return output.length === stored.length && output.every((item, index) => agreesWith(item, stored[index]))
  if (!isPlainObject(output) || !isPlainObject(stored)) return output === stored
  const sharedNames = Object.keys(output).filter((name) => Object.hasOwn(stored, name))
  return sharedNames.length > 0 && sharedNames.every((name) => agreesWith(output[name], stored[name]))
}

function* fieldsOf(value: unknown, path: string): Generator<[path: string, json: string]> {
  if (isPlainObject(value))
    for (const [name, field] of Object.entries(value)) yield* fieldsOf(field, `${path}\0${name}`)
  else if (value !== undefined) yield [path, comparableJsonOf(value) ?? '']
}

/** The paths of the output at which each value is stored too, and at least as often. */
function unconvertedPathsOf(
  output: readonly ItemFields[],
  stored: readonly ItemFields[],
): ReadonlySet<string> {
  const storedCounts = new Map<string, number>()
  for (const [path, json] of stored.flatMap((fields) => [...fields]))
    storedCounts.set(`${path}\n${json}`, (storedCounts.get(`${path}\n${json}`) ?? 0) + 1)
  const outputEntries = output.flatMap((fields) => [...fields])
  const paths = new Set(outputEntries.map(([path]) => path))
  for (const [path, json] of outputEntries) {
    const count = storedCounts.get(`${path}\n${json}`) ?? 0
    if (count === 0) paths.delete(path)
    else storedCounts.set(`${path}\n${json}`, count - 1)
  }
  return paths
}

/** Groups the indexes of the items that are equal at these paths. */
function groupByFields(
  items: readonly ItemFields[],
  paths: ReadonlySet<string>,
): ReadonlyMap<string, number[]> {
  const groups = new Map<string, number[]>()
  for (const [index, fields] of items.entries()) {
    const id = JSON.stringify([...fields].filter(([path]) => paths.has(path)).sort())
    const group = groups.get(id) ?? []
    group.push(index)
    groups.set(id, group)
  }
  return groups
}
