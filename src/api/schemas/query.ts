// Checks queries for the handlers that bypass Fastify, by the schemas that their routes declare.

import type { TSchema } from 'typebox'
import { compileCheck } from './validation.ts'

/** A client with `maxStale` sends the same query again and again, and parsing it would be a tenth of its GET. */
export function cacheLast<Input, Output>(compute: (input: Input) => Output): (input: Input) => Output {
  let last: { readonly input: Input; readonly output: Output } | undefined
  return (input) => {
    if (last === undefined || last.input !== input) last = { input, output: compute(input) }
    return last.output
  }
}

/** Makes a function that checks a query against its schema and throws `invalid-request` for the first fault. */
export function queryReader<Query>(schema: TSchema): (query: unknown) => Query {
  const check = compileCheck(schema, 'querystring')
  return (query) => {
    const checked = check(query)
    if ('error' in checked) throw checked.error
    return checked.value as Query
  }
}
