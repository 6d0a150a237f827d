// Encodes the operations of a transaction's branch. A branch is an array of these elements:
//
//   operation   [type code, store, key or prefix, the operation's own fields...]
//   run         [9, store, packed writes, content type, ttl], from the feature `packedWrites` on
//
// The encoder packs every run of two or more sets and deletes (`model/write-runs.ts`). A run without a set has
// an empty content type.

import assert from 'node:assert/strict'
import { maxPackedKeyBytes, packedHeaderBytes, putPackedHeader } from '../../protocol/packed-writes.ts'
import { putBytes } from '../../runtime/byte-fields.ts'
import type { Operation } from '../model/commands.ts'
import { featureVersions, supports } from '../model/features.ts'
import { definitionOf, operations, operationVersion } from '../model/operations.ts'
import { type SetOrDelete, type SetWrite, unpackRun } from '../model/write-runs.ts'
import { DeferredBytes } from './command-writer.ts'
import { type Fields, fieldsOf, type Shape } from './shape.ts'

const runCode = 9

const operationTypes = new Map<unknown, Operation['type']>(
  Object.entries(operations).map(([type, { codeInTransaction }]) => [
    codeInTransaction,
    type as Operation['type'],
  ]),
)
assert(
  operationTypes.size === Object.keys(operations).length && !operationTypes.has(runCode),
  'Every operation must have a number of its own',
)

export const branchShape: Shape<readonly Operation[], Fields> = { pack: packBranch, unpack: unpackBranch }

/**
 * Returns the command version in which to encode a branch. `commonVersion` is the highest version that every
 * member understands.
 */
export function branchVersion(branch: readonly Operation[], commonVersion: number): number {
  const mayPack = supports(commonVersion, 'packedWrites')
  let version: number = featureVersions.baseline
  for (let at = 0; at < branch.length;) {
    const runLength = mayPack ? runAt(branch, at).length : 0
    const needed =
      runLength > 1 ? featureVersions.packedWrites : operationVersion(operationAt(branch, at), commonVersion)
    version = Math.max(version, needed)
    at += Math.max(1, runLength)
  }
  return version
}

function packBranch(branch: readonly Operation[], version: number): Fields {
  const mayPack = supports(version, 'packedWrites')
  const elements: Fields[] = []
  for (let at = 0; at < branch.length;) {
    const run = mayPack ? runAt(branch, at) : []
    elements.push(run.length > 1 ? packRun(run, version) : packOperation(operationAt(branch, at), version))
    at += Math.max(1, run.length)
  }
  return elements
}

function unpackBranch(elements: unknown, version: number): readonly Operation[] {
  const branch: Operation[] = []
  for (const element of fieldsOf(elements)) {
    const fields = fieldsOf(element)
    if (fields[0] === runCode && supports(version, 'packedWrites')) addRun(branch, fields, version)
    else branch.push(unpackOperation(fields, version))
  }
  return branch
}

function operationAt(branch: readonly Operation[], at: number): Operation {
  return branch[at] ?? assert.fail('A list must have no gaps')
}

function packOperation(operation: Operation, version: number): Fields {
  const typeCode = operations[operation.type].codeInTransaction
  if (operation.type === 'deletePrefix') return [typeCode, operation.store, operation.prefix]
  const operationFields = definitionOf(operation.type).pack(operation, version)
  const fields = new Array<unknown>(3 + operationFields.length)
  fields[0] = typeCode
  fields[1] = operation.store
  fields[2] = operation.key
  for (let at = 0; at < operationFields.length; at++) fields[3 + at] = operationFields[at]
  return fields
}

function unpackOperation(fields: Fields, version: number): Operation {
  // The fields are read by position, because destructuring an array creates an iterator. This path is hot,
  // because a Redis pipeline is one transaction.
  const { 0: typeCode, 1: store, 2: key } = fields
  const operationFields = fields.slice(3)
  const type = operationTypes.get(typeCode)
  assert(
    type !== undefined && operations[type].firstVersion <= version,
    'An operation must exist in its version',
  )
  assert(typeof store === 'string' && key instanceof Uint8Array, 'An operation names a store and a key')
  if (type !== 'deletePrefix')
    return { type, store, key, ...definitionOf(type).unpack(operationFields, version) } as Operation
  assert(operationFields.length === 0, 'A deletePrefix names a store and a prefix')
  return { type, store, prefix: key }
}

/** Returns the longest run that begins at `start`. It may be empty. */
function runAt(branch: readonly Operation[], start: number): readonly SetOrDelete[] {
  const run: SetOrDelete[] = []
  let firstSet: SetWrite | undefined
  for (let at = start; at < branch.length; at++) {
    const operation = operationAt(branch, at)
    if (!isPackable(operation) || operation.store !== (run[0] ?? operation).store) break
    if (operation.type === 'set') {
      if (firstSet === undefined) firstSet = operation
      else if (operation.contentType !== firstSet.contentType || !isSameTtl(operation.ttl, firstSet.ttl))
        break
    }
    run.push(operation)
  }
  return run
}

/** An operation with a malformed key or value stays plain, so that its decoder refuses it (`validation.ts`). */
function isPackable(operation: Operation): operation is SetOrDelete {
  return (
    (operation.type === 'set' ? operation.value instanceof Uint8Array : operation.type === 'delete') &&
    'key' in operation &&
    operation.key instanceof Uint8Array &&
    operation.key.length <= maxPackedKeyBytes
  )
}

function isSameTtl(left: SetWrite['ttl'], right: SetWrite['ttl']): boolean {
  if (typeof left !== 'object' || typeof right !== 'object') return left === right
  return 'lease' in left
    ? 'lease' in right && left.lease === right.lease
    : !('lease' in right) && left.until === right.until
}

/** The packed writes of a run, which are copied only once: into the command's bytes. */
class PackedWrites extends DeferredBytes {
  readonly run: readonly SetOrDelete[]
  readonly length: number

  constructor(run: readonly SetOrDelete[]) {
    super()
    this.run = run
    this.length = run.reduce(
      (sum, write) =>
        sum + packedHeaderBytes + write.key.length + (write.type === 'set' ? write.value.length : 0),
      0,
    )
  }

  writeTo(target: Buffer, start: number): number {
    let at = start
    for (const write of this.run) {
      const value = write.type === 'set' ? write.value : undefined
      at = putBytes(target, putPackedHeader(target, at, write.key.length, value?.length), write.key)
      if (value !== undefined) at = putBytes(target, at, value)
    }
    return at
  }
}

const noBytes = new Uint8Array(0)

/** A run has the fields of a set, without a key, and with the packed writes instead of the value. */
function packRun(run: readonly SetOrDelete[], version: number): Fields {
  const set = run.find((write) => write.type === 'set')
  const [, ...sharedFields] = set === undefined ? [noBytes, '', null] : operations.set.pack(set, version)
  return [runCode, run[0]?.store, new PackedWrites(run), ...sharedFields]
}

function addRun(branch: Operation[], fields: Fields, version: number): void {
  const { 1: store, 2: writes } = fields
  assert(typeof store === 'string', 'An operation names a store and a key')
  // `encodeAndDecodeCommand` passes the fields that `packRun` has returned.
  const isUnwritten = writes instanceof PackedWrites
  const shared = operations.set.unpack([isUnwritten ? noBytes : writes, ...fields.slice(3)], version)
  if (isUnwritten) for (const write of writes.run) branch.push(write)
  else
    assert(
      unpackRun({ store, ...shared }, (write) => branch.push(write)),
      'A packed write is cut off',
    )
}
