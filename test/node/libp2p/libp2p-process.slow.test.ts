// Tests how soon a node notices that a peer's process has died or frozen, and how much memory that costs the
// node.

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { afterEach, expect, test } from 'vitest'
import { Libp2pTransport } from '../../../src/node/libp2p/libp2p.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { generatePeerKey } from '../../support/peer-keys.ts'
import { freePorts } from '../../support/ports.ts'
import { cluster } from '../cluster-ids.ts'
import { commandsEntry, RecordingNode } from '../transport-contract.ts'

const ends: (() => Promise<unknown> | undefined)[] = []

afterEach(async () => {
  await Promise.all(ends.splice(0).map((end) => end()))
})

test('detects a killed peer by its closed socket, not by a timer (rule 12)', async () => {
  const { parent, child, process: victim } = await withChild()
  let isMissed = false
  parent.onEvent = () => {
    isMissed = true
  }
  await endProcess(victim)
  // The kernel has closed the socket by now. A timer of even a few milliseconds would take thousands of
  // turns.
  for (let turn = 0; turn < 100 && !isMissed; turn++) await new Promise(setImmediate)
  expect(isMissed).toBe(true)
  expect(parent.events.at(-1)).toBe(`disconnected ${child.id}`)
})

test('bounds the memory for a peer that stops reading, and serves it again when it resumes', async () => {
  const { parent, child, process: victim } = await withChild()
  victim.kill('SIGSTOP')
  const entries = [commandsEntry(1, 1_000_000)]
  const body = {
    type: 'append',
    isLogNamed: false,
    term: 1,
    prevIndex: 0,
    prevTerm: 0,
    commitIndex: 0,
  } as const
  const before = process.memoryUsage().arrayBuffers
  let taken = 0
  const stopAt = performance.now() + 500
  for (let tries = 0; tries < 64 || performance.now() < stopAt; tries++) {
    if (parent.transport.send(child.id, parent.raft(child, { ...body, entries }))) taken += 1
    // Let the sockets accept as many bytes as they can.
    await new Promise(setImmediate)
  }
  // The send queue holds 16 MiB. The stream's window and the kernel's buffers hold some more.
  expect(taken).toBeGreaterThan(15)
  expect(taken).toBeLessThan(32)
  expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(80_000_000)
  expect(parent.transport.counters().droppedMessages).toBeGreaterThan(0)
  expect(parent.transport.isConnected(child.id)).toBe(true)
  victim.kill('SIGCONT')
  await untilAnswered(parent, child)
  // Every accepted message arrives, because the queue drops none to free space.
  await eventually('all appends to arrive', () => lastAppended(parent) === taken)
  expect(parent.transport.send(child.id, parent.raft(child, { ...body, entries }))).toBe(true)
  expect(parent.events).toEqual([`connected ${child.id}`])
})

/** How many appends the child has received. */
function lastAppended(parent: RecordingNode): number {
  const counts = parent.messages.map(({ message }) =>
    message.type === 'raft' && message.message.type === 'appended' ? message.message.matchIndex : 0,
  )
  return Math.max(0, ...counts)
}

async function withChild() {
  const key = await generatePeerKey()
  const parentAddress = `/ip4/127.0.0.1/tcp/${await freePorts(1)}`
  const childAddress = `/ip4/127.0.0.1/tcp/${await freePorts(1)}`
  const script = fileURLToPath(new URL('libp2p-child.ts', import.meta.url))
  const victim = spawn(process.execPath, [script, childAddress, key.peer, parentAddress], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  ends.push(() => endProcess(victim))
  const [line]: unknown[] = await once(createInterface({ input: victim.stdout }), 'line')
  const peer = String(line)
  const transport = new Libp2pTransport({
    key,
    listen: parentAddress,
    hello: { clusterId: cluster, id: 'parent', incarnation: 1 },
  })
  ends.push(() => transport.close())
  const parent = new RecordingNode({
    transport,
    peer: { peer: key.peer, id: 'parent', addresses: [parentAddress] },
  })
  const child = new RecordingNode({ transport, peer: { peer, id: 'child', addresses: [childAddress] } })
  await parent.start([child])
  await untilAnswered(parent, child)
  return { parent, child, process: victim }
}

/**
 * Waits until the child responds. It can send only after its own streams have exchanged hellos, which may
 * happen later than for the parent's streams.
 */
async function untilAnswered(parent: RecordingNode, child: RecordingNode): Promise<void> {
  const before = parent.messages.length
  await eventually('an answer', () => {
    parent.transport.send(
      child.id,
      parent.raft(child, { type: 'heartbeat', isLogNamed: false, term: 1, round: 9, commitIndex: 0 }),
    )
    return parent.messages.length > before
  })
}

async function endProcess(victim: ChildProcess): Promise<void> {
  if (victim.exitCode !== null || victim.signalCode !== null) return
  const exited = once(victim, 'exit')
  victim.kill('SIGKILL')
  await exited
}
