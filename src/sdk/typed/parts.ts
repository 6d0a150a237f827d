// Takes a snapshot of a value that a typed store has read. For each field and array item of the schema's
// output, the snapshot has the stored JSON that it came from. `rewriter.ts` uses it to write back only what
// the caller has changed.

/**
 * A snapshot of one node in the tree of a value that was read: a field, an array item or the whole value. It
 * is taken before the caller's update function can change the value.
 */
export type Part = {
  /** The stored JSON of this part. Undefined if the schema has added the part, as for a default. */
  readonly stored: unknown
  readonly fingerprint: Fingerprint
  readonly fields: ReadonlyMap<string, Part> | undefined
  readonly items: readonly Part[] | undefined
}

/**
 * A serialization of a value, by which values are compared: equal values have equal fingerprints. Undefined
 * if the value cannot be serialized, for example because it has a cycle.
 */
export type Fingerprint = string | undefined

/**
 * Maps each object of a parsed value to its snapshot, so that the object is recognized wherever the caller's
 * update function moves it.
 */
export type PartByObject = WeakMap<object, Part>

export function fingerprintOf(value: unknown): Fingerprint {
  try {
    return JSON.stringify(value, fingerprintReplacer) ?? 'undefined'
  } catch {
    // A value with a cycle has no fingerprint, and so always counts as changed. It is no error here, because
    // the caller may remove the cycle or never write the value.
    return undefined
  }
}

function fingerprintReplacer(_: string, value: unknown): unknown {
  if (typeof value === 'bigint') return { '\0bigint': String(value) }
  return value instanceof Set || value instanceof Map ? { '\0entries': [...value] } : value
}

/** Whether the value is an ordinary object, which `JSON.stringify` writes field by field. */
export function hasFields(value: unknown): value is Readonly<Record<string, unknown>> {
  return (
    Object.prototype.toString.call(value) === '[object Object]' &&
    typeof Object(value).toJSON !== 'function' &&
    exactJson.isRawJSON?.(value) !== true
  )
}

export function fieldOf(value: unknown, name: string): unknown {
  return hasFields(value) && Object.hasOwn(value, name) ? value[name] : undefined
}

/** Node 20 and some browsers lack `rawJSON` and `isRawJSON`. */
const exactJson = JSON as { rawJSON?(text: string): unknown; isRawJSON?(value: unknown): boolean }

/**
 * Parses JSON without rounding long numbers, so that they can be written back unchanged. A service in another
 * language may have stored a 64-bit id, which a JavaScript number cannot represent.
 */
export function parseExactly(text: string): unknown {
  if (!/[\d.]{16}/.test(text)) return JSON.parse(text)
  return JSON.parse(text, (_, value: unknown, { source }: { readonly source?: string } = {}) =>
    typeof value === 'number' && source !== undefined && source !== String(value)
      ? (exactJson.rawJSON?.(source) ?? value)
      : value,
  )
}

export function partOf(output: unknown, stored: unknown, origins: PartByObject): Part {
  const fingerprint = fingerprintOf(output)
  let fields: Part['fields']
  let items: Part['items']
  if (fingerprint !== undefined && Array.isArray(output)) {
    const storedItems = storedItemsOf(output, Array.isArray(stored) ? stored : [])
    items = output.map((item, at) => partOf(item, storedItems[at], origins))
  } else if (fingerprint !== undefined && hasFields(output)) {
    const entries = Object.entries(output)
    fields = new Map(entries.map(([name, field]) => [name, partOf(field, fieldOf(stored, name), origins)]))
  }
  const part = { stored, fingerprint, fields, items }
  if ((fields ?? items) !== undefined) origins.set(Object(output), part)
  return part
}

/**
 * For each item of an array in the schema's output, finds the item of the stored JSON that it came from. The
 * two usually have the same index, unless the schema sorts or filters the array.
 */
function storedItemsOf(output: readonly unknown[], stored: readonly unknown[]): readonly unknown[] {
  const matchedPositions = matchItems(output.map(signatureOf), stored.map(signatureOf), [])
  if (output.length === stored.length && matchedPositions.includes(undefined)) return stored
  return matchedPositions.map((at) => (at === undefined ? undefined : stored[at]))
}

/**
 * For each item of an array that the caller may have changed, finds that item's snapshot from when the array
 * was read. An item that the caller has added gets undefined.
 */
