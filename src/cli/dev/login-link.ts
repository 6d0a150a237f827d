// Makes the dashboard's login link. A link stays in the browser's history, so it has a token of its own, whose
// secret the dashboard replaces when it opens the link.

import type { Client } from '../../sdk/client.ts'

const tokenName = 'dev-dashboard'

/**
 * An admin that expires does not count as the last admin, so `admin` still cannot be revoked by mistake. The
 * time is well above the two weeks from which the dashboard and the alerts warn of an expiry.
 */
const tokenTtl = '90d'

/** Ends the last link, and the login of the tabs that have used it. */
export async function revokeLoginLink(admin: Client): Promise<void> {
  // Asking first spares most starts a write.
  if ((await admin.tokens()).some(({ name }) => name === tokenName)) await admin.revokeToken(tokenName)
}

/** Returns a link to the node at `url`. The last link must have been revoked. */
export async function createLoginLink(admin: Client, url: string): Promise<string> {
  const { secret } = await admin.mintToken({ name: tokenName, admin: true, ttl: tokenTtl })
  return `${url}/ui#login=${encodeURIComponent(secret)}`
}
