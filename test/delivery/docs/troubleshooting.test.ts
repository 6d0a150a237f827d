// Readers search these pages for the text that they see, so the pages must have the program's own texts and codes.

import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'

const root = join(import.meta.dirname, '../../..')

function read(path: string): string {
  return readFileSync(join(root, path), 'utf8')
}

function matchesOf(text: string, pattern: RegExp): string[] {
  return Array.from(text.matchAll(pattern), ([, match = '']) => match)
}

/** The texts in backticks that begin the rows of tables. */
function rowHeadsOf(markdown: string): string[] {
  const cells = matchesOf(markdown, /^\| (\[?`[^|]+)/gm)
  return cells.flatMap((cell) => matchesOf(cell, /`([^`]+)`/g))
}

describe('docs/troubleshooting.md', () => {
  const page = read('docs/troubleshooting.md')
  const heads = rowHeadsOf(page)
  const alerts = matchesOf(read('deploy/alerts.yml'), /alert: (\w+)/g)

  it('docs/troubleshooting.md has a row for every alert', () => {
    expect(alerts.length).toBeGreaterThan(10)
    expect(heads).toEqual(expect.arrayContaining(alerts))
  })

  it('docs/troubleshooting.md quotes only messages and codes that exist in the source', () => {
    const source = globSync('src/**/*.ts', { cwd: root }).map(read).join('\n')
    expect(heads.length).toBeGreaterThan(50)
    expect(heads.filter((text) => !alerts.includes(text) && !source.includes(text))).toEqual([])
  })

  it('docs/troubleshooting.md has a row for every problem code that a node can report', () => {
    const [union = ''] = matchesOf(read('src/protocol/diagnosis.ts'), /type ProblemCode =(.*?)\n\n/gs)
    const codes = matchesOf(union, /\| '([a-z-]+)'/g)
    expect(codes).toContain('member-down')
    const [, table = ''] = page.split('\n### Codes\n')
    expect(rowHeadsOf(table)).toEqual(expect.arrayContaining(codes))
  })
})
