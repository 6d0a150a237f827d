// A store whose values have one shape: JSON that a schema checks. Works with any library that implements Standard Schema.

import { TrivetError } from '../protocol/errors.ts'
import type { Deleted, Written } from '../protocol/keys.ts'
import type { KeyCount } from '../protocol/levels.ts'
import type { ChangeInfo, HistoryOptions, StoreHistory, Version } from './history-types.ts'
import type { CountOptions } from './levels.ts'
import type { Decode } from './mirror/contents.ts'
import type { Mirror, MirrorOptions } from './mirror/types.ts'
import { asJson, jsonText, jsonType, listed, wellFormed } from './operations.ts'
import type {
  DeleteOptions,
  Entry,
  EntryHead,
  KeysOptions,
  KeyValueStore,
  ListOptions,
  ManyOptions,
  Page,
  ReadOptions,
  SetManyOptions,
  SetOptions,
  TouchOptions,
  WatchOptions,
} from './types.ts'
import type { KeyUpdate, Updated, UpdateOptions, Updater } from './update.ts'
import { type TypedWatchEvent, typedWatch } from './watch/typed-watch.ts'

/** The part of Standard Schema (standardschema.dev, version 1) that is used here. */
export type StandardSchema<Input = unknown, Output = Input> = {
  readonly '~standard': {
    readonly version: 1
    readonly vendor: string
    readonly validate: (value: unknown) => SchemaResult<Output> | Promise<SchemaResult<Output>>
    readonly types?: { readonly input: Input; readonly output: Output } | undefined
  }
}

type SchemaResult<Output> =
  { readonly value: Output; readonly issues?: undefined } | { readonly issues: readonly SchemaIssue[] }

