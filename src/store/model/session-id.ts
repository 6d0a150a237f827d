// The id of a lazy session. A node makes such an id without a commit, and the session's first write opens the
// session (`tables/sessions.ts`). The id is this, in base64url:
//
//   log index u48 | 11 random bytes | 4 bytes of the SHA-256 of the cluster's id and the token's identity
//
// An id is not a credential, so it needs no signature. A client that makes up an id affects only itself.

import { hash } from 'node:crypto'

const indexBytes = 6
export const sessionIdRandomBytes = 11
const scopeBytes = 4

/**
 * Who may open the session, and where. Without the cluster's id, a retry could take effect again in a cluster
 * that was restored from a backup, which has the write but not its session.
 */
type SessionScope = { readonly clusterId: string; readonly identity: string }

/** `appliedIndex` is a log index that the caller has applied, so all writes of the session come after it. */
export function lazySessionId(scope: SessionScope, appliedIndex: number, random: Uint8Array): string {
  const index = Buffer.alloc(indexBytes)
  index.writeUIntBE(appliedIndex, 0, indexBytes)
  return Buffer.concat([index, random, hashOfScope(scope)]).toString('base64url')
}

/** False for the id of a session that the command `openSession` opens, which is shorter. */
export function isLazySessionId(id: string): boolean {
  return /^[\w-]{28}$/.test(id)
}

/** Returns the log index in an id, or undefined unless this is the id of a lazy session with this scope. */
export function indexOfLazySession(id: string, scope: SessionScope): number | undefined {
  if (!isLazySessionId(id)) return undefined
  const bytes = Buffer.from(id, 'base64url')
  return hashOfScope(scope).equals(bytes.subarray(-scopeBytes)) ? bytes.readUIntBE(0, indexBytes) : undefined
}

function hashOfScope({ clusterId, identity }: SessionScope): Buffer {
  return hash('sha256', `${clusterId} ${identity}`, 'buffer').subarray(0, scopeBytes)
}
