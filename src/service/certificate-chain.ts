// Reads chains of certificates. Clients refuse a certificate as soon as any of its issuers has expired.

import { X509Certificate } from 'node:crypto'

/** Returns the certificates in a PEM text; none if any of them is broken. */
export function certificatesIn(text: string): X509Certificate[] {
  const blocks = text.match(/-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----/gs) ?? []
  try {
    return blocks.map((block) => new X509Certificate(block))
  } catch {
    return []
  }
}

/** In milliseconds since the epoch. */
export function expiryOf(certificate: X509Certificate): number {
  return Date.parse(certificate.validTo)
}

/**
 * Returns the issuer of a certificate, the issuer's issuer and so on, as far as they are among `candidates`. Of
 * several certificates for one key it takes the one that expires last, because clients skip the expired ones.
 */
export function issuersOf(
  certificate: X509Certificate,
  candidates: readonly X509Certificate[],
): X509Certificate[] {
  const hasSigned = (one: X509Certificate) =>
    certificate.checkIssued(one) && certificate.verify(one.publicKey)
  const [issuer] = candidates.filter(hasSigned).sort((one, other) => expiryOf(other) - expiryOf(one))
  if (issuer === undefined || hasSigned(certificate)) return []
  return [
    issuer,
    ...issuersOf(
      issuer,
      candidates.filter((one) => one !== issuer),
    ),
  ]
}
