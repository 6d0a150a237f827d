// Compares the tables of `docs/internals/imports.md` with the source: which folder may import which, and
// where each package may be imported.

import { existsSync, globSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { describe, expect, it } from 'vitest'

const source = resolve(import.meta.dirname, '../src')
const page = readFileSync(resolve(import.meta.dirname, '../docs/internals/imports.md'), 'utf8')

type Import = { readonly file: string; readonly from: string }

function files(): string[] {
  return readdirSync(source, { recursive: true, encoding: 'utf8' })
    .filter((file) => /\.tsx?$/.test(file))
    .sort()
}

function imports(file: string): Import[] {
  const text = readFileSync(join(source, file), 'utf8')
  const found: Import[] = []
  for (const match of text.matchAll(/^(?:import|export)\b[^'"`;]*?\bfrom '([^']+)'/gm)) {
    found.push({ file, from: match[1] ?? '' })
  }
  for (const match of text.matchAll(/(?:^import|\bimport\()\s*'([^']+)'/gm)) {
    found.push({ file, from: match[1] ?? '' })
  }
  return found
}

const all = files().flatMap(imports)

/** The relative imports in `src`, each with the path that it resolves to. */
const own = all
  .filter(({ from }) => from.startsWith('.'))
  .map(({ file, from }) => ({ file, to: relative(source, join(source, dirname(file), from)) }))

/** The first `depth` segments of a path. That is a folder, or the file itself if the path is shorter. */
function within(file: string, depth: number): string {
  return file.split('/').slice(0, depth).join('/')
}

/** The rows of the Markdown table whose first column has this header, as raw cells. */
function rowsUnder(header: string): string[][] {
  const lines = page.split('\n')
  const begin = lines.findIndex((line) => cells(line)[0] === header)
  expect(begin, `docs/internals/imports.md has a table under "${header}"`).toBeGreaterThan(-1)
  const end = lines.findIndex((line, at) => at > begin && !line.startsWith('|'))
  return lines.slice(begin + 2, end).map(cells)
}

function cells(line: string): string[] {
  return line
    .split('|')
    .slice(1, -1)
    .map((cell) => cell.trim())
}

/** The texts in backticks in a table cell. */
function names(cell = ''): string[] {
  return [...cell.matchAll(/`([^`]+)`/g)].map(([, name]) => name ?? '')
}

/** The folders and source files directly in `src`. */
const top = readdirSync(source)
  .filter((name) => name !== 'README.md')
  .sort()

/** For each folder or file of `src`, the other parts of `src` that it may import. */
function mayImport(): Map<string, readonly string[]> {
  return new Map(
    rowsUnder('folder').map(([folder, , allowed]) => {
      const [name = ''] = names(folder)
      if (allowed === 'everything') return [name.slice('src/'.length), top]
      if (allowed !== 'nothing') expect(names(allowed), `what ${name} may import`).not.toEqual([])
      return [name.slice('src/'.length), names(allowed)]
    }),
  )
}

/** The row of the folder table that a file belongs to. A subfolder may have its own row. */
function rowOf(file: string, table: ReadonlyMap<string, unknown>): string {
  return within(file, table.has(within(file, 2)) ? 2 : 1)
}

/** The nodes of a graph that are on a cycle, or on a path between two cycles. */
function inCycles(edges: Map<string, Set<string>>): string[] {
  for (let before = -1; before !== edges.size;) {
    before = edges.size
    const imported = new Set([...edges.values()].flatMap((into) => [...into]))
    for (const [from, into] of edges) {
      if (!imported.has(from) || ![...into].some((to) => edges.has(to))) edges.delete(from)
    }
  }
  return [...edges.keys()]
}

/** Whether `path` is the file `name`, or lies in the folder `name`. */
function covers(name: string, path: string): boolean {
  return path === name || path.startsWith(`${name}/`)
}

function isFolder(path: string): boolean {
  return !path.includes('.')
}

describe('the tables of docs/internals/imports.md', () => {
  it('imports.md lists every folder and file of src once, and nothing else', () => {
    const table = mayImport()
    expect([...table.keys()].filter((name) => !name.includes('/')).sort()).toEqual(top)
    expect(rowsUnder('folder')).toHaveLength(table.size)
    const missing = [...table].flat(2).filter((name) => !existsSync(join(source, name)))
    expect(missing).toEqual([])
  })

  it('imports.md allows every import between folders of src', () => {
    const table = mayImport()
    const wrong = own.filter(({ file, to }) => {
      const from = rowOf(file, table)
      if (from === rowOf(to, table)) return false
      const allowed = table.get(from) ?? []
      return !allowed.some((name) => covers(name, to))
    })
    expect(wrong.map(({ file, to }) => `${file} imports ${to}`)).toEqual([])
  })

  it('imports.md allows no import that the source does not use', () => {
    const idle = [...mayImport()]
      .filter(([, allowed]) => allowed !== top)
      .flatMap(([folder, allowed]) =>
        allowed
          .filter((name) => !own.some(({ file, to }) => covers(folder, file) && covers(name, to)))
          .map((name) => `${folder} ${name}`),
      )
    expect(idle).toEqual([])
  })

  it.each(['store', 'node', 'sdk'])(
    'within a folder of src, each module imports only the modules that imports.md lists after it: %s',
    (folder) => {
      const modules = rowsUnder(`module of \`src/${folder}\``).map(([module]) => names(module)[0] ?? '')
      expect([...modules].sort()).toEqual(readdirSync(join(source, folder)).filter(isFolder).sort())
      const wrong = own.filter(({ file, to }) => {
        const [from, into] = [file, to].map((path) => modules.indexOf(path.split('/')[1] ?? ''))
        const isWithin = within(file, 1) === folder && within(to, 1) === folder
        return isWithin && from !== undefined && into !== undefined && into !== -1 && into < from
      })
      expect(wrong.map(({ file, to }) => `${file} imports ${to}`)).toEqual([])
    },
  )

  it.each(['store', 'node', 'api', 'sdk'])(
    'there is no import cycle among the modules and files of src/%s',
    (folder) => {
      const edges = new Map<string, Set<string>>()
      for (const { file, to } of own) {
        const from = within(file, 2)
        const into = within(to, 2)
        if (within(file, 1) !== folder || within(to, 1) !== folder || from === into) continue
        edges.set(from, (edges.get(from) ?? new Set()).add(into))
      }
      expect(inCycles(edges)).toEqual([])
    },
  )

  it('each package is imported only where imports.md allows it', () => {
    const table = rowsUnder('package').map(([name, places]) => [names(name)[0] ?? '', names(places)] as const)
    const fits = (path: string, name: string) => (name.endsWith('/') ? path.startsWith(name) : path === name)
    const wrong = all.filter(({ file, from }) =>
      table.some(([name, places]) => fits(from, name) && !places.some((place) => fits(file, place))),
    )
    expect(wrong.map(({ file, from }) => `${file} imports ${from}`)).toEqual([])
    const unused = table.filter(([name]) => !all.some(({ from }) => fits(from, name)))
    expect(unused).toEqual([])
  })
})

