// Parses a JSON object with very long lists in small steps. One call of `JSON.parse` for the whole text would
// block the event loop for too long (`safety.md`, rule 22).

/** The parser yields after scanning or parsing about this many bytes. */
const sliceBytes = 64 * 1024

const [quote, backslash, comma, openList, closeList, openObject, closeObject] = Buffer.from('"\\,[]{}')

const decoder = new TextDecoder('utf-8', { ignoreBOM: true })

/** The text of one list in the top-level object, without its brackets, split at commas between items. */
type JsonListSlices = Uint8Array[]

/**
 * Parses a JSON object with the same result as `JSON.parse`, and yields regularly. Throws a `SyntaxError` if
 * the bytes are not a JSON object.
 */
export function* parseObjectInSlices(bytes: Uint8Array): Generator<void, Record<string, unknown>> {
  const { outline, lists } = yield* splitIntoOutlineAndLists(bytes)
  const parsedLists: unknown[][] = []
  for (const slices of lists) {
    const items: unknown[] = []
    for (const slice of slices) {
      const sliceItems: unknown[] = JSON.parse(`[${decoder.decode(slice)}]`)
      if (sliceItems.length === 0 && slices.length > 1)
        throw new SyntaxError('A list has a comma without an item')
      for (const item of sliceItems) items.push(item)
      yield
    }
    parsedLists.push(items)
  }
  const fields: unknown = JSON.parse(outline)
  if (typeof fields !== 'object' || fields === null || Array.isArray(fields))
    throw new SyntaxError('The JSON is not an object')
  return Object.fromEntries(
    Object.entries(fields).map(([name, field]) => [
      name,
      Array.isArray(field) ? parsedLists[field[0]] : field,
    ]),
  )
}

/**
 * Estimates of the work of parsing a JSON object. Each is a count of lists, objects and commas. `all` counts
 * the whole text. `outline` counts the text outside the object's top-level lists, and `item` the largest item
 * of those lists. The outline and each item are parsed without yielding, so these two counts bound the
 * longest pause.
 */
export type JsonPartCounts = { all: number; outline: number; item: number }

/**
 * Counts the lists, objects and commas outside of strings, which estimates how many values parsing would
 * create.
 */
export function* countJsonParts(bytes: Uint8Array): Generator<void, JsonPartCounts> {
  const counts = { all: 0, outline: 0, item: 0 }
  let depth = 0
  let nextYieldOffset = sliceBytes
  /** The count for the current list item so far. Undefined outside the top-level lists. */
  let currentItemCount: number | undefined
  for (let offset = 0; offset < bytes.length; offset++) {
    const byte = bytes[offset]
    if (byte === quote) offset = endOfString(bytes, offset)
    else if (byte === closeList || byte === closeObject) {
      if (depth === 2) currentItemCount = undefined
      depth -= 1
    } else if (byte === comma || byte === openList || byte === openObject) {
      counts.all += 1
      if (currentItemCount === undefined) counts.outline += 1
      else {
        currentItemCount += 1
        counts.item = Math.max(counts.item, currentItemCount)
      }
      if (byte !== comma) depth += 1
      if (depth === 2 && (byte === openList || currentItemCount !== undefined)) currentItemCount = 0
    }
    if (offset < nextYieldOffset) continue
    nextYieldOffset = offset + sliceBytes
    yield
  }
  return counts
}

/**
 * Splits a JSON object into its top-level lists and the remaining text, the outline. In the outline, each
 * list is replaced by a placeholder with its index in `lists`. For example, `{"a":[7,8]}` has the outline
 * `{"a":[0]}`.
 */
function* splitIntoOutlineAndLists(
  bytes: Uint8Array,
): Generator<void, { outline: string; lists: readonly JsonListSlices[] }> {
  const lists: JsonListSlices[] = []
  let outline = ''
  let currentListSlices: JsonListSlices | undefined
  let sliceStart = 0
  let depth = 0
  let nextYieldOffset = sliceBytes
  for (let offset = 0; offset < bytes.length; offset++) {
    const byte = bytes[offset]
    if (byte === quote) offset = endOfString(bytes, offset)
    else if (byte === openList || byte === openObject) {
      depth += 1
      if (depth !== 2 || byte !== openList) continue
      outline += decoder.decode(bytes.subarray(sliceStart, offset + 1)) + lists.length
      currentListSlices = []
      sliceStart = offset + 1
    } else if (byte === closeList || byte === closeObject) {
      depth -= 1
      if (depth !== 1 || currentListSlices === undefined) continue
      lists.push([...currentListSlices, bytes.subarray(sliceStart, offset)])
      currentListSlices = undefined
      sliceStart = offset
    } else if (
      byte === comma &&
      depth === 2 &&
      currentListSlices !== undefined &&
      offset - sliceStart >= sliceBytes
    ) {
      currentListSlices.push(bytes.subarray(sliceStart, offset))
      sliceStart = offset + 1
    }
    if (offset < nextYieldOffset) continue
    nextYieldOffset = offset + sliceBytes
    yield
  }
  if (currentListSlices !== undefined) throw new SyntaxError('A list has no end')
  return { outline: outline + decoder.decode(bytes.subarray(sliceStart)), lists }
}

/** Returns the offset of the closing quote of the string that begins at `start`. */
function endOfString(bytes: Uint8Array, start: number): number {
  let offset = start + 1
  while (offset < bytes.length && bytes[offset] !== quote) offset += bytes[offset] === backslash ? 2 : 1
  return offset
}