export function findItemsAsRead(
  list: readonly unknown[],
  earlier: readonly Part[],
  origins: PartByObject,
): readonly (Part | undefined)[] {
  const positions = new Map<Part | undefined, number>(earlier.map((part, at) => [part, at]))
  const knownPositions = list.map((item) => positions.get(origins.get(Object(item))))
  const signatures = earlier.map(({ fingerprint, fields = [] }) => ({
    fingerprint,
    fields: Array.from(fields, ([name, field]) => `${name}\0${field.fingerprint}`),
  }))
  return matchItems(list.map(signatureOf), signatures, knownPositions).map((at) =>
    at === undefined ? undefined : earlier[at],
  )
}

/**
 * The data by which an array item is matched with an item of another version of the array. `fields` has one
 * text for each field of the item, made of the field's name and its value's fingerprint.
 */
type ItemSignature = { readonly fingerprint: Fingerprint; readonly fields: readonly string[] }

function signatureOf(value: unknown): ItemSignature {
  const entries = hasFields(value) ? Object.entries(value) : []
  return {
    fingerprint: fingerprintOf(value),
    fields: entries.map(([name, field]) => `${name}\0${fingerprintOf(field)}`),
  }
}

/**
 * Matches the items of an array with those of an earlier version, and returns each item's index in that
 * version. An index in `knownPositions` is preferred, then an equal item, and then the item with the most
 * equal fields. To keep the cost linear, that last step compares only earlier items that have the same index,
 * or that alone have one of the item's field values.
 */
function matchItems(
  items: readonly ItemSignature[],
  earlier: readonly ItemSignature[],
  knownPositions: readonly (number | undefined)[],
): (number | undefined)[] {
  const matchedPositions = Array.from(items, (_, at) => knownPositions[at])
  const takenPositions = new Set(matchedPositions)
  const recordMatch = (at: number, from: number | undefined): void => {
    if (from === undefined || matchedPositions[at] !== undefined || takenPositions.has(from)) return
    matchedPositions[at] = from
    takenPositions.add(from)
  }
  const hasSameLength = items.length === earlier.length
  if (hasSameLength)
    for (const [at, { fingerprint }] of items.entries())
      if (fingerprint === earlier[at]?.fingerprint) recordMatch(at, at)
  const positionsByFingerprint = positionsBy(earlier, takenPositions, ({ fingerprint }) =>
    fingerprint === undefined ? [] : [fingerprint],
  )
  for (const [at, { fingerprint = '' }] of items.entries())
    if (matchedPositions[at] === undefined) recordMatch(at, positionsByFingerprint.get(fingerprint)?.pop())
  const positionsByField = positionsBy(earlier, takenPositions, ({ fields }) => fields)
  const candidates = items.flatMap(({ fields }, at) => {
    if (matchedPositions[at] !== undefined) return []
    const ownFields = new Set(fields)
    const suggestedPositions = fields
      .map((field) => positionsByField.get(field) ?? [])
      .filter(({ length }) => length === 1)
    return Array.from(new Set([...(hasSameLength ? [at] : []), ...suggestedPositions.flat()]), (from) => {
      const sharedFieldCount = earlier[from]?.fields.filter((field) => ownFields.has(field)).length ?? 0
      return { at, from, shared: sharedFieldCount, distance: Math.abs(at - from) }
    })
  })
  candidates.sort((one, other) => other.shared - one.shared || one.distance - other.distance)
  for (const { at, from, shared: sharedFieldCount } of candidates)
    if (sharedFieldCount > 0) recordMatch(at, from)
  return matchedPositions
}

/**
 * Builds an index of the items that are not matched yet. It maps each text that `textsOf` returns to the
 * positions of the items with that text, in descending order.
 */
function positionsBy(
  items: readonly ItemSignature[],
  takenPositions: ReadonlySet<number | undefined>,
  textsOf: (item: ItemSignature) => readonly string[],
): ReadonlyMap<string, number[]> {
  const positionsByText = new Map<string, number[]>()
  for (const [at, item] of [...items.entries()].reverse()) {
    for (const text of takenPositions.has(at) ? [] : textsOf(item)) {
      const positions = positionsByText.get(text)
      if (positions === undefined) positionsByText.set(text, [at])
      else positions.push(at)
    }
  }
  return positionsByText
}
