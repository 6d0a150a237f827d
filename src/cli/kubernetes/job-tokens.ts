// Part of the Helm chart's setup job: gives the tokens `monitor` and `backup` the secrets from the chart's
// Kubernetes Secret. It never makes a rotated or revoked secret valid again.
//
// The cluster forgets a rotated or revoked secret, so such a secret looks like a new one. The setup job
// therefore leaves a marker for each secret that it has seen valid. An invalid secret with a marker was
// revoked.
//
// A marker is a token whose name contains a hash of the secret, and whose own secret nobody has. Markers are
// tokens because tokens are durable and part of a backup. Keys would not do, because a cluster with keys
// refuses a restore.
//
// A secret has no marker if an operator has both issued and revoked it between two jobs. The job looks for
// such secrets in the audit log.

import { createHash } from 'node:crypto'
import type { AuditEntry } from '../../protocol/audit.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { connectRemote, type RemoteClient } from '../../sdk/client.ts'
import type { ClusterAccess } from '../client/connection.ts'

export type JobToken = { readonly name: 'monitor' | 'backup'; readonly secret: string }

/**
 * Makes `secret` a valid secret of the token `name`, unless it may have been rotated or revoked. In that case
 * it resolves with a message for the operator. Calling it again changes nothing.
 */
export async function activateTokenSecret(
  admin: RemoteClient,
  connection: ClusterAccess,
  { name, secret }: JobToken,
): Promise<string | undefined> {
  const markerTokenName =
    markerTokenPrefix(name) + createHash('sha256').update(`note ${secret}`).digest('hex').slice(0, 16)
  const tokens = await admin.tokens()
  const hasMarkerToken = tokens.some((token) => token.name === markerTokenName)
  if (!(await isSecretValid({ ...connection, token: secret }))) {
    const existingPrincipal = tokens.find((token) => token.name === name)?.principal
    if (
      existingPrincipal !== undefined &&
      !(name === 'backup' ? existingPrincipal.backup : existingPrincipal.type === 'monitor')
    )
      return `The token "${name}" is not a ${name} token, so it is not replaced: put the secret of a ${name} token into the key "${name}" of the Secret.`
    const hasEarlierSecrets =
      existingPrincipal !== undefined ||
      tokens.some((token) => token.name.startsWith(markerTokenPrefix(name)))
    if (hasMarkerToken || (await mayHaveUnrecordedRevocation(admin, name, hasEarlierSecrets))) {
      const tokenSubcommand = existingPrincipal === undefined ? `create ${name} --${name}` : `rotate ${name}`
      return `The key "${name}" of the Secret may hold a rotated or revoked secret, so it stays invalid: put the new secret there, which "trivet token ${tokenSubcommand}" prints.`
    }
    if (existingPrincipal !== undefined) await admin.revokeToken(name)
    await admin.mintToken({ name, secret, ...(name === 'backup' ? { backup: true } : { monitor: true }) })
    process.stdout.write(`created the token ${name}\n`)
  }
  // Create the marker, which records that this secret has been valid, only after the token. Suppose that the
  // marker came first, and the job were killed in between. The next job would find an invalid secret with a
  // marker, and mistake it for a revoked secret.
  if (!hasMarkerToken)
    await admin.mintToken({
      name: markerTokenName,
      stores: [{ store: 'default', access: 'read', prefix: markerTokenName }],
    })
  return undefined
}

function markerTokenPrefix(name: string): string {
  return `setup-saw-${name}-`
}

/**
 * Whether the audit log suggests that this token had a secret which was rotated or revoked before any setup
 * job saw it. Such a secret has no marker, the record that a setup job leaves for each valid secret.
 * `hasEarlierSecrets` says whether the token or one of its markers exists.
 */
async function mayHaveUnrecordedRevocation(
  admin: RemoteClient,
  name: string,
  hasEarlierSecrets: boolean,
): Promise<boolean> {
  let wasRotatedOrRevoked = false
  let hasAuditGap = false
  let newerEntryId: number | undefined
  for await (const { id, action, details } of auditEntriesNewestFirst(admin)) {
    hasAuditGap ||= newerEntryId !== undefined && id !== newerEntryId - 1
    newerEntryId = id
    if (action === 'restore') return hasAuditGap || wasRotatedOrRevoked
    // An earlier setup job created this marker after it had examined all older audit entries, so the search
    // can stop. A revocation is then possible only if some newer entries are missing from the log.
    if (action === 'token-create' && String(details['name']).startsWith(markerTokenPrefix(name)))
      return hasAuditGap
    if (details['name'] !== name) continue
    if (wasRotatedOrRevoked && (action === 'token-create' || action === 'token-rotate')) return true
    wasRotatedOrRevoked ||= action === 'token-rotate' || action === 'token-revoke'
  }
  return wasRotatedOrRevoked || hasEarlierSecrets
}

async function* auditEntriesNewestFirst(admin: RemoteClient): AsyncGenerator<AuditEntry> {
  let nextPageBeforeId: number | undefined
  do {
    const page = await admin.audit({ before: nextPageBeforeId, limit: 1000 })
    yield* page.entries
    nextPageBeforeId = page.next
  } while (nextPageBeforeId !== undefined)
}

async function isSecretValid(connection: ClusterAccess): Promise<boolean> {
  await using client = connectRemote(connection, { usesIdempotencyKeysInsteadOfSession: true })
  try {
    await client.me()
    return true
  } catch (error) {
    if (error instanceof TrivetError && error.code === 'unauthenticated') return false
    throw error
  }
}
