// The options and the result of `NodeApi.restore`.

export type RestoreOptions = {
  /** Identifies this restore: 128 random bits in base64url. */
  readonly id: string
  /** The hash of the token with which the backup is restored. */
  readonly token: string
  /** Whether the backup's admin tokens are restored too. */
  readonly withAdmins: boolean
  readonly signal?: AbortSignal | undefined
}

/** The result of a restore. */
export type RestoreResult = {
  readonly revision: number
  readonly digest: string
  /**
   * The names of up to 1,000 restored tokens. Tokens that another token has created (minted) come last.
   */
  readonly tokens: readonly string[]
  readonly tokenCount: number
  /** Like `tokens`, for the backup's admins and the tokens that they have minted. */
  readonly leftOutTokens: readonly string[]
  readonly leftOutTokenCount: number
}
