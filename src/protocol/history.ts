// The parameters of the routes for a store's history, shared by server and SDK.

/** How many items a page has: at most, and by default. */
export const historyLimits = { max: 1000, default: 100 } as const

/** `api/schemas/history.ts` says which route takes which. */
export type HistoryParameters = {
  readonly key?: string | undefined
  readonly prefix?: string | undefined
  readonly from?: string | undefined
  readonly to?: string | undefined
  readonly by?: string | undefined
  readonly order?: 'newest' | 'oldest' | undefined
  readonly deleted?: boolean | undefined
  readonly values?: boolean | undefined
  readonly limit?: number | undefined
  readonly cursor?: string | undefined
}
