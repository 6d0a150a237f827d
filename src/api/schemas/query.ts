// Validates queries for the handlers that bypass Fastify, by the schemas that their routes declare.

import type { TSchema } from 'typebox'
import { compileCheck } from './validation.ts'

/**
 * Wraps a function so that it reuses its last result for the same input. The key handlers use this for
 * queries. A client that sets `maxStale` sends the same query with every GET, and parsing the query again
 * would take a tenth of each GET's time.
 */
export function cacheLastResult<Input, Output>(compute: (input: Input) => Output): (input: Input) => Output {
  let lastCall: { readonly input: Input; readonly output: Output } | undefined
  return (input) => {
    if (lastCall === undefined || lastCall.input !== input) lastCall = { input, output: compute(input) }
    return lastCall.output
  }
}

/**
 * Returns a function that validates a query against its schema, and throws `invalid-request` for the first
 * error.
 */
export function createQueryValidator<Query>(schema: TSchema): (query: unknown) => Query {
  const check = compileCheck(schema, 'querystring')
  return (query) => {
    const validationResult = check(query)
    if ('error' in validationResult) throw validationResult.error
    return validationResult.value as Query
  }
}
