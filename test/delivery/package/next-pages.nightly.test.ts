// Builds and serves Next.js pages that read keys, in each way that docs/sdk.md names.

import { join } from 'node:path'
import { expect, it } from 'vitest'
import { freePorts } from '../../support/ports.ts'
import { clientOf, startProcessCluster } from '../../support/process-cluster.ts'
import { run, sdkUser, serve, writeFiles } from './sdk-user.ts'

const folder = await sdkUser('next')
const next = join(folder, 'node_modules/next/dist/bin/next')

const read = "store.getText('headline')"
const page = (body: string, head = '') => `import { store } from '../store'\n${head}
async function load() { ${body} }
export default async function Page() { return <output>{await load()}</output> }`

const connected = page(`await connection(); return ${read}`, "import { connection } from 'next/server'")

it.each([
  {
    cacheComponents: false,
    dynamicPages: [
      connected,
      page(`return ${read}`),
      page(`await new Promise((resolve) => setTimeout(resolve, 1000)); return ${read}`),
      page('for await (const entry of store.entries()) return entry.text()'),
    ],
    // This page keeps a request in flight while the other pages read, with the same client.
    staticPage: page(
      `for (const end = Date.now() + 4000; Date.now() < end; ) await ${read}; return ${read}`,
      "export const dynamic = 'force-static'\nexport const revalidate = 3600",
    ),
  },
  { cacheComponents: true, dynamicPages: [connected], staticPage: page(`'use cache'; return ${read}`) },
])(
  'a dynamic page shows the current value, and a static page that of the build: cacheComponents $cacheComponents',
  async ({ cacheComponents, dynamicPages, staticPage }) => {
    await using cluster = await startProcessCluster({ nodes: 1, seconds: 120 })
    await using client = clientOf(cluster)
    const cwd = join(folder, `site-${cacheComponents}`)
    const pages = [staticPage, ...dynamicPages]
    await writeFiles(cwd, {
      'next.config.js': `module.exports = ${JSON.stringify({ cacheComponents })}`,
      'app/store.js': `import { connect } from 'trivet-sdk'
      export const store = connect(${JSON.stringify({ endpoints: cluster.urls, token: cluster.token, timeout: '1m' })}).store('default')`,
      'app/layout.js':
        'export default function Layout({ children }) { return <html><body>{children}</body></html> }',
      ...(cacheComponents && { 'app/loading.js': 'export default function Loading() { return null }' }),
      ...Object.fromEntries(pages.map((text, index) => [`app/${index}/page.js`, text])),
    })
    const env = { NODE_ENV: 'production', NEXT_TELEMETRY_DISABLED: '1', PORT: String(await freePorts(1)) }
    const url = `http://127.0.0.1:${env.PORT}`
    await client.store('default').set('headline', 'built')
    await run(process.execPath, [next, 'build'], { cwd, env })
    await serve(process.execPath, [next, 'start', '--hostname', '127.0.0.1'], { cwd, env, url })
    for (const headline of ['pears', 'plums']) {
      await client.store('default').set('headline', headline)
      const shown = pages.map(
        async (_, index) => /<output>(.*?)</.exec(await (await fetch(`${url}/${index}`)).text())?.[1],
      )
      expect(await Promise.all(shown)).toEqual(['built', ...dynamicPages.map(() => headline)])
    }
  },
)
