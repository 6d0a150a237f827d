// Gives the tokens `monitor` and `backup` the secrets of the chart's Secret, but never one that a rotation or revocation has ended.
//
// The cluster forgets an ended secret, so an ended value and a new one look alike. So the job leaves a note of each value that it has seen
// valid. A note is a token whose secret nobody has, because tokens last, come back with a backup, and do not prevent a restore as keys would.
// The audit log covers the secrets that an operator has issued and ended between two jobs.

import { createHash } from 'node:crypto'
import type { AuditEntry } from '../../protocol/audit.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { connectRemote, type RemoteClient } from '../../sdk/client.ts'
import type { ClusterAccess } from '../client/connection.ts'

export type JobToken = { readonly name: 'monitor' | 'backup'; readonly secret: string }

/** Resolves with a sentence for the operator if the secret must stay invalid. Repeating it changes nothing. */
export async function provideToken(
  admin: RemoteClient,
  connection: ClusterAccess,
  { name, secret }: JobToken,
): Promise<string | undefined> {
  const note = notePrefix(name) + createHash('sha256').update(`note ${secret}`).digest('hex').slice(0, 16)
  const tokens = await admin.tokens()
  const isNoted = tokens.some((token) => token.name === note)
  if (!(await isValid({ ...connection, token: secret }))) {
    const present = tokens.find((token) => token.name === name)?.principal
    if (present !== undefined && !(name === 'backup' ? present.backup : present.type === 'monitor'))
      return `The token "${name}" is no ${name} token, so it stays: put the secret of a ${name} token into the key "${name}" of the Secret.`
    const hasPast = present !== undefined || tokens.some((token) => token.name.startsWith(notePrefix(name)))
    if (isNoted || (await mayHaveEndedUnseen(admin, name, hasPast))) {
      const command = present === undefined ? `create ${name} --${name}` : `rotate ${name}`
      return `The key "${name}" of the Secret may hold a rotated or revoked secret, so it stays invalid: put the new secret there, which "trivet token ${command}" prints.`
    }
    if (present !== undefined) await admin.revokeToken(name)
    await admin.mintToken({ name, secret, ...(name === 'backup' ? { backup: true } : { monitor: true }) })
    process.stdout.write(`created the token ${name}\n`)
  }
  // Last, so that a job which is killed in between does not take its own unused value for an ended one.
  if (!isNoted)
    await admin.mintToken({ name: note, stores: [{ store: 'default', access: 'read', prefix: note }] })
  return undefined
}

function notePrefix(name: string): string {
  return `setup-saw-${name}-`
}

/** Whether a secret of this token may have ended without a note. `hasPast`: the token or a note of it exists. */
async function mayHaveEndedUnseen(admin: RemoteClient, name: string, hasPast: boolean): Promise<boolean> {
  let hasEnded = false
  let hasGap = false
  let newer: number | undefined
  for await (const { id, action, details } of newestFirst(admin)) {
    hasGap ||= newer !== undefined && id !== newer - 1
    newer = id
    if (action === 'restore') return hasGap || hasEnded
    // The secret of that moment has its note, so it may have ended since.
    if (action === 'token-create' && String(details['name']).startsWith(notePrefix(name))) return hasGap
    if (details['name'] !== name) continue
    if (hasEnded && (action === 'token-create' || action === 'token-rotate')) return true
    hasEnded ||= action === 'token-rotate' || action === 'token-revoke'
  }
  return hasEnded || hasPast
}

async function* newestFirst(admin: RemoteClient): AsyncGenerator<AuditEntry> {
  let before: number | undefined
  do {
    const page = await admin.audit({ before, limit: 1000 })
    yield* page.entries
    before = page.next
  } while (before !== undefined)
}

async function isValid(connection: ClusterAccess): Promise<boolean> {
  await using client = connectRemote(connection, { fewWrites: true })
  try {
    await client.me()
    return true
  } catch (error) {
    if (error instanceof TrivetError && error.code === 'unauthenticated') return false
    throw error
  }
}
