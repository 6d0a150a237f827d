// What the cases do on the operator's computer in the box. All commands and their output are shown.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/sdk/index.ts'
import { blocksOf, isRunnable } from '../../support/manual-blocks.ts'

/** With the archive that is already built. */
export const deploy = 'trivet deploy --package /srv/new.tar.gz'

export const threeNodes = 'n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3'

const endpoints = [1, 2, 3].map((n) => `https://10.0.0.${n}:7001`)

/** Kills the commands and their ssh without warning, `afterMs` after their output has matched. */
type Interruption = { readonly at: (output: string) => boolean; readonly afterMs: () => number }

/** The status is null if the commands were interrupted. */
export async function attempt(script: string, interruption?: Interruption) {
  const began = performance.now()
  process.stdout.write(`${script.trim().replace(/^ */gm, '$ ')}\n`)
  const child = spawn('bash', ['-ec', `exec 2>&1\n${script}`], {
    detached: true,
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  let output = ''
  let timer: NodeJS.Timeout | undefined
  child.stdout.on('data', (chunk) => {
    process.stdout.write(chunk)
    output += chunk
    if (interruption?.at(output))
      timer ??= setTimeout(
        () => child.exitCode ?? process.kill(-Number(child.pid), 'SIGKILL'),
        interruption.afterMs(),
      )
  })
  await once(child, 'close')
  clearTimeout(timer)
  const seconds = Math.round((performance.now() - began) / 1000)
  process.stdout.write(`(${child.signalCode ?? `exit ${child.exitCode}`}, ${seconds} s)\n`)
  return { status: child.exitCode, output }
}

export async function run(script: string, expected = /^/): Promise<string> {
  const { status, output } = await attempt(script)
  assert.equal(status, 0)
  assert.match(output, expected)
  return output
}

export async function fails(script: string, expected: RegExp): Promise<void> {
  const { status, output } = await attempt(script)
  assert.notEqual(status, 0)
  assert.match(output, expected)
}

/** The blocks of commands directly under a heading of the manual. */
export function manualSteps(page: string, heading: string): string[] {
  const blocks = blocksOf(page).filter((block) => block.heading === heading && isRunnable(block))
  assert.notDeepEqual(blocks, [], heading)
  return blocks.map(({ text }) => text)
}

export function manual(page: string, heading: string): string {
  return manualSteps(page, heading).join('')
}

export function withBuiltArchive(script: string): string {
  return script.replace(/trivet deploy(?! --package)/g, deploy)
}

export const healthy = /Healthy members: (\d) of \1/

/** Runs commands of the manual, with the archive that is already built. */
export function follow(page: string, heading: string, expected = healthy): Promise<string> {
  return run(withBuiltArchive(manual(`docs/${page}.md`, heading)), expected)
}

/** Makes the files for three machines without Node or root login, with client threads as most users have them. */
export async function prepareCloud(): Promise<void> {
  await run(`machine cloud 1 2 3
    trivet init ${threeNodes.replaceAll('=', '=admin@')} --tls > /dev/null
    echo 'threads: 2' >> cluster/cluster.yml`)
}

/** Sets up a cluster with the command and the scripts of a release, as its manual did. */
export async function installRelease(version: string): Promise<void> {
  const scripts = `/srv/${version}/lib/node_modules/trivet/deploy`
  await run(`machine classic 1 2 3
    /srv/${version}/bin/trivet init ${threeNodes} --tls > /dev/null
    echo 'threads: 2' >> cluster/cluster.yml
    sh ${scripts}/certificates.sh ${threeNodes} > /dev/null 2>&1
    TRIVET_ADMIN_TOKEN=$(cat cluster/admin.token) sh ${scripts}/install.sh /srv/${version}.tgz ${threeNodes}`)
  await untilReady(1, 2, 3)
}

export async function untilReady(...machines: readonly number[]): Promise<void> {
  const ask = 'curl -fs -o /dev/null --cacert ca.crt https://10.0.0.$n:7001/readyz'
  await run(`timeout 120 sh -c 'for n in ${machines.join(' ')}; do until ${ask}; do sleep 1; done; done'`)
}

/** Fails if the action restarts one of the three nodes. */
export async function withoutRestart(action: () => Promise<unknown>): Promise<void> {
  const starts = () => run('for n in 1 2 3; do machine on $n systemctl show trivet -P InvocationID; done')
  const before = await starts()
  await action()
  assert.equal(await starts(), before)
}

/** Lets later commands reach the cluster, and returns the admin's token. */
export function logIn({ machines = endpoints.length } = {}): string {
  const token = readFileSync('cluster/admin.token', 'utf8').trim()
  Object.assign(process.env, {
    TRIVET_ENDPOINTS: endpoints.slice(0, machines).join(' '),
    TRIVET_CA: 'ca.crt',
    TRIVET_TOKEN: token,
  })
  return token
}

function connectAsAdmin() {
  return connect({ endpoints, token: logIn(), ca: readFileSync('ca.crt', 'utf8') })
}

/**
 * Writes new keys during the action, some of 1 MiB. No call may fail, and no write may be lost. Returns a
 * function that checks those keys again.
 */
export async function besideWriter(action: () => Promise<unknown>): Promise<() => Promise<void>> {
  await using client = connectAsAdmin()
  const store = client.store('default')
  const prefix = `${Date.now()}/`
  const textOf = (index: number) => String(index).padEnd(index % 100 === 0 ? 2 ** 20 : 10)
  let isDone = false
  let writes = 0
  let slowestMs = 0
  const write = async () => {
    for (; !isDone; writes++, await sleep(200)) {
      const began = performance.now()
      await store.set(`${prefix}${writes}`, textOf(writes))
      slowestMs = Math.max(slowestMs, performance.now() - began)
    }
  }
  const act = async () => {
    await action()
    isDone = true
  }
  await Promise.all([write(), act()]).catch(async (error: unknown) => {
    // The logs disappear with the box.
    await attempt('date; for n in 1 2 3; do machine on $n journalctl -u trivet -n 40 || true; done')
    throw error
  })
  const checkWrites = async () => {
    await using reader = connectAsAdmin()
    for (let index = 0; index < writes; index++)
      assert(
        (await reader.store('default').getText(`${prefix}${index}`)) === textOf(index),
        `write ${index} is lost`,
      )
    process.stdout.write(
      `writer: ${writes} writes, none failed or lost, the slowest in ${Math.round(slowestMs)} ms\n`,
    )
  }
  await checkWrites()
  return checkWrites
}
