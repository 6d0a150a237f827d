// Runs inside a node, before its own code. It sets the node's uptime and wall clock ahead by the milliseconds
// in this module's query, and later by those in the file `clocks.json` beside its `cluster.yml`, which it removes.
// The monotonic clock stays. So do the clocks of client threads, because those get the time from the node's thread.

import { existsSync, readFileSync, rmSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { dirname, join } from 'node:path'
import { isMainThread } from 'node:worker_threads'

const file = join(dirname(process.argv[process.argv.indexOf('--config') + 1] ?? ''), 'clocks.json')
const { uptime } = os
const { now } = Date
const query = new URL(import.meta.url).searchParams
let ahead = { uptime: Number(query.get('uptime')), wall: Number(query.get('wall')) }

if (isMainThread) {
  os.uptime = () => uptime() + ahead.uptime / 1000
  Date.now = () => now() + ahead.wall
  syncBuiltinESMExports()

  setInterval(() => {
    if (!existsSync(file)) return
    ahead = JSON.parse(readFileSync(file, 'utf8'))
    rmSync(file)
  }, 20).unref()
}