export type SchemaIssue = {
  readonly message: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

export type TypedOptions = {
  /** Put before every key. The keys that methods return do not have it. */
  readonly prefix?: string | undefined
}

export type TypedEntry<T> = EntryHead & { readonly value: T }

type TypedVersion<T> = Omit<Version, 'value'> & { readonly value?: T }

/** A change in the history. Its versions have a `value` with `values: true`, unless the value was purged or is invalid. */
export type TypedChange<T> = ChangeInfo & {
  readonly key: string
  readonly before?: TypedVersion<T>
  readonly after?: TypedVersion<T>
}

type InvalidOptions = {
  /** Gets the error of each stored value that does not match the schema, and the value is left out. By default the call rejects. */
  readonly onInvalid?: ((error: SchemaError) => void) | undefined
}

/** What a transaction needs of a typed store. */
export type TypedBinding<Output> = {
  readonly store: string
  readonly prefix: string
  validate(key: string, value: unknown): Promise<Output>
  decode(entry: Entry): Promise<TypedEntry<Output>>
}

/** What a typed store needs of its store. */
type BaseStore = KeyValueStore &
  StoreHistory & {
    count(options: CountOptions): Promise<KeyCount>
    mirrorDecoded<Output>(decode: Decode<Output>, options: MirrorOptions): Promise<Mirror<Output>>
    updateKey(request: Omit<KeyUpdate, 'store'>, options: UpdateOptions): Promise<Updated | undefined>
  }

/** A value does not match its schema: either the value to be set, or a stored one. */
export class SchemaError extends TypeError {
  override readonly name = 'SchemaError'
  readonly key: string
  readonly issues: readonly SchemaIssue[]

  constructor(key: string, issues: readonly SchemaIssue[]) {
    super(
      `The value of ${JSON.stringify(key)} does not match its schema: ${issues.map(issueText).join('; ')}`,
    )
    this.key = key
    this.issues = issues
  }
}

/**
 * A view of a store through a schema. `set` checks a value and stores it as given. Reads check the stored value,
 * because others may have written it, and return the schema's output. Both reject with a `SchemaError` when the value
 * does not fit.
 *
 * ```ts
 * const carts = store.typed(z.object({ items: z.array(z.string()) }), { prefix: 'cart/' })
 * await carts.set('c1', { items: ['pear'] })
 * ```
 */
export class TypedStore<Input, Output> {
  /** For transactions. Programs do not need it. */
  readonly binding: TypedBinding<Output>
  readonly #store: BaseStore
  readonly #schema: StandardSchema<Input, Output>
  readonly #prefix: string

  constructor(store: BaseStore, schema: StandardSchema<Input, Output>, { prefix = '' }: TypedOptions = {}) {
    this.#store = store
    this.#schema = schema
    this.#prefix = prefix
    this.binding = {
      store: store.name,
      prefix,
      validate: (key, value) => this.#check(key, value),
      decode: (entry) => this.#read(entry),
    }
  }

  async get(key: string, options: ReadOptions = {}): Promise<Output | undefined> {
    return (await this.getEntry(key, options))?.value
  }

  async getEntry(key: string, options: ReadOptions = {}): Promise<TypedEntry<Output> | undefined> {
    const entry = await this.#store.getEntry(this.#prefix + key, options)
    return entry === undefined ? undefined : this.#read(entry)
  }

  async set(key: string, value: Input, options: SetOptions = {}): Promise<Written> {
    await this.#check(key, value)
    return this.#store.setJson(this.#prefix + key, value, options)
  }

  /**
   * Like `Store.update`, but `change` gets the current value and returns the new one.
   *
   * ```ts
   * await carts.update('c1', (cart) => ({ items: [...(cart?.items ?? []), 'pear'] }))
   * ```
   */
  update(key: string, change: Updater<Output, Input>, options?: UpdateOptions): Promise<Updated<Output>>
  update(
    key: string,
    change: Updater<Output, Input | undefined>,
    options?: UpdateOptions,
  ): Promise<Updated<Output> | undefined>
  async update(
    key: string,
    change: Updater<Output, Input | undefined>,
    options: UpdateOptions = {},
  ): Promise<Updated<Output> | undefined> {
    // Remembered from the last attempt, because nothing may fail after the write.
    let last: { readonly value: Output } | undefined
    const changeText = async (entry: Entry | undefined) => {
      last = entry && { value: await this.#parse(key, entry.value) }
      const next = await change(last?.value)
      if (next === undefined) return undefined
      const text = jsonText(key, next)
      last = { value: await this.#check(key, JSON.parse(text)) }
      return text
    }
    const request = {
      key: this.#prefix + wellFormed(key, 'key', 'invalid-key'),
      change: changeText,
      newContentType: jsonType,
    }
    const updated = await this.#store.updateKey(request, options)
    return updated && last && { ...updated, key, value: last.value }
  }

  async delete(key: string, options: DeleteOptions = {}): Promise<Deleted> {
    return this.#store.delete(this.#prefix + key, options)
  }

  async exists(key: string, options: ReadOptions = {}): Promise<boolean> {
    return this.#store.exists(this.#prefix + key, options)
  }

  async touch(key: string, options: TouchOptions): Promise<{ readonly expires?: Date } | undefined> {
    return this.#store.touch(this.#prefix + key, options)
  }

  /** One value for each key, in order, all from one revision. Undefined for missing keys. */
  async getMany(
    keys: Iterable<string>,
    options: ManyOptions & ReadOptions = {},
  ): Promise<(Output | undefined)[]> {
    const names = [...listed(keys, 'keys')]
    const values = await this.#store.getMany(
      names.map((key) => this.#prefix + key),
      options,
    )
    return Promise.all(
      values.map((value, index) =>
        value === undefined ? undefined : this.#parse(names[index] ?? '', value),
      ),
    )
  }

  /** Sets all values or none. */
  async setMany(
    entries: Iterable<readonly [key: string, value: Input]>,
    options: SetManyOptions = {},
  ): Promise<{ readonly revision: number }> {
    const rows = [...entries]
    await Promise.all(rows.map(([key, value]) => this.#check(key, value)))
    const made = rows.map(([key, value]) => [this.#prefix + key, jsonText(key, value)] as const)
    return this.#store.setMany(made, asJson(options))
  }

  /** `prefix`, `start` and `end` refer to keys without the prefix of this view. */
  async *getKeys(options: KeysOptions = {}): AsyncGenerator<string, void, undefined> {
    for await (const key of this.#store.getKeys(this.#within(options))) yield key.slice(this.#prefix.length)
  }

  async *entries({
    onInvalid,
    ...options
  }: KeysOptions & InvalidOptions = {}): AsyncGenerator<TypedEntry<Output>, void, undefined> {
    for await (const entry of this.#store.entries(this.#within(options))) {
      const typed = await unlessInvalid(this.#read(entry), onInvalid)
      if (typed !== undefined) yield typed
    }
  }

  /** One page. With `onInvalid` it may have fewer entries than `limit`, even none, and still a cursor. */
  async list({
    onInvalid,
    ...options
  }: ListOptions & InvalidOptions = {}): Promise<Page<TypedEntry<Output>>> {
    const page = await this.#store.list(this.#within(options))
    const entries = await Promise.all(
      page.entries.map((entry) => unlessInvalid(this.#read(entry), onInvalid)),
    )
    return { ...page, entries: entries.filter((entry) => entry !== undefined) }
  }

  /** Counts keys without reading their values, so invalid values count too. */
  async count(options: CountOptions = {}): Promise<KeyCount> {
    const count = await this.#store.count(this.#within(options))
    const prefixes = count.prefixes?.map((row) => ({ ...row, prefix: row.prefix.slice(this.#prefix.length) }))
    return { ...count, ...(prefixes && { prefixes }) }
  }

  /** Like `Store.history`. A value from before a change of the schema may be invalid: see `onInvalid`. */
  async *history({
    onInvalid,
    ...options
  }: HistoryOptions & InvalidOptions = {}): AsyncGenerator<TypedChange<Output>, void, undefined> {
    const selection =
      options.key === undefined
        ? { prefix: this.#prefix + (options.prefix ?? '') }
        : { key: this.#prefix + options.key }
    for await (const { before, after, ...change } of this.#store.history({ ...options, ...selection })) {
      const key = change.key.slice(this.#prefix.length)
      const typed = async ({ value, ...version }: Version): Promise<TypedVersion<Output>> => {
        const parsed = value && (await unlessInvalid(this.#parse(key, value), onInvalid))
        return parsed === undefined ? version : { ...version, value: parsed }
      }
      yield {
        ...change,
        key,
        ...(before && { before: await typed(before) }),
        ...(after && { after: await typed(after) }),
      }
    }
  }

  /** Like `Store.watch`. If `onInvalid` leaves out the last change of a revision, a `progress` takes its place. */
  watch({
    onInvalid,
    ...options
  }: WatchOptions & InvalidOptions = {}): AsyncIterable<TypedWatchEvent<Output>> {
    const within = (names: WatchOptions['key']) => [names ?? []].flat().map((name) => this.#prefix + name)
    const [prefix, key] = [within(options.prefix), within(options.key)]
    if (prefix.length + key.length === 0) prefix.push(this.#prefix)
    return typedWatch(this.#store.watch({ ...options, prefix, key }), {
      prefix: this.#prefix,
      decode: (entry) => unlessInvalid(this.#read(entry), onInvalid),
    })
  }

  /** Like `Store.mirror` with this schema. The mirror names keys without the prefix of this view, and without its own. */
  async mirror(options: MirrorOptions = {}): Promise<Mirror<Output>> {
    // Checked first, because a mirror would only report each value, and stay empty.
    if (typeof this.#schema?.['~standard']?.validate !== 'function')
      throw new TrivetError('invalid-request', 'schema must be a Standard Schema, such as one of zod', {
        field: 'schema',
      })
    const prefix = this.#prefix + wellFormed(options.prefix ?? '', 'prefix')
    return this.#store.mirrorDecoded((entry, key) => this.#parse(key, entry.value), { ...options, prefix })
  }

  #within<Options extends KeysOptions>(options: Options): Options {
    const { prefix, start, end } = options
    return {
      ...options,
      prefix: this.#prefix + (prefix ?? ''),
      start: start ? this.#prefix + start : undefined,
      end: end ? this.#prefix + end : undefined,
    }
  }

  async #check(key: string, value: unknown): Promise<Output> {
    const result = await this.#schema['~standard'].validate(value)
    if (result.issues !== undefined) throw new SchemaError(key, result.issues)
    return result.value
  }

  async #read(entry: Entry): Promise<TypedEntry<Output>> {
    const key = entry.key.slice(this.#prefix.length)
    return { ...entry, key, value: await this.#parse(key, entry.value) }
  }

  async #parse(key: string, value: Uint8Array): Promise<Output> {
    let parsed: unknown
    try {
      parsed = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(value))
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error)
      throw new SchemaError(key, [{ message: `it is not JSON (${reason})` }])
    }
    return this.#check(key, parsed)
  }
}

async function unlessInvalid<T>(
  reading: Promise<T>,
  onInvalid: InvalidOptions['onInvalid'],
): Promise<T | undefined> {
  try {
    return await reading
  } catch (error) {
    if (onInvalid === undefined || !(error instanceof SchemaError)) throw error
    onInvalid(error)
    return undefined
  }
}

function issueText({ message, path = [] }: SchemaIssue): string {
  const names = path.map((part) => String(typeof part === 'object' ? part.key : part))
  return names.length === 0 ? message : `${names.join('.')}: ${message}`
}
