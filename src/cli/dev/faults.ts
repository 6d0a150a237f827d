// Applies the user's faults to the nodes of `trivet dev`, and says how the cluster has reacted.

import { spawn } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { messageOf } from '../../protocol/errors.ts'
import type { NodeProcess } from '../../runtime/node-process.ts'
import { readTokenFile } from '../client/connection.ts'
import { tcpAddress } from '../server/ports.ts'
import type { FaultAnswer } from './fault-channel.ts'
import { faultUsage, type NodeAction, parseFaultRequest } from './fault-request.ts'
import { type ClusterView, fetchClusterView, notReadyReason, wrongTokenError } from './probes.ts'
import { type SupervisedNode, stopTimeoutMs } from './start-node.ts'

/** How long a request waits for the cluster to start, and to react. */
const reactionTimeoutMs = 30_000
const pollIntervalMs = 50

type Supervisor = {
  readonly nodes: readonly SupervisedNode[]
  readonly tokenPath: string
  /** Resolves when the cluster is first ready. */
  readonly ready: Promise<void>
  readonly isStopping: () => boolean
  readonly startNode: (supervised: SupervisedNode) => void
}

/** `leader` is undefined if the nodes without a fault are no majority. */
type Reaction = { readonly leader: string | undefined }

export class ManualFaults {
  readonly #supervisor: Supervisor
  readonly #isolated = new WeakSet<NodeProcess>()
  readonly #guarded = new WeakSet<NodeProcess>()
  /** Requests run one at a time, so that each answer describes its own fault. */
  #lastRequest: Promise<unknown>

  constructor(supervisor: Supervisor) {
    this.#supervisor = supervisor
    this.#lastRequest = Promise.race([supervisor.ready, sleep(reactionTimeoutMs, undefined, { ref: false })])
  }

