// The mark in a ConfigMap, with a fake API server. `npm run test:kubernetes -- loss` has a real one.

import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import https from 'node:https'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { expect, it } from 'vitest'
import { configMapMark } from '../../../src/cli/kubernetes/config-map-mark.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { $ } from '../../delivery/kubernetes/commands.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'

it('takes no failure for a missing mark, and writes the mark once the API server lets it', async () => {
  const serviceAccountDirectory = await temporaryDirectory()
  const [certPath, keyPath] = [join(serviceAccountDirectory, 'ca.crt'), join(serviceAccountDirectory, 'key')]
  await $`openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout ${keyPath} -out ${certPath}`
  for (const name of ['token', 'namespace']) await writeFile(join(serviceAccountDirectory, name), 'shop')
  let configMap = {}
  const failures = [404, 403, 500, 403]
  const tls = { cert: await readFile(certPath), key: await readFile(keyPath) }
  await using server = https.createServer(tls, async (request, response) => {
    const isKnown = request.url === '/api/v1/namespaces/shop/configmaps/mark'
    response.statusCode = failures.shift() ?? (isKnown ? 200 : 404)
    // Kubernetes takes the kind of a patch from its content type.
    const isPatch = request.headers['content-type'] === 'application/merge-patch+json'
    if (response.statusCode === 200 && request.method === 'PATCH' && isPatch)
      configMap = Object(await json(request))
    response.end(JSON.stringify(configMap))
  })
  await once(server.listen(0, 'localhost'), 'listening')
  const access = { apiServer: `https://localhost:${Object(server.address()).port}`, serviceAccountDirectory }
  const mark = configMapMark('mark', { access, sleep: () => realClock.sleep(1) })

  await expect(mark.exists()).rejects.toThrow('404 for the ConfigMap mark')
  await expect(mark.exists()).rejects.toThrow('403')
  const warnings: unknown[] = []
  await mark.write({ warn: (warning: unknown) => warnings.push(warning) })
  await eventually(() => expect(configMap).toHaveProperty('data'))
  expect(warnings).toEqual([expect.stringContaining('500')])
  expect(await mark.exists()).toBe(true)
  configMap = {}
  expect(await mark.exists()).toBe(false)
})
