// Gives entries and events their `text()` and `json()`.

/** Decodes the `value` of an entry or event. A copy made by spreading or cloning has the data, but not these methods. */
export type ValueReaders = {
  /** The value as text. Throws a `TypeError` when it is not UTF-8. */
  text(): string
  /** The value parsed as JSON. Throws a `SyntaxError` when it is not JSON. `T` is not checked. */
  json<T = unknown>(): T
}

type KeyAndValue = { readonly key: string; readonly value: Uint8Array }

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

function text(this: KeyAndValue): string {
  try {
    return utf8.decode(this.value)
  } catch (cause) {
    throw new TypeError(`The value of ${JSON.stringify(this.key)} is not UTF-8; read it with get`, { cause })
  }
}

function json(this: KeyAndValue): unknown {
  const source = text.call(this)
  try {
    return JSON.parse(source)
  } catch (cause) {
    throw new SyntaxError(`The value of ${JSON.stringify(this.key)} is not JSON`, { cause })
  }
}

const textProperty = { value: text, writable: true, configurable: true }
const jsonProperty = { value: json, writable: true, configurable: true }

/**
 * Adds `text()` and `json()` to the object, and returns it. They are hidden own properties and not a prototype, because
 * the object must still equal, clone and serialize like a plain one.
 */
export function withReaders<const Data extends KeyAndValue>(data: Data): Data & ValueReaders {
  Object.defineProperty(data, 'text', textProperty)
  return Object.defineProperty(data, 'json', jsonProperty) as Data & ValueReaders
}
