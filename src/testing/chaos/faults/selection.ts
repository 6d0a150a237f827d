// Decides which of the requested faults this machine can inject.

import { faultNamed, faults } from './faults.ts'

export type SkippedFaults = { readonly faults: readonly string[]; readonly reason: string }

type MachineCapabilities = {
  /** The reason why the library that intercepts disk calls is unavailable, if it is. */
  readonly diskHookUnavailableReason: string | undefined
  readonly hasProcfs: boolean
  readonly keepsEndpoints: boolean
}

/**
 * Splits the requested faults into those that can run and those that are skipped. Throws if all of them are
 * skipped.
 */
export function selectFaults(
  requested: readonly string[] | 'all',
  { diskHookUnavailableReason, hasProcfs, keepsEndpoints }: MachineCapabilities,
): { readonly names: readonly string[]; readonly skipped: readonly SkippedFaults[] } {
  const requestedNames = requested === 'all' ? faults.map(({ name }) => name) : requested
  const namesBySkipReason = Map.groupBy(requestedNames, (name) => {
    const fault = faultNamed(name)
    if (fault.needsDiskHook) return diskHookUnavailableReason
    if (fault.needsProcfs && !hasProcfs) return 'they need /proc'
    if (fault.changesEndpoints && keepsEndpoints && requested === 'all')
      return "the command's endpoints must stay valid"
    return undefined
  })
  const names = namesBySkipReason.get(undefined) ?? []
  const skipped = [...namesBySkipReason].flatMap(([reason, faults]) =>
    reason === undefined ? [] : [{ faults, reason }],
  )
  if (names.length === 0 && skipped.length > 0)
    throw new Error(
      `--faults must name a fault that is possible here; ${skipped.map(describeSkipped).join('; ')}.`,
    )
  return { names, skipped }
}

export function describeSkipped({ faults, reason }: SkippedFaults): string {
  return `skipped ${faults.join(', ')}: ${reason}`
}
