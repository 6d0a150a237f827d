// Serves the files of the dashboard without a token, because they contain no data. The page fetches its data
// through the REST API, with a token.

import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { TrivetError } from '../../protocol/errors.ts'
import { route } from '../route.ts'
import { logo } from '../schemas/logo.ts'

/**
 * The directory in which `npm run build:dashboard` puts the files. The path is the same whether the node runs
 * from its sources or from a build.
 */
const builtFilesDirectory = join(import.meta.dirname, '../../../dist/dashboard')

const dashboardFiles = [
  { url: '/ui', name: 'index.html', type: 'text/html; charset=utf-8' },
  { url: '/ui/app.js', name: 'app.js', type: 'text/javascript; charset=utf-8' },
  { url: '/ui/ace.js', name: 'ace.js', type: 'text/javascript; charset=utf-8' },
  { url: '/ui/app.css', name: 'app.css', type: 'text/css; charset=utf-8' },
  { url: '/ui/icon.svg', name: 'icon.svg', type: 'image/svg+xml' },
] as const

/**
 * The Content Security Policy: the page may load only these files and call this node's REST API. `blob:` lets
 * it show values that are images.
 */
const contentSecurityPolicy = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self' blob:",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
].join('; ')

type DashboardFile = {
  readonly plainBytes: Buffer
  readonly gzippedBytes: Buffer
  readonly entityTag: string
}

/**
 * The redirects to the dashboard are relative, like the links in the page, because a proxy may serve the node
 * under a sub-path.
 */
const redirectRoutes = Object.entries({ '/': 'ui', '/ui/': '../ui' }).map(([url, location]) =>
  route({
    method: ['GET', 'HEAD'],
    url,
    rule: { requiredAccess: 'nothing', authorizationMode: 'local' },
    handler: async ({ reply }) => reply.redirect(location),
  }),
)

/** The cache of files. Each file is read when it is first requested. */
const fileCache = new Map<string, DashboardFile>()

export const dashboardRoutes = redirectRoutes.concat(
  dashboardFiles.map(({ url, name, type }) =>
    route({
      method: ['GET', 'HEAD'],
      url,
      rule: { requiredAccess: 'nothing', authorizationMode: 'local', conditionalHeaders: ['if-none-match'] },
      handler: async ({ request, reply }) => {
        const file = fileCache.get(name) ?? (await loadFile(name))
        fileCache.set(name, file)
        return sendFile(request, reply.header('content-type', type), file)
      },
    }),
  ),
)

function sendFile(
  request: FastifyRequest,
  reply: FastifyReply,
  { plainBytes, gzippedBytes, entityTag }: DashboardFile,
): FastifyReply {
  reply.headers({
    'content-security-policy': contentSecurityPolicy,
    'referrer-policy': 'no-referrer',
    'x-content-type-options': 'nosniff',
    'cross-origin-opener-policy': 'same-origin',
    // The browser must revalidate each time, because a node of another version may serve the next request.
    // Usually the response is a 304.
    'cache-control': 'no-cache',
    vary: 'accept-encoding',
    etag: entityTag,
  })
  if (request.headers['if-none-match']?.includes(entityTag) === true) return reply.code(304).send()
  if (!/\bgzip\b/.test(request.headers['accept-encoding'] ?? '')) return reply.send(plainBytes)
  return reply.header('content-encoding', 'gzip').send(gzippedBytes)
}

async function loadFile(name: string): Promise<DashboardFile> {
  const plainBytes = name === 'icon.svg' ? Buffer.from(logo) : await readBuiltFile(name)
  const hash = createHash('sha256').update(plainBytes).digest('base64url')
  return { plainBytes, gzippedBytes: await promisify(gzip)(plainBytes), entityTag: `"${hash}"` }
}

async function readBuiltFile(name: string): Promise<Buffer> {
  try {
    return await readFile(join(builtFilesDirectory, name))
  } catch (cause) {
    throw new TrivetError('not-found', 'The dashboard is not built: run `npm run build:dashboard`', { cause })
  }
}
