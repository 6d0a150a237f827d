// A small RPC channel between the main thread and a client thread, for control calls such as `listen` and
// `close`. Both sides can call the other. These calls are rare, so each is sent as its own plain message.

import type { MessagePort, Worker } from 'node:worker_threads'

type Methods = Readonly<Record<string, (params: never) => unknown>>

type Message =
  | { readonly id: number; readonly method: string; readonly params: unknown }
  | { readonly id: number; readonly result: unknown }
  | { readonly id: number; readonly error: Error }

/** One end of the control channel. `Other` has the methods that the other end offers. */
export class ControlPort<Other extends Methods> {
  readonly #port: { postMessage(message: unknown): void }
  readonly #pendingCalls = new Map<number, Omit<PromiseWithResolvers<never>, 'promise'>>()
  #lastCallId = 0
  #isClosed = false

  /** Serves the other end's calls with `methods`. If `methods` is a promise, the calls wait for it. */
  constructor(port: MessagePort | Worker, methods: Methods | Promise<Methods>) {
    this.#port = port
    port.on('message', (message: Message) => {
      if ('method' in message) {
        void this.#serve(methods, message)
        return
      }
      const pendingCall = this.#pendingCalls.get(message.id)
      this.#pendingCalls.delete(message.id)
      if ('error' in message) pendingCall?.reject(message.error)
      else pendingCall?.resolve(message.result as never)
    })
  }

  /** Calls a method of the other end. Rejects with the method's error, or when the other thread has ended. */
  call<Name extends keyof Other>(
    method: Name,
    ...[params]: Parameters<Other[Name]>
  ): Promise<Awaited<ReturnType<Other[Name]>>> {
    if (this.#isClosed) return Promise.reject(new Error('This client thread has ended'))
    return new Promise((resolve, reject) => {
      const id = ++this.#lastCallId
      this.#port.postMessage({ id, method, params })
      this.#pendingCalls.set(id, { resolve, reject })
    })
  }

  /** Calls a method of the other end without waiting for it. If the method throws, the other thread ends. */
  send<Name extends keyof Other>(method: Name, ...[params]: Parameters<Other[Name]>): void {
    this.#port.postMessage({ id: 0, method, params })
  }

  /** Rejects all pending calls. This must be called when the other thread has ended. */
  close(): void {
    this.#isClosed = true
    for (const { reject } of this.#pendingCalls.values()) reject(new Error('The client thread has ended'))
    this.#pendingCalls.clear()
  }

  async #serve(
    methods: Methods | Promise<Methods>,
    { id, method, params }: Extract<Message, { method: string }>,
  ): Promise<void> {
    try {
      const result = await (await methods)[method]?.(params as never)
      if (id !== 0) this.#port.postMessage({ id, result })
    } catch (error) {
      if (id === 0) throw error
      this.#port.postMessage({ id, error: error instanceof Error ? error : new Error(String(error)) })
    }
  }
}
