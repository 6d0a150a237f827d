// Executes the application's writes on the embedded node. The writes of one key take effect in the order in
// which the application called them (`sdk/model/write-order.ts`). Writes that queue up are proposed together,
// so that a busy key does not need one commit for each write.

import assert from 'node:assert/strict'
import type { CommandResult } from '../node/node-api.ts'
import { operationLimits } from '../protocol/rest.ts'
import { maxBatchWork, type Work } from '../sdk/model/work.ts'
import {
  PlaceInWriteOrder,
  WriteOrder,
  type WriteOrderOptions,
  WriteOrderWait,
  type WriteTarget,
  writeOrderOption,
} from '../sdk/model/write-order.ts'
import { abortable } from '../sdk/support/sleep.ts'
import { Timeouts } from '../sdk/support/timeouts.ts'
import type { DataCommand } from '../service/idempotency.ts'
import type { Call } from '../service/permit.ts'
import type { Service } from '../service/service.ts'
import { keyCountOf } from '../service/transactions.ts'

export type EmbeddedWrite<Result> = {
  readonly call: Call
  readonly writeTargets: readonly WriteTarget[]
  readonly work: Work
  /** Authorizes and validates the write. `unwrap` throws if apply has refused the command. */
  prepare(): Promise<{ readonly command: DataCommand; unwrap(result: CommandResult): Result }>
}

/** A write whose caller waits. `wait` is set if the write was queued behind earlier writes. */
type OpenWrite = EmbeddedWrite<unknown> & {
  readonly wait: WriteOrderWait | undefined
  resolve(result: unknown): void
}

export class NodeWrites {
  readonly writeOrder = new WriteOrder()
  readonly #service: Service
  readonly #timeouts = new Timeouts()

  constructor(service: Service) {
    this.#service = service
  }

  /** Executes a write after the earlier writes of its keys, or together with them. */
  async write<Result>(write: EmbeddedWrite<Result>, options: WriteOrderOptions): Promise<Result> {
    const { deadline, signal } = write.call
    signal?.throwIfAborted()
    const place = (options[writeOrderOption] ?? this.writeOrder).enter(write.writeTargets)
    try {
      return await new Promise<Result>((resolve, onFailure) => {
        const execute = () => this.#execute(groupOf(place, openWrite))
        const wait = place.isFirstInWriteOrder
          ? undefined
          : new WriteOrderWait(place, {
              deadline: { at: deadline, timeouts: this.#timeouts },
              signal,
              onFirstInWriteOrder: execute,
              onFailure,
            })
        const openWrite: OpenWrite = { ...write, wait, resolve }
        place.backendCall = openWrite
        if (wait === undefined) execute()
      })
    } finally {
      place.leave()
    }
  }

  #execute(group: readonly [OpenWrite, ...OpenWrite[]]): void {
    // Only a single write passes its signal to the node, because an abort must not fail the rest of a group.
    const isAlone = group.length === 1
    const { deadline, signal } = group[0].call
    const writes = group.map((write) => ({ write, preparation: write.prepare() }))
    const results = Promise.allSettled(writes.map(({ preparation }) => preparation)).then(
      async (preparations) => {
        const commands = preparations.flatMap((one) =>
          one.status === 'fulfilled' ? [one.value.command] : [],
        )
        const keyCount = commands.reduce((sum, command) => sum + keyCountOf(command), 0)
        const wait = { deadline, keyCount, signal: isAlone ? signal : undefined }
        const settled =
          commands.length === 0 ? [] : await this.#service.writes.executeCommands(commands, wait)
        return new Map(commands.map((command, at) => [command, settled[at]]))
      },
    )
    for (const { write, preparation } of writes) {
      write.wait?.cancel()
      const response = preparation.then(async ({ command, unwrap }) => {
        const result = (await results).get(command)
        assert(result !== undefined, 'every command has a result')
        if ('error' in result) throw result.error
        return unwrap(result.value)
      })
      write.resolve(isAlone ? response : abortable(response, write.call.signal))
    }
  }
}

/** Collects `first` and the writes that are queued behind it, up to the limits of a batch. */
function groupOf(place: PlaceInWriteOrder, first: OpenWrite): [OpenWrite, ...OpenWrite[]] {
  const group: [OpenWrite, ...OpenWrite[]] = [first]
  // The whole group gets the deadline of its first write, and no write should lose more than half of its time.
  const latestDeadline = 2 * first.call.deadline - performance.now()
  let { operations, bytes } = first.work
  PlaceInWriteOrder.withDependents([place], ({ backendCall, onFirstInWriteOrder }) => {
    const isQueued = backendCall !== undefined && onFirstInWriteOrder !== undefined
    if (!isQueued) return false
    const write = backendCall as OpenWrite
    operations += write.work.operations
    bytes += write.work.bytes
    const isFull =
      group.length === operationLimits.operations ||
      operations > maxBatchWork.operations ||
      bytes > maxBatchWork.bytes
    if (isFull || write.call.deadline > latestDeadline) return false
    group.push(write)
    return true
  })
  return group
}
