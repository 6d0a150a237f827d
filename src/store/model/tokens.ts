// The types of tokens, with their principals, grants and secrets.

import type { FiniteExpiry, TokenExpiry } from './token-expiry.ts'
import type { UserQuota } from './user-quota.ts'

/** The access that a service token has to one store. */
export type Grant = {
  readonly store: string
  readonly access: 'read' | 'read-write'
  /** Limits the grant to keys that begin with this text in UTF-8. */
  readonly prefix?: string
}

/**
 * Selects grants to remove. With `access`, it selects exactly that grant. Without `access`, it selects every
 * grant on the store whose prefix begins with `prefix`.
 */
export type GrantRemoval = Omit<Grant, 'access'> & { readonly access?: Grant['access'] }

/** Changes to a service token that leave its other permissions as they are (`grant-changes.ts`). */
export type GrantChanges = {
  readonly addStores?: readonly Grant[]
  readonly removeStores?: readonly GrantRemoval[]
  readonly mint?: boolean
}

export type Principal =
  | { readonly type: 'admin' }
  | { readonly type: 'monitor' }
  | {
      readonly type: 'component'
      readonly grants: readonly Grant[]
      /** The token may create tokens within its own grants and expiry, and may revoke them. */
      readonly mint?: true
      /**
       * The token may download backups. This is a flag of a service token instead of a new principal type,
       * because released clients fail on a list of tokens that contains an unknown type.
       */
      readonly backup?: true
    }
  /**
   * A Mattermost app that acts for a user or as its bot. The token opens only the store `self`, which has the
   * keys of that user or bot.
   */
  | { readonly type: 'app'; readonly app: string; readonly holder: TokenHolder }

export type ServicePrincipal = Extract<Principal, { type: 'component' }>

/** The user or bot whose keys an app's token opens. */
export type TokenHolder = { readonly type: 'user' | 'bot'; readonly id: string }

/**
 * A token as the bearer of one of its secrets sees it, with that secret's expiry. An `expire` command removes an
 * expired secret some time later. The secret itself is never stored.
 */
export type Token = TokenExpiry & {
  /** The token's unique name. It is shown to people, and appears in logs. */
  readonly name: string
  /** SHA-256 of the secret, base64url without padding. */
  readonly hash: string
  readonly principal: Principal
  /** The name of the service token that created this token. Revoking the minter revokes this token too. */
  readonly mintedBy?: string
  /**
   * Distinguishes this token from earlier and later tokens with the same name. Read it with `identityOf`,
   * because the field is missing in the tokens that a cluster starts with, and in tokens that earlier
   * versions created.
   */
  readonly identity?: string
  /** The identity of the first token in this token's chain of minters. Read it with `teamOf`. */
  readonly team?: string
  /** This secret has an expiry of its own: a rotation has replaced it, or a login has added it. */
  readonly replaced?: true
  /**
   * Set if a login created the token. Such a token has no permanent secret: its main `hash` is a placeholder,
   * and each usable secret expires.
   */
  readonly login?: true
  /**
   * For a token from a login: the fraction of its team's limits that the token may use, in thousandths
   * (`subject-share.ts`). The last login sets it. Without a share, only the team's limits apply.
   */
  readonly share?: number
  /**
   * For a service token: the quota of each prefix that it may write. It also binds the tokens that this token
   * has minted. For a token from a login, the last login sets it.
   */
  readonly quota?: UserQuota
  /**
   * The lowest limits among the quotas of the token's minters. No row stores it: the catalog adds it for
   * readers (`minter-quotas.ts`).
   */
  readonly minterQuota?: UserQuota
}

export type ExpiringSecret = FiniteExpiry & { readonly hash: string }

/**
 * A token with all its secrets, as LevelDB stores it. `hash` belongs to the main secret, which lasts as long
 * as the token.
 *
 * Before the feature `tokenSecrets`, a rotation stored the replaced secret in a separate row. Such a row
 * stays until the secret expires or its token changes.
 */
export type TokenRow = Token & {
  /** The secrets with an expiry of their own, latest expiry first. No secret outlasts the token. */
  readonly secrets?: readonly ExpiringSecret[]
}

export type TokenDefinition = {
  /** The token's name: 1 to 63 printable characters, without a leading or trailing space. */
  readonly name: string
  readonly hash: string
  readonly principal: Principal
  /**
   * The token's TTL in milliseconds, counted from the log time of the entry. By default the token expires
   * with its minter, or never if an admin creates it.
   */
  readonly ttl?: number
  readonly quota?: UserQuota
}

/** The token and secret that a verified subject gets from a login. */
export type Login = {
  /** The name of the subject's token. */
  readonly name: string
  readonly grants: readonly Grant[]
  /** How long the secret lasts, in milliseconds. */
  readonly ttl: number
  /**
   * The token expires this many milliseconds after the subject's last login. By default it expires with its
   * minter.
   */
  readonly forget?: number | undefined
  /** The part of the team's limits that the subject may use, in thousandths. Default: all. */
  readonly share?: number | undefined
  /** The quota of each prefix that the subject may write. Default: none. */
  readonly quota?: UserQuota | undefined
}

/**
 * Selects a page of tokens that starts after the token `after` and has about `maxBytes`. An empty page is the
 * last page.
 */
export type TokenPage = { readonly after: Token | undefined; readonly maxBytes: number }
