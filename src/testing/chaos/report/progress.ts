// Shows the progress of a chaos run. On a terminal it updates one status line; otherwise it prints a line
// every few seconds.

import { shellWord } from '../../../protocol/shell-word.ts'
import { profileOf } from '../profiles.ts'
import type { LiveRunView, RunListener, RunOptions } from '../types.ts'

const updateIntervalMs = { terminal: 250, elsewhere: 5000 }
/** The rate of calls is averaged over this many milliseconds. */
const rateWindowMs = 2000

export class Progress implements RunListener {
  readonly #sharesOutput: boolean
  readonly #output: NodeJS.WriteStream
  readonly #isTerminal: boolean
  #view: LiveRunView | undefined
  #timer: NodeJS.Timeout | undefined
  #hasEnded = false

  constructor(options: RunOptions, output: NodeJS.WriteStream) {
    const { nodes, seconds, seed, command } = options
    this.#sharesOutput = profileOf(options).sharesOutput
    this.#output = output
    this.#isTerminal = output.isTTY === true && !this.#sharesOutput
    output.write(`chaos: ${nodes} nodes, ${command === undefined ? `${seconds} s, ` : ''}seed ${seed}\n`)
  }

  log(line: string): void {
    if (this.#hasEnded) return
    this.#clearStatusLine()
    const timePrefix =
      this.#view === undefined ? '' : `${(this.#view.now() / 1000).toFixed(1).padStart(6)} s  `
    this.#output.write(`${this.#sharesOutput ? 'chaos: ' : ''}${timePrefix}${line}\n`)
  }

  onPhase(description: string): void {
    this.log(description)
    const start = performance.now()
    this.#showRegularly(() => `[${Math.round((performance.now() - start) / 1000)} s so far] ${description}`)
  }

  onClientsStarted(view: LiveRunView): void {
    const { url, token, tokenPath } = view.dashboard
    // Output that goes to no terminal may be a log, which must not contain a secret.
    this.log(`dashboard: ${url}/ui#token=${this.#output.isTTY ? token : `$(cat ${shellWord(tokenPath)})`}`)
    this.#view = view
    clearInterval(this.#timer)
    // Show no status line if the user's command runs, because the line would overwrite that command's output.
    if (!this.#sharesOutput) this.#showRegularly(() => statusLine(view))
  }

  end(): void {
    this.#hasEnded = true
    clearInterval(this.#timer)
    this.#clearStatusLine()
  }

  #clearStatusLine(): void {
    if (this.#isTerminal) this.#output.write('\r\u001b[2K')
  }

  #showRegularly(currentLine: () => string): void {
    clearInterval(this.#timer)
    if (this.#hasEnded) return
    this.#timer = setInterval(
      () => this.#showStatusLine(currentLine()),
      this.#isTerminal ? updateIntervalMs.terminal : updateIntervalMs.elsewhere,
    )
  }

  #showStatusLine(line: string): void {
    this.#clearStatusLine()
    this.#output.write(this.#isTerminal ? line.slice(0, (this.#output.columns ?? 80) - 1) : `${line}\n`)
  }
}

/**
 * Formats the status line, for example: `[45 s left] 148/s, slowest 14 ms · n3 leads term 7 · 5/5 up · 12
 * steps · partition: n1 | n2 n3`
 */
function statusLine(view: LiveRunView): string {
  const now = view.now()
  const secondsLeft = Math.ceil((view.plannedEndMs - now) / 1000)
  const { successCount, slowestMs } = recentCallStats(view, now)
  const roles = [...view.roles.values()]
  const leaders = roles
    .filter(({ role }) => role === 'leader')
    .toSorted((a, b) => (b.term ?? 0) - (a.term ?? 0))
  const leader = leaders[0] === undefined ? 'no leader' : `${leaders[0].node} leads term ${leaders[0].term}`
  const upCount = roles.filter(({ role }) => !/^(down|paused|silent)$/.test(role)).length
  const statusParts = [
    `[${secondsLeft > 0 ? `${secondsLeft} s left` : 'finishing'}] ${Math.round(successCount / (rateWindowMs / 1000))}/s, slowest ${Math.round(slowestMs)} ms`,
    leader,
    `${upCount}/${roles.length} up`,
    `${view.steps.length} steps`,
    view.describeCurrentFault() ?? 'no fault',
  ]
  return statusParts.join(' · ')
}

/**
 * Counts the calls that succeeded in the last `rateWindowMs` milliseconds, and finds the highest latency
 * among them.
 */
function recentCallStats(
  { events }: LiveRunView,
  now: number,
): { readonly successCount: number; readonly slowestMs: number } {
  const endTimeByCall = new Map<number, number>()
  let successCount = 0
  let slowestMs = 0
  for (let index = events.length - 1; index >= 0; index--) {
    const event = events[index]
    // Stop at events that are too old to be the start of a recent call. No call takes three times
    // `rateWindowMs`.
    if (event === undefined || event.time < now - 3 * rateWindowMs) break
    if (event.type === 'ok' && event.time > now - rateWindowMs) {
      successCount += 1
      endTimeByCall.set(event.call, event.time)
    } else if (event.type === 'invoke') {
      slowestMs = Math.max(slowestMs, (endTimeByCall.get(event.call) ?? event.time) - event.time)
    }
  }
  return { successCount, slowestMs }
}
