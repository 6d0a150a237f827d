// Reads a client's endpoints, token and CA from the same environment variables as the command line.

import { TrivetError } from '../protocol/errors.ts'
import { splitEndpoints } from './transport/endpoints.ts'

/** The parts of Node's `process` that this file uses. The SDK is also compiled without Node's types. */
type NodeProcess = {
  readonly env?: Readonly<Record<string, string | undefined>>
  readonly getBuiltinModule?: (name: 'node:fs') => { readFileSync(path: string, encoding: 'utf8'): string }
}

function hostProcess(): NodeProcess | undefined {
  return (globalThis as { readonly process?: NodeProcess }).process
}

function environmentVariable(name: string): string | undefined {
  return hostProcess()?.env?.[name]?.trim() || undefined
}

/** The URLs in `TRIVET_ENDPOINTS`. Throws `invalid-request` if it is not set, or has credentials. */
export function endpointsFromEnvironment(): readonly string[] {
  const text = environmentVariable('TRIVET_ENDPOINTS')
  if (text !== undefined) return splitEndpoints(text)
  throw new TrivetError(
    'invalid-request',
    "endpoints must be a list of URLs, such as ['https://kv-1:7001'], unless TRIVET_ENDPOINTS is set",
    { field: 'endpoints' },
  )
}

export function tokenFromEnvironment(): string | undefined {
  return environmentVariable('TRIVET_TOKEN')
}

/** The text of the file that `TRIVET_CA` names. Throws `invalid-request` if it cannot be read. */
export function caFromEnvironment(): string | undefined {
  const path = environmentVariable('TRIVET_CA')
  if (path === undefined) return undefined
  let cause: unknown
  try {
    const text = hostProcess()?.getBuiltinModule?.('node:fs').readFileSync(path, 'utf8')
    if (text !== undefined) return text
  } catch (error) {
    cause = error
  }
  throw new TrivetError('invalid-request', 'TRIVET_CA must be the path of a readable PEM file', {
    field: 'ca',
    cause,
  })
}
