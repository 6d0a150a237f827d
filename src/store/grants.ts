// Decides what a principal may access. REST, Redis, embedded nodes and the state machine use the same code, so that they never differ.

import { ownStore } from './namespaces.ts'
import { accessOf } from './operations.ts'
import type { Grant, Operation, Principal } from './types.ts'

/** The store or key to access. `within` is the key, or the prefix of a range; undefined for the store as a whole. */
export type Target = {
  readonly store: string
  readonly access: 'read' | 'read-write'
  readonly within?: Uint8Array | undefined
}

/** Whether the grants of a principal allow this access. The store need not exist. */
export function permits(principal: Principal, target: Target): boolean {
  switch (principal.type) {
    case 'admin':
      return true
    case 'monitor':
      return false
    case 'component':
      return principal.grants.some((grant) => opens(grant, target))
    case 'app':
      return target.store === ownStore
    default:
      return principal satisfies never
  }
}

/** Whether a principal may use an operation of a transaction. */
export function permitsOperation(principal: Principal, operation: Operation): boolean {
  const { type, store } = operation
  const within = type === 'deletePrefix' ? operation.prefix : operation.key
  return permits(principal, { store, access: accessOf(type), within })
}

export function isBackupPrincipal(principal: Principal): boolean {
  return principal.type === 'component' && principal.backup === true
}

/** Whether a principal may see a store as a whole, with its counts, not only keys under a prefix. */
export function seesWhole(principal: Principal, store: string): boolean {
  if (principal.type !== 'component') return principal.type === 'admin'
  return principal.grants.some((grant) => grant.store === store && isWhole(grant))
}

function opens(grant: Grant, target: Target): boolean {
  if (grant.store !== target.store) return false
  if (target.access === 'read-write' && grant.access !== 'read-write') return false
  return target.within === undefined || isWhole(grant) || beginsWith(target.within, prefixBytes(grant))
}

/** Whether the first grant allows everything that the second one allows. */
export function covers(grant: Grant, { store, access, prefix }: Grant): boolean {
  return opens(grant, { store, access, within: Buffer.from(prefix ?? '') })
}

function isWhole(grant: Grant): boolean {
  return grant.prefix === undefined || grant.prefix === ''
}

const prefixes = new WeakMap<Grant, Buffer>()

function prefixBytes(grant: Grant): Buffer {
  let bytes = prefixes.get(grant)
  if (bytes === undefined) {
    bytes = Buffer.from(grant.prefix ?? '')
    prefixes.set(grant, bytes)
  }
  return bytes
}

function beginsWith(key: Uint8Array, prefix: Buffer): boolean {
  return key.length >= prefix.length && prefix.equals(key.subarray(0, prefix.length))
}

/** Whether there is any key that the principal may write. */
export function writesAnything(principal: Principal): boolean {
  if (principal.type !== 'component') return principal.type !== 'monitor'
  return principal.grants.some(({ access }) => access === 'read-write')
}
