// Rotates a token so that its new secret survives a lost response, a killed command, and a second rotation into
// the same file.

import { open, rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { TrivetError } from '../../protocol/errors.ts'
import { generateSecret, type RotatedToken, type RotateOptions } from '../../sdk/rest/administration.ts'
import { hasCode } from '../../store/disk/disk.ts'
import { ApiClient } from '../client/api-requests.ts'
import type { ClusterAccess } from '../client/connection.ts'
import { isPipeOrDevice, syncDirectory } from '../output.ts'

type Rotation = RotateOptions & { readonly name: string; readonly secretFile: string | undefined }

/**
 * Rotates the token, and passes its new secret to `output`. If the outcome stays unknown, it rejects with
 * `outcome-unknown`. A regular `secretFile` then stays as it is, and the new secret is in another file.
 */
export async function rotateKeepingSecret(
  connection: ClusterAccess,
  { secretFile, ...rotation }: Rotation,
  output: (token: RotatedToken) => Promise<void>,
): Promise<RotatedToken> {
  const secret = generateSecret()
  const isFile = secretFile !== undefined && !(await isPipeOrDevice(secretFile))
  const draftPath = isFile ? await saveDraft(secretFile, secret) : undefined
  const removeDraft = async () => draftPath && rm(draftPath, { force: true })
  const token = await rotate(connection, rotation, secret).catch(async (error: unknown) => {
    if (!(error instanceof TrivetError) || error.secret === undefined) {
      await removeDraft()
      throw error
    }
    // The name is unique, because a repeated command must not overwrite the only secret that works.
    const keptPath = `${secretFile}.unconfirmed-${Date.now()}`
    if (draftPath === undefined) await output({ name: rotation.name, secret })
    else await rename(draftPath, keptPath)
    const place = draftPath === undefined ? 'in the output' : `in ${keptPath}`
    throw new TrivetError(
      error.code,
      `${error.detail}; keep both the old secret and the new one ${place}, because either may be the valid one`,
    )
  })
  await output(token).finally(removeDraft)
  return token
}

/**
 * Saves the secret before it can take effect, and returns the path. The file is also a lock, because two rotations
 * could write `secretFile` in another order than the cluster has applied them.
 */
async function saveDraft(secretFile: string, secret: string): Promise<string> {
  const path = `${secretFile}.rotating`
  await using file = await open(path, 'wx', 0o600).catch((cause: unknown) => {
    if (!hasCode(cause, 'EEXIST')) throw cause
    throw new Error(
      `${path} shows that another rotation is running: wait for it. If it was killed, rename that file to ${secretFile} if its secret works, or else delete it.`,
    )
  })
  try {
    await file.writeFile(`${secret}\n`)
    await file.sync()
    await syncDirectory(dirname(path))
    return path
  } catch (error) {
    await rm(path)
    throw error
  }
}

async function rotate(
  connection: ClusterAccess,
  { name, ...options }: Omit<Rotation, 'secretFile'>,
  secret: string,
): Promise<RotatedToken> {
  using api = new ApiClient(connection)
  try {
    return (await api.callAdminMethod((admin) => admin.rotateToken(name, options, secret))).result
  } catch (error) {
    if (!(error instanceof TrivetError) || error.secret === undefined) throw error
    // If the new secret works, the rotation has taken effect. A refusal proves nothing, since it still may.
    using holder = new ApiClient({ ...connection, token: secret })
    const { expires } = await holder.me().catch(() => Promise.reject(error))
    return { name, secret, ...(expires !== undefined && { tokenExpires: new Date(expires) }) }
  }
}
