// Gives entries and events their `text()` and `json()`.

/**
 * Decodes the `value` of an entry or event. A copy made by spreading or cloning has the data, but not these
 * methods.
 */
export type ValueReaders = {
  /** The value as text. Throws a `TypeError` when it is not UTF-8. */
  text(): string
  /** The value parsed as JSON. Throws a `SyntaxError` when it is not JSON. `T` is not checked. */
  json<T = unknown>(): T
}

type KeyAndValue = { readonly key: string; readonly value: Uint8Array }

const utf8Decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

/** Throws a `TypeError` when the value is not UTF-8. */
export function textOf({ key, value }: KeyAndValue): string {
  try {
    return utf8Decoder.decode(value)
  } catch (cause) {
    throw new TypeError(`The value of ${JSON.stringify(key)} is not UTF-8; read it with get`, { cause })
  }
}

/** Throws a `SyntaxError` when the value is not JSON. */
export function jsonOf<T>(entry: KeyAndValue): T {
  const jsonSource = textOf(entry)
  try {
    return JSON.parse(jsonSource)
  } catch (cause) {
    throw new SyntaxError(`The value of ${JSON.stringify(entry.key)} is not JSON`, { cause })
  }
}

function text(this: KeyAndValue): string {
  return textOf(this)
}

function json(this: KeyAndValue): unknown {
  return jsonOf(this)
}

const textProperty = { value: text, writable: true, configurable: true }
const jsonProperty = { value: json, writable: true, configurable: true }

/**
 * Adds `text()` and `json()` to the object, and returns it. The methods are non-enumerable own properties, so
 * that the object still compares, clones and serializes like a plain object.
 */
export function withValueReaders<const Data extends KeyAndValue>(data: Data): Data & ValueReaders {
  Object.defineProperty(data, 'text', textProperty)
  return Object.defineProperty(data, 'json', jsonProperty) as Data & ValueReaders
}
