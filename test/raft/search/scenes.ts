// The bounds of the searches. A scene names who takes part and what may happen, never in which order.

export type Fault =
  | 'broken link'
  | 'late message'
  | 'slow save'
  | 'crash'
  | 'lost log'
  | 'clock'
  | 'emptied'
  | 'older copy'
  /** Put back while all members have the same log and term, so that a majority still knows everything. */
  | 'harmless copy'

export type Scene = {
  /** One letter for each member, at most five. */
  readonly members: string
  readonly learners?: string
  /** Nobody campaigns for a term above this one. The first leader has term 2. */
  readonly terms: number
  /** No leader takes a write or a change if its log has so many entries. */
  readonly entries: number
  /** What clients and operators do. Timeouts, heartbeats, cut links and repairs are part of every scene. */
  readonly actions: readonly ('write' | 'read' | 'compact' | 'add' | 'remove')[]
  /** How many faults a schedule has at most. */
  readonly faults: number
  readonly faultKinds: readonly Fault[]
}

const three = { members: 'abc', terms: 3, entries: 3, actions: ['write'], faults: 2 } as const

export const scenes: Readonly<Record<string, Scene>> = {
  network: { ...three, terms: 4, actions: ['write', 'read'], faultKinds: ['broken link', 'late message'] },
  crashes: { ...three, terms: 4, faultKinds: ['broken link', 'slow save', 'crash'] },
  'lost-logs': { ...three, faultKinds: ['slow save', 'lost log'] },
  clocks: { ...three, entries: 3, actions: [], faultKinds: ['clock'] },
  copies: { ...three, faults: 1, faultKinds: ['older copy'] },
  'harmless-copies': { ...three, faults: 1, faultKinds: ['harmless copy'] },
  members: {
    ...three,
    terms: 4,
    entries: 4,
    actions: ['add', 'remove'],
    faults: 1,
    faultKinds: ['emptied', 'lost log'],
  },
  five: {
    ...three,
    members: 'abcde',
    learners: 'e',
    entries: 2,
    actions: [],
    faults: 1,
    faultKinds: ['emptied'],
  },
}
