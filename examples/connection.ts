// Where the examples find their cluster: the environment, or what `npm start` left under ./data.

import { readFile } from 'node:fs/promises'

import { type Client, connect } from '../src/sdk/index.ts'

export const endpoints = process.env['TRIVET_ENDPOINTS']?.split(',') ?? [
  'http://127.0.0.1:7001',
  'http://127.0.0.1:7002',
  'http://127.0.0.1:7003',
]

/** A client for TRIVET_ENDPOINTS and TRIVET_TOKEN; without them, for the cluster that `npm start` runs. */
export async function connectHere(): Promise<Client> {
  const token = process.env['TRIVET_TOKEN'] ?? (await readFile('data/admin.token', 'utf8')).trim()
  return connect({ endpoints, token })
}
