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
  isPlainObject,
  type PartSnapshot,
  parseExactly,
  type SnapshotByObject,
  snapshotOfPart,
} from './parts.ts'
import { type SchemaIssue, type StandardSchema, unreadableValueError } from './schema.ts'

/** The JSON to store, and the output that a later read of that JSON returns. */
export type EncodedValue<Output> = { readonly text: string; readonly value: Output }

type ValidationResult<Output> =
  (EncodedValue<Output> & { readonly issues?: undefined }) | { readonly issues: readonly SchemaIssue[] }

/** Remembers the values that one attempt has read through one schema, and encodes their replacements. */
export class ValueRewriter<Output> {
  readonly #schema: StandardSchema<unknown, Output>
  readonly #snapshotByObject: SnapshotByObject = new WeakMap()

  constructor(schema: StandardSchema<unknown, Output>) {
    this.#schema = schema
  }

  /**
   * Takes a snapshot of a value that was read, before the caller can change `output`. Returns undefined if
   * the schema's output equals the stored JSON. No snapshot is needed then, because the schema has neither
   * stripped nor added a field.
   */
  remember(stored: Uint8Array, output: Output): PartSnapshot | undefined {
    const text = new TextDecoder().decode(stored)
    return fingerprintOf(output) === text
      ? undefined
      : snapshotOfPart(output, parseExactly(text), this.#snapshotByObject)
  }

  /**
   * Returns the JSON to store for the caller's new value. `earlierSnapshot` is the snapshot of the value that
   * it replaces. The new value is copied before this method returns, so later changes have no effect. Rejects
   * with a `SchemaError`.
   */
  async encode(
    key: string,
    value: unknown,
    earlierSnapshot: PartSnapshot | undefined,
  ): Promise<EncodedValue<Output>> {
    const validation = await this.#chooseEncoding(
      new JsonDraft({ key, value, earlier: earlierSnapshot }, this.#snapshotByObject),
    )
    if (validation.issues === undefined) return validation
    throw await unreadableValueError(this.#schema, { key, value }, validation.issues)
  }

  async #chooseEncoding(draft: JsonDraft): Promise<ValidationResult<Output>> {
    const { hiddenFields, addedFields, changedFields } = draft
    const withoutAddedFields = await this.#validateJson(draft.text(hiddenFields, []))
    if (hiddenFields.size + addedFields.length === 0) return withoutAddedFields
    const withoutHiddenFields = await this.#validateJson(draft.text(new Set(), addedFields))
    const isUnchangedAt = ({ value }: EncodedValue<Output>, { path, fingerprint }: ValueLocation) =>
      fingerprintOf(path.reduce<unknown>((part, name) => Object(part)[name], value)) === fingerprint
    const hasAllChanges = (validation: ValidationResult<Output>): validation is EncodedValue<Output> =>
      validation.issues === undefined &&
      (withoutHiddenFields.issues !== undefined ||
        changedFields.every(
          (location) => !isUnchangedAt(validation, location) || isUnchangedAt(withoutHiddenFields, location),
        ))
    if (hasAllChanges(withoutAddedFields)) {
      // A field that the schema has added, such as a default, is normally not stored, because the next read
      // adds it again. It is stored if that read would give another value, as with a random default, because
      // the caller may rely on the value that it has seen.
      const unstableDefaults = addedFields.filter((location) => !isUnchangedAt(withoutAddedFields, location))
      const withUnstableDefaults =
        unstableDefaults.length === 0
          ? withoutAddedFields
          : await this.#validateJson(draft.text(hiddenFields, unstableDefaults))
      return hasAllChanges(withUnstableDefaults) ? withUnstableDefaults : withoutAddedFields
    }
    let bestEncoding = withoutHiddenFields
    let keptHiddenFields = new Set<string>()
    for (const name of hiddenFields) {
      const candidateHiddenFields = new Set([...keptHiddenFields, name])
      const validation = await this.#validateJson(draft.text(candidateHiddenFields, addedFields))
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

type ValuePath = readonly (string | number)[]

/** A path in the caller's value, and the fingerprint that the schema's output had at that path. */
type ValueLocation = { readonly path: ValuePath; readonly fingerprint: Fingerprint }

/** The caller's value, with the stored JSON in place of every unchanged part. */
class JsonDraft {
  /** The names of the stored fields that the schema has stripped, so that the caller has not seen them. */
  readonly hiddenFields = new Set<string>()
  readonly addedFields: ValueLocation[] = []
  readonly changedFields: ValueLocation[] = []
  readonly #key: string
  readonly #snapshotByObject: SnapshotByObject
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
      earlier: earlierSnapshot,
    }: { readonly key: string; readonly value: unknown; readonly earlier?: PartSnapshot | undefined },
    snapshotByObject: SnapshotByObject,
  ) {
    this.#key = key
    this.#snapshotByObject = snapshotByObject
    // A value without a fingerprint may have a cycle, on which the merge below would never end. `jsonText` is
    // called only to throw the error for such a value.
    if (fingerprintOf(value) === undefined) jsonText(key, value)
    this.#mergedValue = this.#merge(value, earlierSnapshot, [])
  }

  text(hiddenFields: Iterable<string>, addedFields: readonly ValueLocation[]): string {
    this.#includedFields = new Set([...hiddenFields, ...addedFields])
    return jsonText(this.#key, this.#mergedValue)
  }

  #merge(value: unknown, snapshotAtPath: PartSnapshot | undefined, path: ValuePath): unknown {
    const earlierSnapshot = this.#snapshotByObject.get(Object(value)) ?? snapshotAtPath
    if (earlierSnapshot?.fingerprint !== undefined && fingerprintOf(value) === earlierSnapshot.fingerprint) {
      if (earlierSnapshot.stored !== undefined) return earlierSnapshot.stored
      if (typeof path.at(-1) === 'string')
        return this.#addedField(value, { path, fingerprint: earlierSnapshot.fingerprint })
    } else if (earlierSnapshot !== undefined)
      this.changedFields.push({ path, fingerprint: earlierSnapshot.fingerprint })
    if (isPlainObject(value)) return this.#mergeFields(value, earlierSnapshot, path)
    if (!Array.isArray(value)) return copyThroughJson(value)
    const currentItems = [...value]
    const itemSnapshots =
      earlierSnapshot?.items === undefined
        ? []
        : findItemsAsRead(currentItems, earlierSnapshot.items, this.#snapshotByObject)
    return currentItems.map((item, index) => this.#merge(item, itemSnapshots[index], [...path, index]))
  }

  #mergeFields(
    value: Readonly<Record<string, unknown>>,
    earlierSnapshot: PartSnapshot | undefined,
    path: ValuePath,
  ): object {
    const stored = isPlainObject(earlierSnapshot?.stored) ? earlierSnapshot.stored : {}
    const visibleFieldNames = new Set([...Object.keys(value), ...(earlierSnapshot?.fields?.keys() ?? [])])
    const fields = Array.from(new Set([...Object.keys(stored), ...visibleFieldNames]), (name) => {
      if (visibleFieldNames.has(name))
        return [name, this.#merge(fieldOf(value, name), earlierSnapshot?.fields?.get(name), [...path, name])]
      this.hiddenFields.add(name)
      return [name, this.#selectableField(name, stored[name])]
    })
    return Object.fromEntries(fields)
  }

  #addedField(value: unknown, location: ValueLocation): unknown {
    // A field that the schema has added is not stored if JSON cannot represent its value, such as a `bigint`
    // or a `Set`. The fingerprint marks such values with NUL. Nothing is lost, because the schema adds the
    // field again at the next read.
    if (value === undefined || location.fingerprint?.includes('"\\u0000')) return undefined
    this.addedFields.push(location)
    return this.#selectableField(location, copyThroughJson(value))
  }

  #selectableField(fieldId: string | ValueLocation, value: unknown): object {
    return { toJSON: () => (this.#includedFields.has(fieldId) ? value : undefined) }
  }
}

function copyThroughJson(value: unknown): unknown {
  if (typeof value !== 'object') return value
  const text: string | undefined = JSON.stringify(value)
  return text === undefined ? undefined : JSON.parse(text)
}
