// The shapes (encoder and decoder pairs) of the two script commands, `evaluate` and `writeSet`.

import { maxExpiryTime, maxScriptKeys, maxScriptListings } from '../model/bounds.ts'
import {
  countOfType,
  EncodedWriteSetList,
  type EvaluateCommand,
  type Expectation,
  type ScriptWrite,
  type WriteSetCommand,
  type WriteSetParts,
} from '../model/scripts.ts'
import { boundedKeyShape } from './command-shapes.ts'
import {
  anyLength,
  bytes,
  count,
  fieldsOf,
  listOf,
  optional,
  type Shape,
  text,
  tuple,
  variants,
  withCheck,
} from './shape.ts'

export const expectationNumbers = { exists: 1, revision: 2, content: 3, listing: 4 } as const

/**
 * A list of at most this many expectations or writes is decoded into objects at once. A longer list stays
 * encoded to save memory, and is decoded on each iteration.
 */
const maxItemsToDecodeEagerly = 4

const scriptLimitErrorMessage = 'A script must be within its limits'

const keyShape = boundedKeyShape('A key must not exceed its limit')
const flagShape: Shape<boolean> = { pack: (value) => value, unpack: (field) => field === true }
const expiryShape = optional(
  withCheck(
    count,
    (time) => time > 0 && time <= maxExpiryTime,
    'expires must be a time that a record can hold',
  ),
)

const expectationShape = variants<Expectation>(
  {
    exists: [expectationNumbers.exists, { key: keyShape, exists: flagShape }],
    revision: [expectationNumbers.revision, { key: keyShape, expires: expiryShape, revision: count }],
    content: [
      expectationNumbers.content,
      { key: keyShape, expires: expiryShape, size: count, fingerprint: bytes, contentType: text },
    ],
    listing: [expectationNumbers.listing, { key: keyShape, digest: bytes }],
  },
  anyLength,
)

/**
 * A delete is encoded as its key alone, and a set as an array. The encoder is handwritten for speed, because
 * a script may write very many keys.
 */
const scriptWriteShape: Shape<ScriptWrite> = {
  pack: (item) =>
    item.type === 'delete' ? item.key : [item.key, item.value, item.contentType, item.expires ?? null],
  unpack(field, version) {
    if (!Array.isArray(field)) return { type: 'delete', key: keyShape.unpack(field, version) }
    return {
      type: 'set',
      key: keyShape.unpack(field[0], version),
      value: bytes.unpack(field[1], version),
      contentType: text.unpack(field[2], version),
      expires: expiryShape.unpack(field[3], version),
    }
  },
}

/**
 * The shape of a list of expectations or writes. The fast decoder `readWriteSetFields` delivers an
 * `EncodedWriteSetList` whose items it has already validated, so they are not checked again.
 */
function writeSetListShape<Part extends ScriptWrite | Expectation>(
  part: Shape<Part>,
): Shape<WriteSetParts<Part>> {
  return {
    pack: (parts, version) => Array.from(parts, (item) => part.pack(item, version)),
    unpack(list, version) {
      if (!(list instanceof EncodedWriteSetList))
        return fieldsOf(list).map((item) => part.unpack(item, version))
      return list.length > maxItemsToDecodeEagerly ? list : [...list]
    },
  }
}

export const evaluateShape = tuple<Omit<EvaluateCommand, 'type'>>({
  token: text,
  store: text,
  keys: withCheck(listOf(keyShape), ({ length }) => length <= maxScriptKeys, scriptLimitErrorMessage),
  holdMs: count,
  isExclusive: flagShape,
  request: bytes,
})

export const writeSetShape = withCheck(
  tuple<Omit<WriteSetCommand, 'type'>>({
    token: text,
    store: text,
    expected: writeSetListShape(expectationShape),
    steps: listOf(
      withCheck(writeSetListShape(scriptWriteShape), ({ length }) => length > 0, 'Every step must write'),
    ),
    reply: bytes,
  }),
  isWithinLimits,
  scriptLimitErrorMessage,
)

function isWithinLimits({ expected, steps }: Omit<WriteSetCommand, 'type'>): boolean {
  const listingCount = countOfType(expected, 'listing')
  return (
    listingCount <= maxScriptListings &&
    expected.length - listingCount <= maxScriptKeys &&
    steps.reduce((sum, { length }) => sum + length, 0) <= maxScriptKeys
  )
}
