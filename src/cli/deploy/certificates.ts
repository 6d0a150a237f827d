// Reads certificates as the plan needs them, and has `deploy/certificates.sh` make new ones.

import { createPrivateKey, X509Certificate } from 'node:crypto'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { certificatesIn, expiryOf, issuersOf } from '../../service/certificate-chain.ts'
import { certificateNameWarning } from '../../service/listening.ts'
import { readIfExists } from '../input.ts'
import { shortPath } from '../shell.ts'
import { packageDirectory, runLocally } from './local.ts'

/** A certificate with its chain, and its private key, in PEM. */
export type KeyPair = { readonly cert: string; readonly key: string }

/** The operator's CA. */
export type Authority = {
  /** Where `ca.crt`, `ca.key` and `tls` are, or will be. */
  readonly directory: string
  /** The text of `ca.crt`, which may hold several CAs. */
  readonly cert: string | undefined
  readonly hasKey: boolean
}

export type CertificateFacts = {
  readonly text: string
  /** In milliseconds since the epoch. */
  readonly validFrom: number
  readonly validTo: number
  readonly madeAt: number
  /** Whether it is for the host by which clients call the node. */
  readonly fitsAddress: boolean
  /** Whether its chain leads to a CA in `ca.crt`. */
  readonly isFromOwnCa: boolean
  /** The intermediates and the CA, as far as its file or `ca.crt` has them. */
  readonly issuers: readonly Issuer[]
}

type Issuer = { readonly name: string; readonly validTo: number; readonly isOwnCa: boolean }

/** How far the certificates of `certificates.sh` reach back and ahead from their making. */
const scriptMinutes = { back: 60, ahead: 365 * 24 * 60 }

export async function readAuthority(directory: string): Promise<Authority> {
  const path = join(directory, 'ca.crt')
  const cert = await readIfExists(path)
  if (cert !== undefined && certificatesIn(cert).length === 0)
    throw new Error(`${shortPath(path)} must contain valid PEM certificates.`)
  return { directory, cert, hasKey: existsSync(join(directory, 'ca.key')) }
}

/** Reads `tls.crt` and `tls.key`. Returns undefined if both are missing, and rejects if they are no pair. */
export async function readKeyPair(directory: string): Promise<KeyPair | undefined> {
  const [cert, key] = await Promise.all(
    ['tls.crt', 'tls.key'].map((name) => readIfExists(join(directory, name))),
  )
  if (cert === undefined && key === undefined) return undefined
  if (cert !== undefined && key !== undefined && isPair({ cert, key })) return { cert, key }
  throw new Error(
    `${shortPath(directory)} must have a certificate in tls.crt and its unencrypted key in tls.key, both in PEM: correct them, or remove the folder.`,
  )
}

/** Returns undefined if the text is no certificate. `url` is the node's address for clients. */
export function describeCertificate(
  text: string | undefined,
  { url, authority }: { readonly url: string; readonly authority: Authority },
): CertificateFacts | undefined {
  const [certificate, ...chain] = certificatesIn(text ?? '')
  if (text === undefined || certificate === undefined) return undefined
  const validFrom = Date.parse(certificate.validFrom)
  const validTo = expiryOf(certificate)
  const cas = certificatesIn(authority.cert ?? '')
  const isBackdated = Math.round((validTo - validFrom) / 60_000) === scriptMinutes.ahead + scriptMinutes.back
  return {
    text,
    validFrom,
    validTo,
    madeAt: validFrom + (isBackdated ? scriptMinutes.back * 60_000 : 0),
    fitsAddress: certificateNameWarning(certificate.raw, url) === undefined,
    isFromOwnCa: isTrusted(certificate, { chain, cas }),
    issuers: issuersOf(certificate, [...cas, ...chain]).map((one) => describeIssuer(one, cas.includes(one))),
  }
}

function describeIssuer(issuer: X509Certificate, isOwnCa: boolean): Issuer {
  return { name: issuer.subject?.replaceAll('\n', ', ') ?? '', validTo: expiryOf(issuer), isOwnCa }
}

/**
 * Returns the issuers to warn of, for a certificate or for the one that `makeCertificate` would make. The
 * operator's CA gets a year's notice, because every client needs its successor. Another issuer matters only if
 * it expires before the certificate.
 */
export function expiringIssuers(
  certificate: CertificateFacts | 'make',
  { authority, now }: { readonly authority: Authority; readonly now: number },
): readonly Issuer[] {
  const inOneYear = now + scriptMinutes.ahead * 60_000
  if (certificate !== 'make')
    return certificate.issuers.filter(
      ({ validTo, isOwnCa }) => validTo < (isOwnCa ? inOneYear : certificate.validTo),
    )
  const [signer] = certificatesIn(authority.cert ?? '')
  return signer !== undefined && expiryOf(signer) < inOneYear ? [describeIssuer(signer, true)] : []
}

function isTrusted(
  certificate: X509Certificate,
  { chain, cas }: Readonly<Record<'chain' | 'cas', readonly X509Certificate[]>>,
): boolean {
  const hasSigned = (issuer: X509Certificate) => certificate.verify(issuer.publicKey)
  if (cas.some(hasSigned)) return true
  const issuer = chain.find(hasSigned)
  return issuer !== undefined && isTrusted(issuer, { chain: chain.filter((one) => one !== issuer), cas })
}

/** Makes the CA too if there is none. The node's key lies only in `scratch`. */
export async function makeCertificate(
  { id, http }: { readonly id: string; readonly http: string },
  { authority, scratch }: { readonly authority: Authority; readonly scratch: string },
): Promise<KeyPair | undefined> {
  const host = new URL(http).hostname.replace(/^\[|\]$/g, '')
  const output = join(scratch, 'tls')
  await runLocally('sh', [join(packageDirectory(), 'deploy/certificates.sh'), `${id}=${host}`], {
    cwd: authority.directory,
    env: { CERTIFICATES_DIRECTORY: output },
  })
  return readKeyPair(join(output, id))
}

function isPair({ cert, key }: KeyPair): boolean {
  try {
    return new X509Certificate(cert).checkPrivateKey(createPrivateKey(key))
  } catch {
    return false
  }
}
