// The case `slow-start`: a pod whose start outlasts its startup probe.

import assert from 'node:assert/strict'
import { say } from './commands.ts'
import type { Installation } from './installation.ts'

const startupProbe = { periodSeconds: 2, failureThreshold: 20 }
const startSeconds = 60

/** Stands in for much data: the files of the state open only after `startSeconds`. */
const slowDisk = `
  import fs from "node:fs"
  import { syncBuiltinESMExports } from "node:module"
  const { open } = fs
  fs.open = (path, ...rest) => {
    const seconds = String(path).includes("/state-") ? ${startSeconds} - process.uptime() : 0
    return seconds > 0 ? setTimeout(open, seconds * 1000, path, ...rest) : open(path, ...rest)
  }
  syncBuiltinESMExports()`

export async function slowStart(trivet: Installation): Promise<void> {
  await trivet.install('replicas=1')
  await using admin = await trivet.admin()
  await admin.store('default').increment('count')

  const name = await trivet.kubectl`get pod trivet-0 -o jsonpath={.spec.containers[0].name}`
  const env = [{ name: 'NODE_OPTIONS', value: `--import=data:text/javascript;base64,${btoa(slowDisk)}` }]
  const patch = { spec: { template: { spec: { containers: [{ name, env, startupProbe }] } } } }
  await trivet.kubectl`patch statefulset trivet --patch ${JSON.stringify(patch)}`
  say(await trivet.logged('trivet-0', /trivet-0 is checking its [^"]*/))
  await trivet.rollout()

  const { spec, status } = JSON.parse(await trivet.kubectl`get pod trivet-0 -o json`)
  const [{ restartCount, state }] = status.containerStatuses
  const ready = status.conditions.find(({ type }: { type: string }) => type === 'Ready')
  const seconds = (Date.parse(ready.lastTransitionTime) - Date.parse(state.running.startedAt)) / 1000
  const { periodSeconds, failureThreshold } = spec.containers[0].startupProbe
  const allowedSeconds = periodSeconds * failureThreshold
  say(`ready after ${seconds} s with ${restartCount} restarts; the startup probe allows ${allowedSeconds} s`)
  assert(seconds > allowedSeconds)
  assert.equal(restartCount, 0)
  assert.equal(await admin.store('default').increment('count'), 2n)
}
