// A shape describes how a value is encoded in a command. One declaration gives both the encoder and the
// decoder, and the types check that it covers every field.
//
// All members must always accept and refuse the same commands. So if a released decoder tolerates an odd
// field, later decoders must tolerate it too.

import assert from 'node:assert/strict'
import { commandVersion, featureVersions } from '../model/features.ts'

export type Fields = readonly unknown[]

/**
 * An encoder and its decoder. `version` is the command's version. `unpack` throws an assertion error for an
 * invalid field.
 */
export type Shape<Value, Packed = unknown> = {
  pack(value: Value, version: number): Packed
  unpack(field: unknown, version: number): Value
}

/** The shape of each field of an object, in the order of the encoded array. */
export type TupleLayout<Value> = { readonly [Name in keyof Value]-?: FieldShape<Value[Name]> }

type FieldShape<Value> = Shape<Value> & { readonly firstVersion?: number; readonly isFlattened?: true }

/**
 * Decides whether an encoded array has an acceptable length. `expected` is the number of fields in the
 * layout.
 */
type FieldCountCheck = (fields: Fields, expected: number, version: number) => boolean

const exactLength: FieldCountCheck = (fields, expected) => fields.length === expected
export const anyLength: FieldCountCheck = () => true

/** The shape of a value that is encoded unchanged, and only checked when it is decoded. */
export function checkedShape<Value>(
  isValid: (field: unknown) => field is Value,
  message: string,
): Shape<Value> {
  return {
    pack: (value) => value,
    unpack(field) {
      assert(isValid(field), message)
      return field
    },
  }
}

export const text = checkedShape((field) => typeof field === 'string', 'A name must be a string')
export const bytes = checkedShape((field) => field instanceof Uint8Array, 'The field must be bytes')
export const count = checkedShape(isCount, 'A count must be a whole number')

export function countUpTo(max: number, message: string): Shape<number> {
  return checkedShape((field): field is number => isCount(field) && field <= max, message)
}

/**
 * Whether a field is a non-negative safe integer. The backup reader has its own copy of this check, so that a
 * change to the backup reader cannot change which commands the log accepts.
 */
export function isCount(field: unknown): field is number {
  return typeof field === 'number' && Number.isSafeInteger(field) && field >= 0
}

/** Adds a check to a shape's decoder. */
export function withCheck<Value, Packed>(
  { pack, unpack }: Shape<Value, Packed>,
  predicate: (value: Value, version: number) => boolean,
  message: string,
): Shape<Value, Packed> {
  return {
    pack,
    unpack(field, version) {
      const value = unpack(field, version)
      assert(predicate(value, version), message)
      return value
    },
  }
}

/** Extends a shape by one special value, which is encoded as the constant `packed`. */
export function withSpecialValue<Value, const Other>(
  shape: Shape<Value>,
  specialValue: Other,
  packed: unknown,
): Shape<Value | Other> {
  return {
    pack: (value, version) => (value === specialValue ? packed : shape.pack(value as Value, version)),
    unpack: (field, version) => (field === packed ? specialValue : shape.unpack(field, version)),
  }
}

/** Extends a shape by undefined, which is encoded as null. */
export function optional<Value>(shape: Shape<Value>): Shape<Value | undefined> {
  return withSpecialValue(shape, undefined, null)
}

/** The shape of an enumeration: each name is encoded as a fixed number. */
export function enumShape<Name extends string>(
  numbers: Readonly<Record<Name, number>>,
  message: string,
): Shape<Name> {
  const names = new Map(Object.entries(numbers).map(([name, number]) => [number, name as Name]))
  return {
    pack: (name) => numbers[name],
    unpack: (field) => names.get(field) ?? assert.fail(message),
  }
}

export function listOf<Item>(item: Shape<Item>): Shape<readonly Item[], Fields> {
  return {
    pack: (items, version) => items.map((element) => item.pack(element, version)),
    unpack: (field, version) => fieldsOf(field).map((element) => item.unpack(element, version)),
  }
}

/** Marks a field that is only encoded from the version of this feature on. */
export function sinceFeature<Value>(
  feature: keyof typeof featureVersions,
  shape: Shape<Value>,
): FieldShape<Value> {
  return { ...shape, firstVersion: featureVersions[feature] }
}

/**
 * Marks a nested object whose fields are encoded directly in the parent's array, without an array of their
 * own. When decoding, the nested object gets all array items that the parent's other fields do not use. So a
 * layout can have at most one flattened field.
 */
export function flattened<Value>(shape: Shape<Value, Fields>): FieldShape<Value> {
  return { ...shape, isFlattened: true }
}

/**
 * The shape of an object that is encoded as the array of its fields. A field that decodes to undefined is
 * omitted from the object.
 */
export function tuple<Value>(
  layout: NoInfer<TupleLayout<Value>>,
  hasLength = exactLength,
): Shape<Value, Fields> {
  const allFieldShapes = Object.entries<FieldShape<unknown>>(layout).map(([name, shape]) => ({
    name: name as keyof Value,
    shape,
  }))
  const fieldShapesByVersion = Array.from({ length: commandVersion + 1 }, (_, version) =>
    allFieldShapes.filter(({ shape }) => version >= (shape.firstVersion ?? 0)),
  )
  return {
    pack(value, version) {
      const fields: unknown[] = []
      for (const { name, shape } of fieldShapesByVersion[version] ?? allFieldShapes) {
        const field = shape.pack(value[name], version)
        if (shape.isFlattened) fields.push(...fieldsOf(field))
        else fields.push(field)
      }
      return fields
    },
    unpack(packed, version) {
      const fields = fieldsOf(packed)
      const fieldShapes = fieldShapesByVersion[version] ?? allFieldShapes
      const value: Partial<Record<keyof Value, unknown>> = {}
      let at = 0
      for (const { name, shape } of fieldShapes) {
        const fieldCount = shape.isFlattened ? Math.max(0, fields.length - fieldShapes.length + 1) : 1
        const field = shape.unpack(
          shape.isFlattened ? fields.slice(at, at + fieldCount) : fields[at],
          version,
        )
        if (field !== undefined) value[name] = field
        at += fieldCount
      }
      assert(hasLength(fields, at, version), 'An array must have the fields of its type')
      return value as Value
    },
  }
}

/**
 * The shape of a discriminated union. Each variant is encoded as an array that begins with the fixed number
 * of its type.
 */
export function variants<Union extends { readonly type: string }>(
  fieldShapes: {
    readonly [Variant in Union as Variant['type']]: readonly [number, TupleLayout<Omit<Variant, 'type'>>]
  },
  hasLength = exactLength,
): Shape<Union> {
  const shapesByNumber = new Map<unknown, Shape<{ readonly type: string }>>()
  const shapesByType = new Map<string, Shape<{ readonly type: string }>>()
  for (const [type, [number, layout]] of Object.entries<readonly [number, object]>(fieldShapes)) {
    const shape = tuple<{ type: string }>(
      { type: { pack: () => number, unpack: () => type }, ...layout },
      hasLength,
    )
    shapesByNumber.set(number, shape)
    shapesByType.set(type, shape)
  }
  const failOnUnknownType = () => assert.fail(`The type must be one of ${[...shapesByType.keys()]}`)
  return {
    pack: (value, version) => (shapesByType.get(value.type) ?? failOnUnknownType()).pack(value, version),
    unpack: (field, version) =>
      (shapesByNumber.get(fieldsOf(field)[0]) ?? failOnUnknownType()).unpack(field, version) as Union,
  }
}

export function fieldsOf(field: unknown): Fields {
  assert(Array.isArray(field), 'The field must be an array')
  return field
}
