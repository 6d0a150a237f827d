// The faults that are active in a test cluster, and their effect on each node and link.

export type Fault =
  | { readonly type: 'kill' | 'pause' | 'isolate' | 'fillDisk'; readonly name: string }
  | { readonly type: 'partition'; readonly groups: readonly (readonly string[])[]; readonly name?: undefined }
  | { readonly type: 'delay'; readonly name: string; readonly ms: number }
  /** Drops the response to a write. If `name` is undefined, the fault affects every connection. */
  | { readonly type: 'loseResponse'; readonly name: string | undefined; readonly once: boolean }

export class ActiveFaults {
  #faults: readonly Fault[] = []
  readonly #onChange: () => void

  constructor(onChange: () => void) {
    this.#onChange = onChange
  }

  add(fault: Fault): void {
    this.#faults = [...this.#faults, fault]
    this.#onChange()
  }

  /** Removes the matching faults. Returns whether there were any. */
  remove(matches: (fault: Fault) => boolean): boolean {
    if (!this.#faults.some(matches)) return false
    this.#faults = this.#faults.filter((fault) => !matches(fault))
    this.#onChange()
    return true
  }

  has(type: Fault['type'], name: string): boolean {
    return this.#faults.some((fault) => fault.type === type && fault.name === name)
  }

  isCut(a: string, b: string): boolean {
    return this.#faults.some((fault) => {
      if (fault.type === 'isolate') return (fault.name === a) !== (fault.name === b)
      if (fault.type !== 'partition') return false
      const [groupOfA, groupOfB] = [a, b].map((name) => fault.groups.find((group) => group.includes(name)))
      return (
        groupOfA !== groupOfB &&
        (fault.groups.length === 1 || (groupOfA !== undefined && groupOfB !== undefined))
      )
    })
  }

  delayMs(a: string, b: string): number {
    return this.#faults.reduce(
      (sum, fault) => (fault.type === 'delay' && [a, b].includes(fault.name) ? sum + fault.ms : sum),
      0,
    )
  }

  /**
   * Whether a write from `client` to `node` loses its response. Removes the matching fault if it applies only
   * once.
   */
  takeLostResponse(client: string, node: string): boolean {
    const fault = this.#faults.find(
      ({ type, name }) => type === 'loseResponse' && [undefined, client, node].includes(name),
    )
    if (fault?.type !== 'loseResponse') return false
    if (fault.once) this.#faults = this.#faults.filter((other) => other !== fault)
    return true
  }
}

/**
 * Describes a fault for `cluster.story()`, the list of a test's faults. `displayNameOf` formats the name of a
 * node or client.
 */
export function describeFault(fault: Fault, displayNameOf: (name: string) => string): string {
  switch (fault.type) {
    case 'kill':
    case 'pause':
    case 'isolate':
      return `${fault.type} ${displayNameOf(fault.name)}`
    case 'fillDisk':
      return `fill the disk of ${displayNameOf(fault.name)}`
    case 'partition':
      return `partition ${fault.groups.map((group) => group.map(displayNameOf).join(', ')).join(' | ')}${fault.groups.length === 1 ? ' | all others' : ''}`
    case 'delay':
      return `delay ${displayNameOf(fault.name)} by ${fault.ms} ms`
    case 'loseResponse':
      return `lose the ${fault.once ? 'response to the next write' : 'responses to the writes'} of ${fault.name === undefined ? 'any client' : displayNameOf(fault.name)}`
    default:
      return fault satisfies never
  }
}
