// Groups the scripts that share keys, directly or through other scripts, so that they can be evaluated
// together.

/** A group accepts no further script beyond this number of scripts or bytes. */
const groupLimits = { scripts: 512, bytes: 1024 * 1024 } as const

type GroupableScript = {
  readonly lockNames: readonly string[]
  readonly queuedCommand: { readonly arrivalBytes: number }
}

type PendingGroup<Script> = { readonly scripts: Script[]; bytes: number }

export class ScriptGrouper<Script extends GroupableScript> {
  readonly #groups = new Set<PendingGroup<Script>>()
  readonly #groupByLockName = new Map<string, PendingGroup<Script>>()

  get groups(): Iterable<Script[]> {
    return Array.from(this.#groups, ({ scripts }) => scripts)
  }

  sharesKeys({ lockNames }: Script): boolean {
    return lockNames.some((name) => this.#groupByLockName.has(name))
  }

  /**
   * Adds a script, and merges the groups with which it shares keys. Returns false if the merged group would
   * be too large.
   */
  add(script: Script): boolean {
    const overlappingGroups = [
      ...new Set(script.lockNames.map((name) => this.#groupByLockName.get(name))),
    ].filter((candidate) => candidate !== undefined)
    const scriptCount = overlappingGroups.reduce((sum, { scripts }) => sum + scripts.length, 1)
    const bytes = overlappingGroups.reduce(
      (sum, candidate) => sum + candidate.bytes,
      script.queuedCommand.arrivalBytes,
    )
    if (scriptCount > 1 && (scriptCount > groupLimits.scripts || bytes > groupLimits.bytes)) return false
    const [group = { scripts: [], bytes }, ...otherGroups] = overlappingGroups
    for (const otherGroup of otherGroups) this.#groups.delete(otherGroup)
    for (const addedScript of [...otherGroups.flatMap(({ scripts }) => scripts), script]) {
      group.scripts.push(addedScript)
      for (const name of addedScript.lockNames) this.#groupByLockName.set(name, group)
    }
    group.bytes = bytes
    this.#groups.add(group)
    return true
  }
}
