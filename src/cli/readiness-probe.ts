// Probes a node's `/readyz`, which needs no token and answers in every state of the node.

import http from 'node:http'
import https from 'node:https'
import { NotReadyDetails } from '../protocol/diagnosis.ts'
import { readBySchema, requireFields } from '../sdk/model/fields.ts'

export type Readiness = NotReadyDetails & { readonly isReady: boolean }

type ProbeOptions = {
  readonly timeoutMs: number
  /**
   * Whether to verify the node's TLS certificate. Skipping the verification leaks nothing, because the
   * request carries no secret.
   */
  readonly verifiesCertificate: boolean
}

/**
 * At most this many bytes of a response are read. A real `/readyz` response is far smaller, even in the
 * largest cluster.
 */
const maxBodyBytes = 1024 * 1024

/**
 * Asks a node whether it is ready. Resolves with undefined if the node does not run, or cannot be reached
 * from this machine.
 */
export function probeReadiness(address: string, options: ProbeOptions): Promise<Readiness | undefined> {
  const url = new URL('/readyz', address)
  const httpModule = url.protocol === 'https:' ? https : http
  const signal = AbortSignal.timeout(options.timeoutMs)
  return new Promise((resolve) => {
    const request = httpModule.get(
      url,
      { signal, rejectUnauthorized: options.verifiesCertificate, agent: false },
      (response) => {
        resolve(readReadiness(response))
      },
    )
    request.on('error', () => resolve(undefined))
  })
}

async function readReadiness(response: http.IncomingMessage): Promise<Readiness> {
  const isReady = response.statusCode === 200
  try {
    const chunks: Buffer[] = []
    let receivedBytes = 0
    for await (const chunk of response) {
      receivedBytes += chunk.length
      if (receivedBytes > maxBodyBytes) return { isReady }
      chunks.push(chunk)
    }
    const body: unknown = JSON.parse(Buffer.concat(chunks).toString())
    return { ...readBySchema(NotReadyDetails, requireFields(body)), isReady }
  } catch {
    // The body is not the `/readyz` JSON of this release, so only the status code is used.
    return { isReady }
  }
}