describe('the source', () => {
  it('the source has no import cycle, not even of types', () => {
    const edges = new Map<string, Set<string>>()
    for (const { file, to } of own) edges.set(file, (edges.get(file) ?? new Set()).add(to))
    expect(inCycles(edges)).toEqual([])
  })

  it('the REST, Redis and embedded code uses the node and checks permissions only through the service layer', () => {
    const protocols = files().filter((file) => /^(api|redis|embedded)\//.test(file))
    const forbidden = /\bNodeApi\b|\bStateReader\b|\bpermits\(|\bnew Permit\b/
    expect(protocols.filter((file) => forbidden.test(readFileSync(join(source, file), 'utf8')))).toEqual([])
  })

  it('the service layer and the protocol code import nothing from src/store except src/store/model', () => {
    const wrong = own.filter(
      ({ file, to }) =>
        /^(service|budget|api|redis|embedded|threads)\//.test(file) &&
        covers('store', to) &&
        !covers('store/model', to),
    )
    expect(wrong.map(({ file, to }) => `${file} imports ${to}`)).toEqual([])
  })

  it('the Raft core imports only its own files', () => {
    const isOwn = (file: string, from: string) =>
      from.startsWith('.') && within(join(dirname(file), from), 1) === 'raft'
    const wrong = all.filter(({ file, from }) => within(file, 1) === 'raft' && !isOwn(file, from))
    expect(wrong.map(({ file, from }) => `${file} imports ${from}`)).toEqual([])
  })

  it('the Raft core uses no clock, timer, await or randomness', () => {
    for (const file of files().filter((name) => name.startsWith('raft/'))) {
      const text = readFileSync(join(source, file), 'utf8')
      expect(text, file).not.toMatch(
        /\b(Date|performance|setTimeout|setInterval|setImmediate|queueMicrotask|await|async)\b[.( ]/,
      )
      expect(text, file).not.toMatch(/Math\.random|process\./)
    }
  })

  it('the store, the node and the service read the time only from a `Clock`', () => {
    const own =
      /\b((Date|performance)\.now|AbortSignal\.timeout|set(Timeout|Interval|Immediate))\b|node:timers/
    const code = (file: string) =>
      readFileSync(join(source, file), 'utf8').replace(/\/\*.*?\*\/|\/\/ [^\n]*/gs, '')
    const checked = files().filter((file) => /^(store|service|node(?!\/(libp2p|wire)\/))\//.test(file))
    expect(checked.filter((file) => own.test(code(file)))).toEqual([
      'service/token-load.ts',
      'store/disk/real-disk.ts',
    ])
  })

  it('every source file opens with a summary comment', () => {
    const silent = files().filter(
      (file) => !/^(#!.*\n)?\/\/ \S/.test(readFileSync(join(source, file), 'utf8')),
    )
    expect(silent).toEqual([])
  })
})

it('tests await every fc.assert, because fast-check reports a failure only through its promise', () => {
  const forgotten = globSync('**/*.ts', { cwd: import.meta.dirname }).filter((file) =>
    /^\s*fc\.assert\(/m.test(readFileSync(join(import.meta.dirname, file), 'utf8')),
  )
  expect(forgotten).toEqual([])
})

it('tests poll only with `eventually`, so that there is one way to wait for a condition', () => {
  const others = globSync('**/*.ts', { cwd: import.meta.dirname }).filter((file) =>
    /\b(expect\s*\.poll|vi\s*\.wait(For|Until))\b/.test(
      readFileSync(join(import.meta.dirname, file), 'utf8'),
    ),
  )
  // That file is exempt, because it tests how `simulate` works with vitest's own polling.
  expect(others).toEqual(['testing/virtual-time/simulate.slow.test.ts'])
})
