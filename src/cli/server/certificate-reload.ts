// Decides when a running node takes a new certificate from its TLS files.

import { unwatchFile, watchFile } from 'node:fs'
import type { Logger } from 'pino'
import { certificatesIn, expiryOf, issuersOf } from '../../service/certificate-chain.ts'
import { readTls } from '../../service/listening.ts'

type TlsFiles = { readonly cert: string; readonly key: string }

/**
 * Reloads the certificate when its files change. If they cannot be used, the node logs that and keeps the old
 * certificate.
 */
export function watchTls(tlsFiles: TlsFiles, reload: () => Promise<void>, logger: Logger): () => void {
  const onFileChange = (): void => {
    reload().then(
      () => logger.info('the TLS files have changed and are in use'),
      (error: unknown) => logger.error({ err: error }, 'the TLS files have changed but cannot be used'),
    )
  }
  const paths = [tlsFiles.cert, tlsFiles.key]
  for (const path of paths) watchFile(path, { interval: 5000, persistent: false }, onFileChange)
  return () => {
    for (const path of paths) unwatchFile(path, onFileChange)
  }
}

/**
 * Returns a function to call before each reload. It rejects if an expired certificate would replace a valid one.
 * A certificate that is not valid yet passes, because the node's clock may be behind.
 */
export async function guardAgainstExpiry(files: TlsFiles): Promise<() => Promise<void>> {
  let expiryInUse = await readExpiry(files)
  return async () => {
    const expiry = await readExpiry(files)
    if (expiry < Date.now() && Date.now() < expiryInUse)
      throw new Error(
        `The certificate in ${files.cert} or its issuer expired at ${new Date(expiry).toISOString()}, so the node keeps the previous one: renew it before the node restarts.`,
      )
    expiryInUse = expiry
  }
}

/** The earliest expiry in the certificate's chain. */
async function readExpiry(files: TlsFiles): Promise<number> {
  const [own, ...others] = certificatesIn(String((await readTls(files)).cert))
  return Math.min(...(own === undefined ? [] : [own, ...issuersOf(own, others)]).map(expiryOf))
}
