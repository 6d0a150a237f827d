// Plays the recorded transcripts and compares the results. After an intended change, `TRIVET_RECORD=1`
// records them again. Then read the diff.

import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { Transcript } from './transcript.ts'

const folder = join(import.meta.dirname, 'transcripts')
const recording = process.env['TRIVET_RECORD'] === '1'

describe('recorded Raft scenarios (transcripts), replayed and compared with their expected output', () => {
  it('the transcript player supports exactly the commands that README.md documents', () => {
    const read = (name: string) => readFileSync(join(import.meta.dirname, name), 'utf8')
    const [source = ''] = read('transcript.ts').split('#isShown(')
    const known = Array.from(source.matchAll(/^ {6}case '([a-z-]+)'/gm), ([, verb = '']) => verb)
    const [, ...sections] = read('README.md').split('## Before the start')
    const rows = sections.join('').matchAll(/^\| (`.*?) +\|/gm)
    const told = Array.from(rows, ([, cell = '']) =>
      [...cell.matchAll(/`([a-z-]+)/g)].map(([, verb]) => verb),
    ).flat()
    expect([...new Set(told)].sort()).toEqual([...new Set(known)].sort())
  })

  for (const name of readdirSync(folder)) {
    const path = join(folder, name)
    const text = readFileSync(path, 'utf8')
    const [intent = ''] = text.split('\n')

    it(`${name}: ${intent.replace(/^# /, '')}`, () => {
      expect(intent, 'opens with a sentence of intent').toMatch(/^# [A-Z].*[.:]$/)
      const played = Transcript.play(text)
      if (recording) writeFileSync(path, played)
      else expect(played).toBe(text)
    })
  }
})
