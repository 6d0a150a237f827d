// Reads the fenced blocks of the manual, and assigns each command and program to the test that runs it.
//
// The manual follows these conventions:
// - A `text` block directly after another block is that block's output. In an output, `...` is any text.
// - `<!-- not run: REASON -->` before a block says that no test runs the block.
// - `<!-- fails: the last command -->` before a block says that the block shows a refusal.

import { globSync, readFileSync } from 'node:fs'
import { join, relative, resolve } from 'node:path'

const root = resolve(import.meta.dirname, '../..')

export type Block = {
  /** The path from the root of the repository. */
  readonly page: string
  readonly line: number
  /** The second-level heading above the block. */
  readonly section: string
  /** The nearest heading of any level. */
  readonly heading: string
  readonly language: string
  /** The content, without the indentation of a numbered step. */
  readonly text: string
  /** The output that the page shows, if it shows any. */
  readonly prints: string | undefined
  readonly isMarkedNotRun: boolean
  readonly lastCommandFails: boolean
}

/** Selects the blocks of a page: all of them, or those with one of these headings or this language. */
type Part = { readonly page: string; readonly headings?: readonly string[]; readonly language?: string }

/**
 * The parts of the manual that each test file runs. If two parts select a block, the first part gets it.
 * A test takes its blocks from `examplesFor`, and must run all of them.
 */
export const partsByTest: Readonly<Record<string, readonly Part[]>> = {
  'test/api/schemas/generated-clients.nightly.test.ts': [
    { page: 'docs/rest.md', headings: ['Generate a client'] },
  ],
  'test/api/rest-examples.slow.test.ts': [{ page: 'docs/rest.md' }],
  'test/api/schemas/python-client.slow.test.ts': [{ page: 'docs/recipes.md', headings: ['Python'] }],
  'test/delivery/docs/other-clusters.full.cluster.test.ts': [
    { page: 'docs/getting-started.md', headings: ['Run five nodes'] },
    { page: 'docs/configuration.md', headings: ['Run the example file'] },
  ],
  'test/delivery/docs/first-steps.cluster.test.ts': [
    { page: 'README.md' },
    { page: 'docs/getting-started.md' },
  ],
  'test/delivery/docs/gitops.full.cluster.test.ts': [
    { page: 'docs/command-line.md', headings: ['From a commit to a running program'] },
  ],
  'test/delivery/docs/sdk.full.slow.test.ts': [
    { page: 'docs/concepts.md', language: 'ts' },
    { page: 'docs/sdk.md', language: 'ts' },
    { page: 'docs/recipes.md', language: 'ts' },
    { page: 'docs/history.md', language: 'ts' },
  ],
  'test/service/token-lifecycle.slow.test.ts': [
    { page: 'docs/security.md', headings: ['When a token has leaked'] },
  ],
  'test/system/integration/deploying.full.cluster.test.ts': [
    { page: 'docs/deploying.md' },
    { page: 'docs/operating.md', headings: ["Check the cluster's health", 'Restart a node', 'Members'] },
    { page: 'docs/recovery.md', headings: ['Replace a machine', 'Under the systemd service'] },
    { page: 'docs/troubleshooting.md', headings: ['A node is not ready'] },
  ],
  'test/system/integration/mattermost-and-spin.cluster.test.ts': [
    { page: 'docs/spin-and-mattermost.md', headings: ['Mattermost Apps'] },
    { page: 'docs/spin-and-mattermost.md', language: 'ts' },
  ],
  'test/delivery/docs/commands.full.cluster.test.ts': [
    { page: 'docs/history.md' },
    { page: 'docs/configuration.md' },
    { page: 'docs/command-line.md' },
    { page: 'docs/spin-and-mattermost.md' },
    { page: 'docs/security.md' },
    { page: 'docs/redis.md' },
    { page: 'docs/recipes.md' },
    { page: 'docs/troubleshooting.md' },
    { page: 'docs/operating.md' },
    { page: 'docs/recovery.md' },
    { page: 'docs/testing.md' },
  ],
}

/** Blocks in these languages are data. Any other block is a command or a program, even without a language. */
const dataLanguages = new Set(['text', 'yaml', 'toml', 'json', 'nginx', 'haproxy', 'mermaid'])

const headingOrBlock =
  /^(?<level>#+) (?<title>[^\n]+)$|^(?: *<!-- (?<mark>[^\n]+) -->\n+)?(?<indent> *)```(?<language>[^\n]*)\n(?<text>.*?)^\k<indent>```$(?:\n+\k<indent>```text\n(?<prints>.*?)^\k<indent>```$)?/gms

/** The pages that people write. A script generates the SDK's reference, whose blocks are declarations. */
export function manualPages(): readonly string[] {
  const pages = globSync(['README.md', 'docs/*.md', 'docs/reference/*.md'], { cwd: root })
  return pages.filter((page) => page !== 'docs/reference/sdk.md').sort()
}

export function parseBlocks(page: string, markdown: string): readonly Block[] {
  const blocks: Block[] = []
  let section = ''
  let heading = ''
  for (const match of markdown.matchAll(headingOrBlock)) {
    const { level, title, mark = '', indent = '', language = '', text = '', prints } = match.groups ?? {}
    if (title !== undefined) {
      heading = title
      if (level === '##') section = title
      continue
    }
    const indentation = new RegExp(`^${indent}`, 'gm')
    blocks.push({
      page,
      line: markdown.slice(0, markdown.indexOf('```', match.index)).split('\n').length,
      section,
      heading,
      language,
      text: text.replace(indentation, ''),
      prints: prints?.replace(indentation, ''),
      isMarkedNotRun: /^not run: \S/.test(mark),
      lastCommandFails: mark === 'fails: the last command',
    })
  }
  return blocks
}

/** All blocks of a page, in order. An output is part of its block. */
export function blocksOf(page: string): readonly Block[] {
  return parseBlocks(page, readFileSync(join(root, page), 'utf8'))
}

/** The text of the first block in this language under a heading. */
export function textOf(page: string, heading: string, language: string): string {
  const block = blocksOf(page).find((one) => isUnder(one, heading) && one.language === language)
  if (block === undefined) throw new Error(`${page} has no ${language} block under "${heading}"`)
  return block.text
}

export function isUnder(block: Block, heading: string): boolean {
  return block.section === heading || block.heading === heading
}

export function isRunnable(block: Block): boolean {
  return !dataLanguages.has(block.language)
}

export function selects({ page, headings, language }: Part, block: Block): boolean {
  if (page !== block.page) return false
  if (language !== undefined && language !== block.language) return false
  return headings === undefined || headings.some((heading) => isUnder(block, heading))
}

/** The test file that runs the block, if any does. */
export function testOf(block: Block): string | undefined {
  if (!isRunnable(block) || block.isMarkedNotRun) return undefined
  return Object.entries(partsByTest).find(([, parts]) => parts.some((part) => selects(part, block)))?.[0]
}

/** The blocks that a test file must run, in the order of its parts. Pass `import.meta.filename`. */
export function examplesFor(testFile: string): readonly Block[] {
  const test = relative(root, testFile)
  const parts = partsByTest[test]
  if (parts === undefined) throw new Error(`No part of the manual is assigned to ${test}`)
  const pages = new Set(parts.map(({ page }) => page))
  return [...pages].flatMap(blocksOf).filter((block) => testOf(block) === test)
}

export function placeOf({ page, line }: Block): string {
  return `${page}:${line}`
}
