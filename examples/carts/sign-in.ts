// Signs the user in at the OpenID provider, with an authorization code and PKCE. The library of your provider does this for you.

import { base64url } from 'jose'

const client = { client_id: 'carts', redirect_uri: `${location.origin}/` }

/** Resolves with a function that returns a new ID token. Before the user has signed in, it leaves the page instead. */
export async function signIn(): Promise<() => Promise<string>> {
  const code = new URLSearchParams(location.search).get('code')
  const verifier = sessionStorage.getItem('verifier')
  if (code === null || verifier === null) return goToProvider()
  history.replaceState(null, '', '/')
  let grant: Record<string, string> = { grant_type: 'authorization_code', code, code_verifier: verifier }
  return async () => {
    const response = await fetch('/token', {
      method: 'POST',
      body: new URLSearchParams({ ...client, ...grant }),
    })
    if (response.status === 400) return goToProvider()
    if (!response.ok) throw new Error(`The provider has answered ${response.status}`)
    const { id_token, refresh_token } = await response.json()
    grant = { grant_type: 'refresh_token', refresh_token }
    return id_token
  }
}

async function goToProvider(): Promise<never> {
  const verifier = base64url.encode(crypto.getRandomValues(new Uint8Array(32)))
  sessionStorage.setItem('verifier', verifier)
  const digest = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(verifier))
  const challenge = {
    code_challenge: base64url.encode(new Uint8Array(digest)),
    code_challenge_method: 'S256',
  }
  location.assign(
    `/auth?${new URLSearchParams({ ...client, ...challenge, response_type: 'code', scope: 'openid' })}`,
  )
  return new Promise(() => {})
}
