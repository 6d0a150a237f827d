// Writes a typed value back, and changes only the fields that the caller has changed.
//
// The caller gets the schema's output, and returns the schema's input. Storing that result unchanged would
// lose the fields that the schema strips, and would convert the other fields a second time. So the result is
// compared with the output, field by field:
//
//   equal to the output        keeps its stored JSON
//   different, or removed      is written as the caller has it
//   stored, not in the output  was hidden from the caller, and stays
//   in the output, not stored  was added by the schema, and is not written
//
// The last two are guesses, because a schema that renames a field looks the same. So the schema validates
// each candidate JSON, and a guess is kept only if the caller's changes survive it.

import { jsonText } from '../operations.ts'
import {
  type Fingerprint,
  fieldOf,
  findItemsAsRead,
  fingerprintOf,
  hasFields,
  type Part,
  type PartByObject,
  parseExactly,
  partOf,
} from './parts.ts'
import { type SchemaIssue, type StandardSchema, unreadableValueError } from './schema.ts'

/** The JSON to store, and the output that a later read of that JSON returns. */
export type Encoded<Output> = { readonly text: string; readonly value: Output }

type ValidationResult<Output> =
  (Encoded<Output> & { readonly issues?: undefined }) | { readonly issues: readonly SchemaIssue[] }

/** Remembers the values that one attempt has read through one schema, and encodes their replacements. */
export class Rewriter<Output> {
  readonly #schema: StandardSchema<unknown, Output>
  readonly #origins: PartByObject = new WeakMap()

  constructor(schema: StandardSchema<unknown, Output>) {
    this.#schema = schema
  }

  /**
   * Takes a snapshot of a value that was read, before the caller can change `output`. Returns undefined if
   * the schema's output equals the stored JSON. No snapshot is needed then, because the schema has neither
   * stripped nor added a field.
   */
  remember(stored: Uint8Array, output: Output): Part | undefined {
    const text = new TextDecoder().decode(stored)
    return fingerprintOf(output) === text ? undefined : partOf(output, parseExactly(text), this.#origins)
  }

  /**
   * Returns the JSON to store for the caller's new value. `earlierSnapshot` is the snapshot of the value that
   * it replaces. The new value is copied before this method returns, so later changes have no effect. Rejects
   * with a `SchemaError`.
   */
  async encode(key: string, value: unknown, earlier: Part | undefined): Promise<Encoded<Output>> {
    const validation = await this.#chooseEncoding(new Draft({ key, value, earlier }, this.#origins))
    if (validation.issues === undefined) return validation
    throw await unreadableValueError(this.#schema, { key, value }, validation.issues)
  }

  async #chooseEncoding(draft: Draft): Promise<ValidationResult<Output>> {
    const { hidden, added, changed } = draft
    const withoutAddedFields = await this.#validateJson(draft.text(hidden, []))
    if (hidden.size + added.length === 0) return withoutAddedFields
    const withoutHiddenFields = await this.#validateJson(draft.text(new Set(), added))
    const isUnchangedAt = ({ value }: Encoded<Output>, { path, fingerprint }: ValueLocation) =>
      fingerprintOf(path.reduce<unknown>((part, name) => Object(part)[name], value)) === fingerprint
    const hasAllChanges = (validation: ValidationResult<Output>): validation is Encoded<Output> =>
      validation.issues === undefined &&
      (withoutHiddenFields.issues !== undefined ||
        changed.every(
          (location) => !isUnchangedAt(validation, location) || isUnchangedAt(withoutHiddenFields, location),
        ))
    if (hasAllChanges(withoutAddedFields)) {
      // A field that the schema has added, such as a default, is normally not stored, because the next read
      // adds it again. It is stored if that read would give another value, as with a random default, because
      // the caller may rely on the value that it has seen.
      const unstableDefaults = added.filter((location) => !isUnchangedAt(withoutAddedFields, location))
      const withUnstableDefaults =
        unstableDefaults.length === 0
          ? withoutAddedFields
          : await this.#validateJson(draft.text(hidden, unstableDefaults))
      return hasAllChanges(withUnstableDefaults) ? withUnstableDefaults : withoutAddedFields
    }
    let bestEncoding = withoutHiddenFields
    let keptHiddenFields = new Set<string>()
    for (const name of hidden) {
      const candidateHiddenFields = new Set([...keptHiddenFields, name])
      const validation = await this.#validateJson(draft.text(candidateHiddenFields, added))
      if (hasAllChanges(validation)) {
        bestEncoding = validation
        keptHiddenFields = candidateHiddenFields
      }
    }
    return bestEncoding
  }

  async #validateJson(text: string): Promise<ValidationResult<Output>> {
    const result = await this.#schema['~standard'].validate(JSON.parse(text))
    return result.issues === undefined ? { text, value: result.value } : result
  }
}

