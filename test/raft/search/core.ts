// Loads the sources of the Raft core with its private fields made public, because the search must distinguish
// all states of a core.

import { cpSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Raft } from '../../../src/raft/raft.ts'

export type Core = typeof Raft

/** A planted bug: a text that occurs exactly once in a file of `src/raft`, and its replacement. */
export type Edit = { readonly file: string; readonly find: string; readonly replace: string }

export function loadCore(edits: readonly Edit[] = []): Core {
  const folder = mkdtempSync(join(tmpdir(), 'trivet-core-'))
  const rewrite = (file: string, change: (text: string) => string) =>
    writeFileSync(join(folder, file), change(readFileSync(join(folder, file), 'utf8')))
  try {
    cpSync(join(import.meta.dirname, '../../../src/raft'), folder, { recursive: true })
    writeFileSync(join(folder, 'package.json'), '{"type":"module"}')
    for (const { file, find, replace } of edits) {
      rewrite(file, (text) => {
        const parts = text.split(find)
        if (parts.length !== 2) throw new Error(`src/raft/${file} must have this text exactly once: ${find}`)
        return parts.join(replace)
      })
    }
    for (const file of globSync('**/*.ts', { cwd: folder }))
      rewrite(file, (text) => text.replaceAll(/#(?=[a-z])/g, '$$'))
    return createRequire(import.meta.url)(join(folder, 'raft.ts')).Raft
  } finally {
    rmSync(folder, { recursive: true })
  }
}

const ignored = new Set(
  [
    // Any timer may expire at any step, so times do not distinguish states.
    '$now $leaderKnownAt $abstainsUntil $leaderHeardAt $electionTimeoutAt $campaignDeferredUntil $ticksSinceHeartbeat $lastProgressTick $matchIndexSum heardAt ticks',
    // Round numbers only grow, so they would turn every heartbeat into a new state.
    '$lastSentRound $lastConfirmedRound $fastestVoters answeredRound',
    // Only `onFollowed` reads this, which is no input of the search.
    '$lastLedTerm',
    // These fields never change, or are serialized through another object.
    '$options $parts $log',
  ].flatMap((names) => names.split(' ')),
)

/** Serializes the state of an object of the core. It includes every field that is not in `ignored`. */
export function stateOf(value: unknown, lastIndex = Number.POSITIVE_INFINITY): string {
  if (typeof value === 'function') return ''
  if (typeof value !== 'object' || value === null) return `${value}`
  // A pre-candidate differs from a follower only by an expired timer.
  if ('votesByMember' in value && Reflect.get(value, 'role') === 'preCandidate') return 'undefined'
  const last: number = Reflect.get(value, '$log')?.lastIndex ?? lastIndex
  // In the search all members await every new entry, so an `awaitedCommitIndex` beyond the last entry makes no
  // difference.
  const field = (key: string) =>
    key === 'awaitedCommitIndex' ? Math.min(Reflect.get(value, key), last) : Reflect.get(value, key)
  let text = '('
  if (Symbol.iterator in value)
    for (const item of value as Iterable<unknown>) text += `${stateOf(item, last)} `
  else for (const key in value) if (!ignored.has(key)) text += `${stateOf(field(key), last)} `
  return `${text})`
}
