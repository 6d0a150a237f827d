// Runs inside a node, before its own code. It sets the node's uptime and wall clock ahead by the milliseconds
// in the file `clocks.json` beside its `cluster.yml`, and then removes that file. The monotonic clock stays.

import { existsSync, readFileSync, rmSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { dirname, join } from 'node:path'

const file = join(dirname(process.argv[process.argv.indexOf('--config') + 1] ?? ''), 'clocks.json')
const { uptime } = os
const { now } = Date
let ahead = { uptime: 0, wall: 0 }

os.uptime = () => uptime() + ahead.uptime / 1000
Date.now = () => now() + ahead.wall
syncBuiltinESMExports()

setInterval(() => {
  if (!existsSync(file)) return
  ahead = JSON.parse(readFileSync(file, 'utf8'))
  rmSync(file)
}, 20).unref()
