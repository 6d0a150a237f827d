// Knows the issuers at which anybody can get an account and a valid JWT, and finds the login rules that admit
// all those accounts.

type PublicIssuer = {
  /** The claims that tie a JWT to its owner, besides `sub`, separated by spaces. The first is the best advice. */
  readonly ownerClaims: string
  /** Whether the JWTs are for CI jobs. A stranger's job can ask for any audience, so the audience proves nothing. */
  readonly isForJobs: boolean
}

const forJobs = (ownerClaims: string): PublicIssuer => ({ ownerClaims, isForJobs: true })
const forPeople = (ownerClaims: string): PublicIssuer => ({ ownerClaims, isForJobs: false })

const publicIssuers: ReadonlyMap<string, PublicIssuer> = new Map([
  [
    'token.actions.githubusercontent.com',
    forJobs(
      'repository_id repository repository_owner_id repository_owner enterprise_id enterprise workflow_ref actor_id actor',
    ),
  ],
  [
    'gitlab.com',
    forJobs(
      'project_id project_path namespace_id namespace_path job_project_id job_project_path job_namespace_id job_namespace_path ' +
        'ci_config_ref_uri user_id user_login user_email email groups_direct',
    ),
  ],
  ['agent.buildkite.com', forJobs('organization_slug organization_id pipeline_id')],
  [
    'app.terraform.io',
    forJobs(
      'terraform_organization_id terraform_organization_name terraform_project_id terraform_workspace_id terraform_full_workspace',
    ),
  ],
  ['accounts.google.com', forPeople('hd email')],
  // This id is the tenant of all personal Microsoft accounts.
  ['login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0', forPeople('oid')],
  ['appleid.apple.com', forPeople('email')],
])

/** A public issuer whose accounts may all log in. `ownerClaim` is the claim that the rule should require. */
type UnrestrictedIssuer = { readonly iss: string; readonly ownerClaim: string; readonly isForJobs: boolean }

/** The fields of a login rule that say who may log in. An issuer has its `iss` in one of two fields, or is Kubernetes. */
type Conditions = {
  readonly issuer: { readonly type: string; readonly url?: string; readonly iss?: string }
  readonly require: readonly (readonly [claim: string, values: unknown])[]
  readonly contains: readonly (readonly [claim: string, values: unknown])[]
}

/** Returns the rule's issuer if it is public, and no condition of the rule names the owner of the JWT. */
export function unrestrictedIssuerOf({
  issuer,
  require,
  contains,
}: Conditions): UnrestrictedIssuer | undefined {
  const iss = issuer.url ?? issuer.iss ?? ''
  const publicIssuer = publicIssuers.get(iss.replace(/^https:\/\/|\/$/g, ''))
  if (publicIssuer === undefined) return undefined
  const ownerClaims = [...publicIssuer.ownerClaims.split(' '), 'sub']
  if ([...require, ...contains].some(([claim]) => ownerClaims.includes(claim.replace(/^\//, ''))))
    return undefined
  const [ownerClaim = 'sub'] = ownerClaims
  return { iss, ownerClaim, isForJobs: publicIssuer.isForJobs }
}
