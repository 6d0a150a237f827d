// The record of a simulation run: a hash of everything that happened, and the last lines for error reports.

const maxKeptLines = 60

/**
 * Matches the stack trace of a logged error. Stack traces are left out of the hash, because their paths and
 * line numbers change whenever the source is edited.
 */
const stackPattern = /"stack":"(?:[^"\\]|\\.)*"/g

export class Transcript {
  readonly #now: () => number
  readonly #trace: ((line: string) => void) | undefined
  #lines: string[] = []
  #hashLow = 0x811c9dc5
  #hashHigh = 0x01000193
  readonly #floatBuffer = new Float64Array(1)
  readonly #floatWords = new Uint32Array(this.#floatBuffer.buffer)

  /** `trace` is called with every line, including the many lines of `traceDetail`. */
  constructor(now: () => number, trace: ((line: string) => void) | undefined) {
    this.#now = now
    this.#trace = trace
  }

  /**
   * Two runs have the same hash only if the same events happened in both, in the same order and at the same
   * times.
   */
  get hash(): string {
    return [this.#hashHigh, this.#hashLow].map((word) => (word >>> 0).toString(16).padStart(8, '0')).join('')
  }

  /** The last lines, oldest first. */
  get lastLines(): readonly string[] {
    return this.#lines.slice(-maxKeptLines)
  }

  /** Adds a number to the hash, such as a time, a log index or a random number. */
  hashNumber(value: number): void {
    this.#floatBuffer[0] = value
    this.#mixWord(this.#floatWords[0] ?? 0)
    this.#mixWord(this.#floatWords[1] ?? 0)
  }

  write(line: string): void {
    const hashedText = line.replace(stackPattern, '')
    for (let at = 0; at < hashedText.length; at++) this.#mixWord(hashedText.charCodeAt(at))
    const text = `${this.#now().toFixed(3).padStart(10)} ${line}`
    this.#lines.push(text)
    if (this.#lines.length > 4 * maxKeptLines) this.#lines = this.#lines.slice(-maxKeptLines)
    this.#trace?.(text)
  }

  /**
   * Passes a line to the trace, but neither keeps nor hashes it, because such lines are too frequent. `line`
   * is called only if the run is being traced.
   */
  traceDetail(line: () => string): void {
    this.#trace?.(`${this.#now().toFixed(3).padStart(10)} ${line()}`)
  }

  #mixWord(word: number): void {
    this.#hashLow = Math.imul(this.#hashLow ^ word, 0x01000193)
    this.#hashHigh = Math.imul(this.#hashHigh ^ (this.#hashLow >>> 15) ^ word, 0x85ebca6b)
  }
}