type Path = readonly (string | number)[]

/** A path in the caller's value, and the fingerprint that the schema's output had at that path. */
type ValueLocation = { readonly path: Path; readonly fingerprint: Fingerprint }

/** The caller's value, with the stored JSON in place of every unchanged part. */
class Draft {
  /** The names of the stored fields that the schema has stripped, so that the caller has not seen them. */
  readonly hidden = new Set<string>()
  readonly added: ValueLocation[] = []
  readonly changed: ValueLocation[] = []
  readonly #key: string
  readonly #origins: PartByObject
  readonly #mergedValue: unknown
  /**
   * Selects which of the fields that the schema has stripped or added are written by the current
   * serialization. Each such field looks itself up here in its `toJSON` method, and is left out if it is
   * missing.
   */
  #includedFields: ReadonlySet<string | ValueLocation> = new Set()

  constructor(
    {
      key,
      value,
      earlier,
    }: { readonly key: string; readonly value: unknown; readonly earlier?: Part | undefined },
    origins: PartByObject,
  ) {
    this.#key = key
    this.#origins = origins
    // A value without a fingerprint may have a cycle, on which the merge below would never end. `jsonText` is
    // called only to throw the error for such a value.
    if (fingerprintOf(value) === undefined) jsonText(key, value)
    this.#mergedValue = this.#merge(value, earlier, [])
  }

  text(hidden: Iterable<string>, added: readonly ValueLocation[]): string {
    this.#includedFields = new Set([...hidden, ...added])
    return jsonText(this.#key, this.#mergedValue)
  }

  #merge(value: unknown, positional: Part | undefined, path: Path): unknown {
    const earlier = this.#origins.get(Object(value)) ?? positional
    if (earlier?.fingerprint !== undefined && fingerprintOf(value) === earlier.fingerprint) {
      if (earlier.stored !== undefined) return earlier.stored
      if (typeof path.at(-1) === 'string')
        return this.#addedField(value, { path, fingerprint: earlier.fingerprint })
    } else if (earlier !== undefined) this.changed.push({ path, fingerprint: earlier.fingerprint })
    if (hasFields(value)) return this.#mergeFields(value, earlier, path)
    if (!Array.isArray(value)) return copyOf(value)
    const list = [...value]
    const items = earlier?.items === undefined ? [] : findItemsAsRead(list, earlier.items, this.#origins)
    return list.map((item, at) => this.#merge(item, items[at], [...path, at]))
  }

  #mergeFields(value: Readonly<Record<string, unknown>>, earlier: Part | undefined, path: Path): object {
    const stored = hasFields(earlier?.stored) ? earlier.stored : {}
    const visibleFieldNames = new Set([...Object.keys(value), ...(earlier?.fields?.keys() ?? [])])
    const fields = Array.from(new Set([...Object.keys(stored), ...visibleFieldNames]), (name) => {
      if (visibleFieldNames.has(name))
        return [name, this.#merge(fieldOf(value, name), earlier?.fields?.get(name), [...path, name])]
      this.hidden.add(name)
      return [name, this.#optionalField(name, stored[name])]
    })
    return Object.fromEntries(fields)
  }

  #addedField(value: unknown, location: ValueLocation): unknown {
    // A field that the schema has added is not stored if JSON cannot represent its value, such as a `bigint`
    // or a `Set`. The fingerprint marks such values with NUL. Nothing is lost, because the schema adds the
    // field again at the next read.
    if (value === undefined || location.fingerprint?.includes('"\\u0000')) return undefined
    this.added.push(location)
    return this.#optionalField(location, copyOf(value))
  }

  #optionalField(choice: string | ValueLocation, value: unknown): object {
    return { toJSON: () => (this.#includedFields.has(choice) ? value : undefined) }
  }
}

function copyOf(value: unknown): unknown {
  if (typeof value !== 'object') return value
  const text: string | undefined = JSON.stringify(value)
  return text === undefined ? undefined : JSON.parse(text)
}
