// What the server tells a user's page.

export type Session = {
  readonly endpoints: readonly string[]
  /** The keys that the secret opens. */
  readonly prefix: string
  /** It is valid for 15 minutes. */
  readonly secret: string
}
