// Builds JSON schemas that carry the TypeScript type of their values. Import it as `Type`.
//
// This file replaces the builder of the typebox library, and builds the same schemas. That builder loads 430
// modules, which take 6 MB in every node. The SDK uses this file too. To keep the SDK's bundles small, the
// file imports nothing, and marks its functions as free of side effects, so that a bundler drops unused
// schemas.

/** The JSON Schema keywords that describe a value's structure. */
export type Keywords = {
  readonly type?: string
  readonly enum?: readonly string[]
  readonly items?: Keywords
  readonly properties?: Readonly<Record<string, Keywords>>
  readonly required?: readonly string[]
}

/**
 * A JSON schema whose values have the type `Value`. The property `~unsafe` exists only for the compiler.
 * Typebox and Fastify read the value type from it.
 */
export type Schema<Value = unknown> = Keywords & { readonly '~unsafe': Value }

type OptionalMarker = { readonly '~optional': true }

export type OptionalSchema<S extends Schema> = S & OptionalMarker

export type Properties = Readonly<Record<string, Schema>>

/** @public Exported because the generated declaration files refer to it. */
export interface ArraySchema<S extends Schema> extends Schema<readonly Static<S>[]> {
  readonly items: S
}

export interface ObjectSchema<P extends Properties> extends Schema<ObjectOf<P>> {
  readonly properties: P
}

/**
 * The TypeScript type of a schema's values. Its fields keep the comments of the schema's properties, so that
 * editors show them.
 *
 * There is one exception: generated `.d.ts` files lose the comments of properties that were added to a schema
 * with `...`. The SDK's exported types therefore intersect this type with the type of those properties.
 */
export type Static<S extends Schema> = S['~unsafe']

type OptionalNames<P> = { [Name in keyof P]: P[Name] extends OptionalMarker ? Name : never }[keyof P]

type ValuesOf<P extends Properties> = { [Name in keyof P]: Static<P[Name]> }

type ObjectOf<P extends Properties> = Flattened<
  Partial<Pick<ValuesOf<P>, OptionalNames<P>>> & Omit<ValuesOf<P>, OptionalNames<P>>
>

type Flattened<Shape> = { readonly [Name in keyof Shape]: Shape[Name] } & {}

/**
 * The type `Value` with the types of some fields replaced, at any depth. For example,
 * `Replaced<Entry, { time: Date }>` gives every field named `time` the type `Date`.
 */
export type Replaced<Value, Replacements> = Value extends readonly (infer Item)[]
  ? readonly Replaced<Item, Replacements>[]
  : Value extends object
    ? {
        [Name in keyof Value]: Name extends keyof Replacements
          ? Replacements[Name]
          : Replaced<Value[Name], Replacements>
      }
    : Value

const asSchema = <S extends Schema>(keywords: object) => keywords as S

/* @__NO_SIDE_EFFECTS__ */
const array = <S extends Schema>(items: S, options?: object): ArraySchema<S> =>
  asSchema({ type: 'array', items, ...options })

/* @__NO_SIDE_EFFECTS__ */
const boolean = (options?: object): Schema<boolean> => asSchema({ type: 'boolean', ...options })

/* @__NO_SIDE_EFFECTS__ */
export const Enum = <const Value extends string>(values: readonly Value[], options?: object): Schema<Value> =>
  asSchema({ enum: values, ...options })

/* @__NO_SIDE_EFFECTS__ */
export const Integer = (options?: object): Schema<number> => asSchema({ type: 'integer', ...options })

/* @__NO_SIDE_EFFECTS__ */
export const Literal = <Value extends string | number | boolean>(
  value: Value,
  options?: object,
): Schema<Value> => asSchema({ type: typeof value, const: value, ...options })

export const Null = (): Schema<null> => asSchema({ type: 'null' })

/* @__NO_SIDE_EFFECTS__ */
const number = (options?: object): Schema<number> => asSchema({ type: 'number', ...options })

/* @__NO_SIDE_EFFECTS__ */
const object = <P extends Properties>(properties: P, options?: object): ObjectSchema<P> => {
  const required = Object.keys(properties).filter(
    (name) => !Object.hasOwn(properties[name] ?? {}, '~optional'),
  )
  return asSchema({ type: 'object', ...(required.length === 0 ? {} : { required }), properties, ...options })
}

/** `~optional` is not enumerable, because it is no keyword of JSON Schema. */
/* @__NO_SIDE_EFFECTS__ */
export const Optional = <S extends Schema>(schema: S): OptionalSchema<S> =>
  asSchema(Object.defineProperty({ ...schema }, '~optional', { value: true }))

/* @__NO_SIDE_EFFECTS__ */
const string = (options?: object): Schema<string> => asSchema({ type: 'string', ...options })

/* @__NO_SIDE_EFFECTS__ */
export const Union = <S extends Schema>(anyOf: readonly S[], options?: object): Schema<Static<S>> =>
  asSchema({ anyOf, ...options })

/* @__NO_SIDE_EFFECTS__ */
export const Unknown = (options?: object): Schema => asSchema({ ...options })

export { array as Array, boolean as Boolean, number as Number, object as Object, string as String }
