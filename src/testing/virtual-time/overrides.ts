// Replaces global functions for the duration of one simulation run, and restores them afterwards.

import { syncBuiltinESMExports } from 'node:module'

// biome-ignore lint/suspicious/noExplicitAny: each replacement declares the parameters of the function that it replaces
type AnyFunction = (...args: any[]) => unknown

let activeOverrides: Overrides | undefined

/** Whether a simulation is running. A run is one synchronous call, so only code inside the run sees true. */
export function isSimulating(): boolean {
  return activeOverrides !== undefined
}

export class Overrides {
  /** The replacement of each original function. */
  readonly #replacements = new Map<unknown, AnyFunction>()
  readonly #undoSteps: (() => void)[] = []

  /** Calls `run` while the replacements of `install` are in place. */
  static runWith<T>(install: (overrides: Overrides) => void, run: () => T): T {
    const overrides = new Overrides()
    activeOverrides = overrides
    try {
      install(overrides)
      syncBuiltinESMExports()
      return run()
    } finally {
      activeOverrides = undefined
      for (const undo of overrides.#undoSteps.reverse()) undo()
      syncBuiltinESMExports()
    }
  }

  /**
   * Replaces a global function for this simulation run. It installs a proxy, which calls the active run's
   * replacement, or the original function between runs. A module that is loaded during a run may keep a
   * reference to the function forever, and through the proxy that reference stays correct.
   */
  replace(owner: object, name: string, replacement: AnyFunction): void {
    const original: AnyFunction = Reflect.get(owner, name)
    this.#replacements.set(original, replacement)
    this.set(owner, name, new Proxy(original, Overrides.#proxyHandler))
  }

  static readonly #proxyHandler: ProxyHandler<AnyFunction> = {
    apply: (original, self, args) =>
      Reflect.apply(
        activeOverrides === undefined ? original : (activeOverrides.#replacements.get(original) ?? original),
        self,
        args,
      ),
  }

  set(owner: object, name: string, value: unknown): void {
    this.define(owner, name, { value, writable: true })
  }

  define(owner: object, name: string, descriptor: PropertyDescriptor): void {
    const originalDescriptor = Object.getOwnPropertyDescriptor(owner, name)
    Object.defineProperty(owner, name, { ...descriptor, configurable: true })
    this.onRunEnd(() =>
      originalDescriptor === undefined
        ? Reflect.deleteProperty(owner, name)
        : Object.defineProperty(owner, name, originalDescriptor),
    )
  }

  /** Calls `undo` at the end of the run. */
  onRunEnd(undo: () => void): void {
    this.#undoSteps.push(undo)
  }
}
