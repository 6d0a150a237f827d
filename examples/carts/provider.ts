// An OpenID provider in place of your own. It believes any name, so it is only for trying the example.

import { exportJWK, generateKeyPair } from 'jose'
import Provider from 'oidc-provider'

const form = `<!doctype html><title>Sign in</title>
<form><label>Name <input name="user" required></label> <button>Sign in</button></form>`

/** The handler of a provider at this origin, for the page at its root. */
export async function createProvider(origin: string): Promise<ReturnType<Provider['callback']>> {
  const { privateKey } = await generateKeyPair('RS256', { extractable: true })
  const provider = new Provider(origin, {
    clients: [
      {
        client_id: 'carts',
        token_endpoint_auth_method: 'none',
        redirect_uris: [`${origin}/`],
        grant_types: ['authorization_code', 'refresh_token'],
      },
    ],
    jwks: { keys: [await exportJWK(privateKey)] },
    cookies: { keys: [crypto.randomUUID()] },
    ttl: {
      AccessToken: 300,
      IdToken: 300,
      Interaction: 600,
      Grant: 86_400,
      RefreshToken: 86_400,
      Session: 86_400,
    },
    features: { devInteractions: { enabled: false }, rpInitiatedLogout: { enabled: false } },
    clientBasedCORS: (_, from) => from === origin,
    issueRefreshToken: () => true,
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub }) }),
    renderError: (context, error) => {
      context.body = error
    },
  })
  provider.use(async (context, next) => {
    if (!context.path.startsWith('/interaction/')) return next()
    const { user: accountId } = context.query
    if (typeof accountId !== 'string') {
      context.body = form
      return
    }
    const grant = new provider.Grant({ accountId, clientId: 'carts' })
    grant.addOIDCScope('openid')
    const result = { login: { accountId }, consent: { grantId: await grant.save() } }
    context.redirect(await provider.interactionResult(context.req, context.res, result))
  })
  return provider.callback()
}
