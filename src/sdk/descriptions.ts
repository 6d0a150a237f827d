// The descriptions of tokens, leases and stores as the SDK returns them: those of REST, with times as `Date`.

import type * as leases from '../protocol/leases.ts'
import type * as rest from '../protocol/rest.ts'

type Dated<Row, Field extends keyof Row> = {
  readonly [Name in keyof Row]: Name extends Field ? Date : Row[Name]
}

export type TokenDescription = Dated<rest.TokenDescription, 'expires'>
export type LeaseDescription = Dated<leases.LeaseDescription, 'expires'>
export type LeaseDetails = Dated<leases.LeaseDetails, 'expires'>
export type StoreDescription = Omit<rest.StoreDescription, 'historyFrom'> & {
  /** The oldest revision and time at which it can be read. Absent if it keeps no history. */
  readonly historyFrom?: { readonly revision: number; readonly time: Date }
}

/** It converts to text in ISO 8601, because released programs got that text, and print or parse it. */
function dateOf(text: string): Date {
  return Object.defineProperty(new Date(text), 'toString', { value: Date.prototype.toISOString })
}

/** Turns these fields from ISO 8601 into `Date`, where the row has them. */
export function withDates<Row extends { readonly [Name in Field]?: string }, Field extends keyof Row>(
  row: Row,
  ...fields: readonly Field[]
): Dated<Row, Field> {
  const dated: Record<PropertyKey, unknown> = { ...row }
  for (const field of fields) if (row[field] !== undefined) dated[field] = dateOf(row[field])
  return dated as Dated<Row, Field>
}

export function storeWithDates({ historyFrom, ...store }: rest.StoreDescription): StoreDescription {
  return historyFrom === undefined ? store : { ...store, historyFrom: withDates(historyFrom, 'time') }
}
