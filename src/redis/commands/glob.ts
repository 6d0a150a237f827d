// Matches the glob patterns of Redis: `*`, `?`, `[a-z]`, `[^a]`, and `\` to escape a character.

import { RedisError } from '../resp/errors.ts'

/**
 * The longest pattern, in bytes. A pattern that spells out the longest possible key fits, even if every byte
 * is escaped.
 */
export const maxPatternBytes = 16 * 1024

/** Throws `RedisError` for a pattern that is too long to compile. */
function patternText(pattern: Buffer): string {
  if (pattern.length <= maxPatternBytes) return pattern.toString('latin1')
  throw new RedisError(`UNSUPPORTED A pattern must have at most ${maxPatternBytes} bytes`)
}

/** Estimates the memory of a compiled pattern of this length, in bytes. */
export function compiledPatternBytes(length: number): number {
  return 2048 + 36 * length
}

/** Returns the literal bytes before the pattern's first wildcard. Every match begins with them. */
export function literalPrefix(pattern: Buffer): Buffer {
  const [escapedPrefix = ''] = /^(?:[^*?[\\]|\\.)*/s.exec(patternText(pattern)) ?? []
  return Buffer.from(escapedPrefix.replaceAll(/\\(.)/gs, '$1'), 'latin1')
}

/**
 * A compiled pattern: a state machine whose states are the bits of a mask. State n means that the first n
 * characters of the pattern have matched, not counting stars.
 */
type Automaton = {
  readonly finalState: number
  /** A bit mask of the states at which the pattern has a `*`. Such a state stays active on any byte. */
  readonly starStates: Int32Array
  /** One mask for each of the 256 byte values, with the states that the byte can lead to. */
  readonly statesByByte: Int32Array
}

/**
 * Compiles a pattern to a function that tests a string, in which each character stands for one byte. The
 * function follows all possible matches at once (the Shift-And algorithm), because with backtracking one
 * pattern could block a thread for minutes.
 */
export function compileGlob(pattern: Buffer): (text: string) => boolean {
  const { finalState, starStates, statesByByte } = automatonOf(patternText(pattern))
  // Fast path: every full listing uses the pattern `*`, which matches without reading the text.
  if (finalState === 0 && starStates[0] === 1) return () => true
  const states = new Int32Array(starStates.length)
  return (text) => {
    const bytesMatchedByStars = text.length - finalState
    if (bytesMatchedByStars < 0) return false
    states.fill(0)[0] = 1
    for (let charIndex = 0; charIndex < text.length; charIndex++) {
      const rowOffset = text.charCodeAt(charIndex) * states.length
      let carryBit = 0
      let activeStates = 0
      // Visit only the states that can still lead to a match. A lower state has too few bytes of text left to
      // finish the pattern. A higher state needs more bytes than have been read so far.
      for (
        let wordIndex = Math.max(0, charIndex - bytesMatchedByStars) >> 5,
          lastWordIndex = Math.min(finalState, charIndex + 1) >> 5;
        wordIndex <= lastWordIndex;
        wordIndex++
      ) {
        const statesBefore = states[wordIndex] ?? 0
        const statesAfter =
          (((statesBefore << 1) | carryBit) & (statesByByte[rowOffset + wordIndex] ?? 0)) |
          (statesBefore & (starStates[wordIndex] ?? 0))
        states[wordIndex] = statesAfter
        carryBit = statesBefore >>> 31
        activeStates |= statesAfter
      }
      if (activeStates === 0) return false
    }
    return ((states[finalState >> 5] ?? 0) & (1 << finalState)) !== 0
  }
}

function automatonOf(pattern: string): Automaton {
  const wordCount = (pattern.length >> 5) + 1
  const starStates = new Int32Array(wordCount)
  const statesByByte = new Int32Array(256 * wordCount)
  let finalState = 0
  const setBit = (masks: Int32Array, rowOffset: number): void => {
    const wordIndex = rowOffset * wordCount + (finalState >> 5)
    masks[wordIndex] = (masks[wordIndex] ?? 0) | (1 << finalState)
  }
  for (let charIndex = 0; charIndex < pattern.length; charIndex++) {
    const character = pattern[charIndex]
    if (character === '*') {
      setBit(starStates, 0)
      continue
    }
    finalState += 1
    if (character === '?' || character === '[') {
      const characterClass = character === '[' ? parseCharacterClass(pattern, charIndex + 1) : undefined
      for (let byte = 0; byte < 256; byte++)
        if (characterClass?.isMemberByByte[byte] !== 0) setBit(statesByByte, byte)
      charIndex = characterClass?.end ?? charIndex
    } else {
      if (character === '\\' && charIndex + 1 < pattern.length) charIndex += 1
      setBit(statesByByte, pattern.charCodeAt(charIndex))
    }
  }
  return { finalState, starStates, statesByByte }
}

/**
 * Parses a character class such as `[a-z]`. `isMemberByByte` has a 1 for each byte in the class. A class without a
 * closing bracket extends to the end of the pattern.
 */
function parseCharacterClass(
  pattern: string,
  from: number,
): { readonly isMemberByByte: Uint8Array; readonly end: number } {
  const isNegated = pattern[from] === '^'
  const isMemberByByte = new Uint8Array(256).fill(Number(isNegated))
  let charIndex = isNegated ? from + 1 : from
  for (; charIndex < pattern.length && pattern[charIndex] !== ']'; charIndex++) {
    const isEscaped = pattern[charIndex] === '\\' && charIndex + 1 < pattern.length
    if (isEscaped) charIndex += 1
    const firstByte = pattern.charCodeAt(charIndex)
    if (!isEscaped && pattern[charIndex + 1] === '-' && charIndex + 2 < pattern.length) charIndex += 2
    const lastByte = pattern.charCodeAt(charIndex)
    isMemberByByte.fill(Number(!isNegated), Math.min(firstByte, lastByte), Math.max(firstByte, lastByte) + 1)
  }
  return { isMemberByByte, end: charIndex }
}
