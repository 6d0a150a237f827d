// Checks every page of the docs, and the pages next to the source: everything that they link to or name must exist.

import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { describe, expect, it } from 'vitest'

const root = resolve(import.meta.dirname, '../../..')

function pagesIn(folder: string): readonly string[] {
  const options = { recursive: folder !== '.', encoding: 'utf8' } as const
  return readdirSync(join(root, folder), options)
    .filter((file) => file.endsWith('.md'))
    .map((file) => join(folder, file))
}

type Page = { readonly path: string; readonly text: string }

/** The pages without their blocks of code. */
const pages: readonly Page[] = ['.', 'docs', 'src', 'test', 'examples'].flatMap(pagesIn).map((path) => ({
  path,
  text: readFileSync(join(root, path), 'utf8').replace(/^```.*?^```/gms, ''),
}))

/** The names that a page's headings can be linked to by, as GitHub makes them. */
function anchors(text: string): readonly string[] {
  return Array.from(text.matchAll(/^#+ (.*)$/gm), ([, heading = '']) =>
    heading
      .toLowerCase()
      .replace(/[^\p{L}\p{N}_ -]/gu, '')
      .replaceAll(' ', '-'),
  )
}

/** Links to our own files that lead nowhere. */
function deadLinks({ path, text }: Page): readonly string[] {
  const links = Array.from(text.matchAll(/\]\(([^)]+)\)/g), ([, link = '']) => link)
  return links.filter((link) => {
    if (/^[a-z]+:/.test(link)) return false
    const [file = '', anchor] = link.split('#')
    const target = file === '' ? path : relative(root, resolve(root, dirname(path), file))
    if (!existsSync(join(root, target))) return true
    const page = pages.find((one) => one.path === target)
    return anchor !== undefined && !anchors(page?.text ?? '').includes(anchor)
  })
}

/** Source files in backticks that are not there: seen from the page, from `src`, from `test` or from the root. */
function missingFiles({ path, text }: Page): readonly string[] {
  const named = Array.from(text.matchAll(/`([a-z][a-z0-9/.-]*\/[a-z0-9.-]+\.ts)`/g), ([, name = '']) => name)
  const places = [dirname(path), 'src', 'test', '.']
  return named.filter((name) => !places.some((place) => existsSync(join(root, place, name))))
}

describe('the pages of the docs', () => {
  it('the docs have no broken links', () => {
    expect(pages.length).toBeGreaterThan(15)
    const dead = pages.flatMap((page) => deadLinks(page).map((link) => `${page.path}: ${link}`))
    expect(dead).toEqual([])
  })

  it('the docs name only source files that exist', () => {
    const missing = pages.flatMap((page) => missingFiles(page).map((file) => `${page.path}: ${file}`))
    expect(missing).toEqual([])
  })

  it('every method that docs/internals/architecture.md mentions exists in the source', () => {
    const files = readdirSync(join(root, 'src'), { recursive: true, encoding: 'utf8' })
    const sources = files
      .filter((file) => file.endsWith('.ts'))
      .map((file) => readFileSync(join(root, 'src', file), 'utf8'))
    const tour = pages.find(({ path }) => path === 'docs/internals/architecture.md')?.text ?? ''
    const steps = Array.from(
      tour.matchAll(/`([A-Z]\w+)\.(#?[a-z]\w+)`/g),
      ([step, owner = '', name = '']) => ({
        step,
        owner,
        name,
      }),
    )
    expect(steps.length).toBeGreaterThan(10)
    const unknown = steps.filter(
      ({ owner, name }) =>
        !sources.some(
          (source) =>
            source.includes(`export class ${owner} `) &&
            new RegExp(`^  (async |static )*${name}(<.*>)?\\(`, 'm').test(source),
        ),
    )
    expect(unknown.map(({ step }) => step)).toEqual([])
  })
})
