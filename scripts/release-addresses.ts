// Writes the addresses of a publication into the copy from which a release is built. The checkout itself names
// none, so that anyone can publish it.

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'

export type Addresses = {
  /** The web address of the git repository, without `.git`. */
  readonly repository: string | undefined
  /** The host and path below which the image is pushed. */
  readonly registry: string | undefined
}

/** Allows no user name or password, because the address is published. */
const repositoryPattern = /^https:\/\/[\w.-]+(:\d+)?(\/[\w.~-]+)+$/
const registryPattern = /^[a-z\d][a-z\d.-]*(:\d+)?(\/[a-z\d][a-z\d._-]*)*$/

/** Parses the arguments of `npm run release`. Throws for an unknown flag or a malformed address. */
export function parseAddresses(args: readonly string[]): Addresses {
  const { values } = parseArgs({
    args: [...args],
    options: { repository: { type: 'string' }, registry: { type: 'string' } },
  })
  const repository = values.repository?.replace(/(\.git)?\/?$/, '')
  const registry = values.registry?.replace(/\/$/, '')
  if (repository !== undefined && !repositoryPattern.test(repository))
    throw new Error('--repository must have the form https://HOST/PATH, without credentials.')
  if (registry !== undefined && !registryPattern.test(registry))
    throw new Error(
      '--registry must have the form HOST or HOST/PATH, in lower case and without a scheme or a tag.',
    )
  return { repository, registry }
}

/** The name of the image, without its tag. */
export function imageOf({ registry }: Addresses): string {
  return registry === undefined ? 'trivet' : `${registry}/trivet`
}

/** Edits package.json, the chart and the Kustomize files below `source`. */
export function writeAddresses(source: string, addresses: Addresses): void {
  const replace = (path: string, pattern: RegExp, replacement: string): void => {
    const text = readFileSync(join(source, path), 'utf8')
    if (!pattern.test(text)) throw new Error(`${path} must have a line that matches ${pattern}.`)
    writeFileSync(join(source, path), text.replace(pattern, replacement))
  }
  replace('deploy/helm/trivet/values.yaml', /(?<=^ {2}repository: )trivet$/m, imageOf(addresses))
  replace('deploy/kubernetes/kustomization.yaml', /(?<=newName: )trivet(?=,)/, imageOf(addresses))

  const { repository } = addresses
  if (repository === undefined) return
  const field = `"repository": { "type": "git", "url": "git+${repository}.git" }`
  replace('package.json', /^ {2}"license": .*,$/m, `$&\n  ${field},`)
  replace('deploy/helm/trivet/Chart.yaml', /^description: .*$/m, `$&\nsources: ["${repository}"]`)
}