  /** Carries out a line such as `kill leader`, and resolves when the cluster has reacted. Never rejects. */
  answer(line: string): Promise<FaultAnswer> {
    const answer = this.#lastRequest.then(async () => {
      const sentences: string[] = []
      try {
        for await (const sentence of this.#carryOut(line)) sentences.push(sentence)
        return { isDone: true, text: sentences.join(' ') }
      } catch (error) {
        return {
          isDone: false,
          text: [...sentences, messageOf(error)].join(' '),
        }
      }
    })
    this.#lastRequest = answer
    return answer
  }

  /** Yields each sentence when it is true, so that a later failure still reports what was done. */
  async *#carryOut(line: string): AsyncGenerator<string> {
    const request = parseFaultRequest(line)
    if (request === undefined) throw new Error(faultUsage)
    const fault =
      request.type === 'heal' ? undefined : { ...request, victim: await this.#find(request.target) }
    if (this.#supervisor.isStopping()) return
    const startedAt = performance.now()
    if (fault !== undefined) yield await this.#inject(fault.type, fault.victim)
    const { leader } = fault === undefined ? yield* this.#heal() : await this.#waitForReaction()
    const after = `Settled after ${((performance.now() - startedAt) / 1000).toFixed(1)} s`
    const { nodes } = this.#supervisor
    const faults = nodes
      .filter((one) => this.#faultOf(one) !== undefined)
      .map((one) => `${one.node.id} is ${this.#faultOf(one)}`)
      .join(', ')
    yield leader === undefined
      ? `${after}: nobody leads, because no majority is left; ${faults}.`
      : `${after}: ${leader} leads; ${faults || 'all nodes are ready'}.`
  }

  async #find(target: string): Promise<SupervisedNode> {
    const { nodes } = this.#supervisor
    const id = target === 'leader' ? (await this.#waitForReaction()).leader : target
    const found = nodes.find(({ node }) => node.id === id)
    if (found !== undefined) return found
    const ids = nodes.map(({ node }) => node.id).join(', ')
    throw new Error(`${id === undefined ? 'Nobody leads' : `No node ${id} runs here`}: name one of ${ids}.`)
  }

  #faultOf({ state, process }: SupervisedNode): 'down' | 'paused' | 'isolated' | undefined {
    if (state === 'restartedByHand') return undefined
    if (process?.state !== 'up') return process?.state ?? 'down'
    return this.#isolated.has(process) ? 'isolated' : undefined
  }

  async #inject(action: NodeAction, victim: SupervisedNode): Promise<string> {
    const {
      node: { id },
      process,
      state,
    } = victim
    if (state === 'restartedByHand' || process === undefined)
      throw new Error(`${id} was started by hand, so faults cannot reach it: stop that process first.`)
    if (process.state === 'down' && action !== 'restart') return `${id} was down already.`
    switch (action) {
      case 'kill':
        await process.end('SIGKILL')
        return `Killed ${id}.`
      case 'pause':
        this.#resumeIfOrphaned(process)
        process.pause(true)
        return `Paused ${id}.`
      case 'isolate': {
        const { nodes } = this.#supervisor
        if (nodes.length === 1)
          throw new Error(`${id} has no other node to be cut off from: pause or kill it.`)
        process.send(nodes.flatMap(({ node }) => tcpAddress(node.p2p)?.port ?? []))
        this.#isolated.add(process)
        return `Isolated ${id}.`
      }
      case 'restart': {
        using _killTimer = setTimeout(() => void process.end('SIGKILL'), stopTimeoutMs)
        await process.end('SIGTERM')
        this.#start(victim)
        return `Restarted ${id}.`
      }
      default:
        return action satisfies never
    }
  }

  async *#heal(): AsyncGenerator<string, Reaction> {
    const victims = this.#supervisor.nodes.filter((one) => this.#faultOf(one) !== undefined)
    for (const victim of victims) {
      const { process } = victim
      if (process === undefined || process.state === 'down') {
        await process?.ended()
        this.#start(victim)
      } else {
        if (this.#isolated.delete(process)) process.send([])
        process.pause(false)
      }
    }
    const ids = victims.map(({ node }) => node.id).join(', ')
    const sentence = (verb: string) => (ids === '' ? 'There is nothing to heal.' : `${verb} ${ids}.`)
    const reaction = await this.#waitForReaction().catch((cause: unknown) => {
      throw new Error(`${sentence('Tried to heal')} ${messageOf(cause)}`, { cause })
    })
    yield sentence('Healed')
    return reaction
  }

  #start(supervised: SupervisedNode): void {
    if (!this.#supervisor.isStopping()) this.#supervisor.startNode(supervised)
  }

  /**
   * A node stops by itself when `trivet dev` is killed, but a paused node would hold its ports for ever. So a
   * shell resumes the node when the shell's input from this process ends.
   */
  #resumeIfOrphaned(process: NodeProcess): void {
    if (this.#guarded.has(process)) return
    this.#guarded.add(process)
    const guard = spawn('/bin/sh', ['-c', `read line; kill -CONT ${process.pid}`], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
    })
    // Without a shell, the pause still works.
    guard.on('error', () => this.#guarded.delete(process))
    void process.ended().then(() => guard.kill())
  }

  async #waitForReaction(): Promise<Reaction> {
    const { nodes, tokenPath } = this.#supervisor
    const token = await readTokenFile(tokenPath)
    const running = nodes.filter((one) => [undefined, 'isolated'].includes(this.#faultOf(one)))
    const deadline = performance.now() + reactionTimeoutMs
    for (;;) {
      const ended = running.find((one) => this.#faultOf(one) === 'down')
      if (ended !== undefined)
        throw new Error(`But ${ended.node.id} has ended. ${ended.lastStderrLine}`.trim())
      const answers = await Promise.all(running.map(({ node }) => fetchClusterView(node, token)))
      // A node that lags behind may not know a new token yet.
      if (answers.length > 0 && answers.every((answer) => answer === 'wrongToken'))
        throw wrongTokenError(tokenPath)
      const reaction = await this.#reactionOf(
        running,
        answers.map((answer) => (answer === 'wrongToken' ? undefined : answer)),
      )
      if (typeof reaction !== 'string') return reaction
      if (performance.now() > deadline) throw new Error(`After ${reactionTimeoutMs / 1000} s, ${reaction}.`)
      await sleep(pollIntervalMs)
    }
  }

  /**
   * The cluster has reacted when its majority is ready under one leader, and each other node knows that it has
   * no leader. Until then, returns what is missing.
   */
  async #reactionOf(
    running: readonly SupervisedNode[],
    views: readonly (ClusterView | undefined)[],
  ): Promise<Reaction | string> {
    const faultyIds = this.#supervisor.nodes
      .filter((one) => this.#faultOf(one) !== undefined)
      .map(({ node }) => node.id)
    const [newest] = views
      .filter((view) => view !== undefined)
      .sort((a, b) => b.term - a.term || Number(a.leader === undefined) - Number(b.leader === undefined))
    const voters = newest?.members.filter(({ voter }) => voter) ?? []
    const hasMajority = voters.filter(({ id }) => !faultyIds.includes(id)).length > voters.length / 2
    const leader = hasMajority ? newest?.leader : undefined
    if (hasMajority && (leader === undefined || faultyIds.includes(leader))) return 'no leader is elected'
    for (const [index, { node }] of running.entries()) {
      const view = views[index]
      if (view === undefined || view.members.length === 0) return `${node.id} does not serve`
      const expectedLeader = faultyIds.includes(node.id) ? undefined : leader
      if (view.leader !== expectedLeader) return `${node.id} still says that ${view.leader ?? 'nobody'} leads`
      const reason = expectedLeader === undefined ? undefined : await notReadyReason(node)
      if (reason !== undefined) return `${node.id} is not ready: ${reason}`
    }
    return { leader }
  }
}
