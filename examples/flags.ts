// Live feature flags: a web service that reads them from memory on every request, also while the cluster is down.
//
// While `npm start` runs:  npx node examples/flags.ts
// Ask it:                  curl 'http://127.0.0.1:8080/?user=ann'
// Change a flag:           npx trivet set flags/checkout '{"percent":50,"users":["ann"]}'

import { hash } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { z } from 'zod'
import { connectHere } from './connection.ts'

const Flag = z.object({ percent: z.number().min(0).max(100), users: z.array(z.string()).default([]) })

await using client = await connectHere()
await using flags = await client.store('default').mirror({
  prefix: 'flags/',
  schema: Flag,
  // While this process runs, a flag with a typo keeps its last good value.
  onError: (error) => console.error(String(error)),
})

flags.subscribe((changes) => {
  for (const { key, previous, value } of changes)
    console.log(`${key}: ${previous?.percent ?? 0}% -> ${value?.percent ?? 0}%`)
})

/** A user who has a flag keeps it while its percentage grows. */
function isOn(name: string, user: string): boolean {
  const flag = flags.get(name)
  if (flag === undefined) return false
  const bucket = hash('sha256', `${name}/${user}`, 'buffer').readUInt32BE() % 100
  return flag.users.includes(user) || bucket < flag.percent
}

await using server = createServer((request, response) => {
  const [path, query] = (request.url ?? '').split('?')
  if (path === '/health') {
    response.statusCode = flags.age < 30_000 ? 200 : 503
    response.end(JSON.stringify({ revision: flags.revision, age: Math.round(flags.age) }))
    return
  }
  const user = new URLSearchParams(query).get('user') ?? ''
  response.end(JSON.stringify({ checkout: isOn('checkout', user), search: isOn('search', user) }))
})

await once(server.listen(Number(process.env['PORT'] ?? 8080), '127.0.0.1'), 'listening')
console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)
await once(process, 'SIGINT')
