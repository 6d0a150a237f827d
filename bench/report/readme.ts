// The few lines of a result that the README shows: wins and losses against both peers, as ratios.

import { find, type Measured } from './samples.ts'

const peers = ['etcd', 'NATS']

const lines: readonly (readonly [what: string, group: string, scenario: string])[] = [
  ['set, 256 callers', 'peers', 'set, 256 at a time'],
  ['set, 16 callers', 'peers', 'set, 16 at a time'],
  ['set, one caller', 'peers', 'set, 1 at a time'],
  ['linearizable get, 256 callers', 'peers', 'get, 256 at a time'],
  ['linearizable get, one caller', 'peers', 'get, 1 at a time'],
  ['get that may be stale, 256 callers', 'peers', 'stale get, 256 at a time'],
  ['get that may be stale, one caller', 'peers', 'stale get, 1 at a time'],
  ['HTTP PUT, 64 connections', 'http', 'PUT, 64 connections, at the leader'],
]

const marks = { begin: '<!-- speed: made by `node bench/readme.ts RESULT.json` -->', end: '<!-- /speed -->' }

/** The table of ratios; lines that were not measured are left out. */
export function speedTable(measured: readonly Measured[]): string {
  const rows = lines.flatMap(([what, group, scenario]) => {
    const [ours, ...theirs] = ['Trivet', ...peers].map(
      (system) => find(measured, { group, scenario, system, figure: 'perSecond' })?.median,
    )
    if (ours === undefined) return []
    return [[what, ...theirs.map((other) => (other === undefined ? '–' : verdict(ours / other)))]]
  })
  const head = ['operations a second', ...peers.map((peer) => `Trivet ÷ ${peer}`)]
  return [head, head.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`).join('\n')
}

/** Runs differ by a tenth, so a smaller difference is a tie. */
function verdict(ratio: number): string {
  if (ratio >= 1.1) return `${times(ratio)} win`
  return ratio > 1 / 1.1 ? `${times(ratio)} tie` : `${times(ratio)} **loss**`
}

/** A ratio as people read it: two digits that count. */
function times(ratio: number): string {
  return `${ratio >= 10 ? ratio.toFixed(0) : ratio >= 1 ? ratio.toFixed(1) : ratio.toFixed(2)} ×`
}

/** The text with the table between its marks replaced. Throws when the marks are not there. */
export function withSpeed(readme: string, table: string): string {
  const [before, rest] = cut(readme, marks.begin)
  const [, after] = cut(rest, marks.end)
  return `${before}${marks.begin}\n\n${table}\n\n${marks.end}${after}`
}

function cut(text: string, mark: string): readonly [string, string] {
  const at = text.indexOf(mark)
  if (at < 0) throw new Error(`The README has no line ${mark}.`)
  return [text.slice(0, at), text.slice(at + mark.length)]
}
