// Finds login rules that are valid, but probably accept more subjects than their author intends.

import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { LoginRule } from '../../node/config/config-logins.ts'
import { describePrefixOverlaps } from '../../node/config/subject-prefixes.ts'

const githubOwnerClaims =
  'repository_id repository repository_owner_id repository_owner enterprise_id enterprise workflow_ref actor_id actor'
const gitlabOwnerClaims =
  'project_id project_path namespace_id namespace_path job_project_id job_project_path job_namespace_id job_namespace_path ' +
  'ci_config_ref_uri user_id user_login user_email email groups_direct'

/**
 * The public issuers, at which anybody can get an account and a valid JWT. For each issuer, the value lists
 * the claims that identify the account's owner, separated by spaces. A login rule for such an issuer should
 * require `sub` or one of these claims.
 */
const ownerClaimsByPublicIssuer: ReadonlyMap<string, string> = new Map([
  ['token.actions.githubusercontent.com', githubOwnerClaims],
  ['gitlab.com', gitlabOwnerClaims],
  ['accounts.google.com', 'hd email'],
  // This id is the tenant of all personal Microsoft accounts.
  ['login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0', 'oid'],
  ['appleid.apple.com', 'email'],
  ['agent.buildkite.com', 'organization_slug organization_id pipeline_id'],
  ['app.terraform.io', 'terraform_organization_id terraform_organization_name terraform_workspace_id'],
])

/**
 * Returns a warning for each risky login rule, and for each pair of key prefixes that may overlap. It fetches
 * nothing from the network.
 */
export async function warningsAboutLoginRules(rules: readonly LoginRule[]): Promise<readonly string[]> {
  const audienceWarnings = await Promise.all(rules.map(warnOfApiServerAudience))
  const overlapWarnings = describePrefixOverlaps(rules).map(
    (overlap) => `The prefixes ${overlap}: let them differ before the placeholder`,
  )
  return [...rules.flatMap(warnOfPublicIssuer), ...audienceWarnings.flat(), ...overlapWarnings]
}

function warnOfPublicIssuer({ name, issuer, require, contains }: LoginRule): readonly string[] {
  if (issuer.type === 'kubernetes') return []
  const iss = issuer.type === 'openid' ? issuer.url : issuer.iss
  const ownerClaims = ownerClaimsByPublicIssuer.get(iss.replace(/^https:\/\/|\/$/g, ''))?.split(' ')
  if (ownerClaims === undefined) return []
  const requiredClaims = [...require, ...contains].map(([claim]) => claim.replace(/^\//, ''))
  if (requiredClaims.some((claim) => claim === 'sub' || ownerClaims.includes(claim))) return []
  return [
    `The login rule ${name} admits everybody who has an account at ${iss}: unless you want that, require ${ownerClaims[0]} or sub`,
  ]
}

async function warnOfApiServerAudience({ name, issuer, audience }: LoginRule): Promise<readonly string[]> {
  if (
    issuer.type !== 'kubernetes' ||
    !(await audiencesOfPod(issuer.serviceAccountDirectory)).includes(audience)
  )
    return []
  return [
    `The login rule ${name} has the audience of the API server, where its clients' tokens are valid too: ` +
      'project a token with another audience, such as trivet',
  ]
}

/**
 * Returns the audiences of the Kubernetes API server. They are read from the default service account token of
 * the node's pod.
 */
async function audiencesOfPod(serviceAccountDirectory: string): Promise<readonly unknown[]> {
  try {
    const [, payload = ''] = (await readFile(join(serviceAccountDirectory, 'token'), 'utf8')).split('.')
    return [JSON.parse(Buffer.from(payload, 'base64url').toString()).aud].flat()
  } catch {
    // The pod's token cannot be read, so the audiences are unknown. No warning is needed: without that token
    // the node cannot fetch the signing keys either, and each failed login logs this reason.
    return []
  }
}
