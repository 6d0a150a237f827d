// Finds every place that names another version than package.json.

import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/** Files that must name the version. The first match counts. */
const required = [
  ['package-lock.json', 'version', /"version": "(.*)"/],
  ['src/runtime/version.ts', 'version', /version: string = '(.*)'/],
  ['CHANGELOG.md', 'the first heading, "## VERSION - YYYY-MM-DD",', /^## (?:(\S+) - \d{4}-\d\d-\d\d$)?/m],
  ['deploy/helm/trivet/Chart.yaml', 'version', /^version: "?([^"\s]+)/m],
  ['deploy/helm/trivet/Chart.yaml', 'appVersion', /^appVersion: "?([^"\s]+)/m],
] as const

/** Files with commands and manifests that users copy. */
const copied = ['README.md', 'src/sdk/README.md', 'docs/*.md', 'deploy/**/*.{sh,yaml,yml,md}']

/** The name of a tarball, or the tag of the image. */
const mention = /(?:\btrivet(?:-sdk)?[-:]|newTag: "?)(\d+\.\d+\.\d+(?:-[a-z]+\.\d+)?)/g

/** The version of the checkout at `root`, and one sentence for each place that disagrees with it. */
export function checkVersions(root: string): {
  readonly version: string
  readonly faults: readonly string[]
} {
  const read = (path: string) => readFileSync(join(root, path), 'utf8')
  const { version }: { readonly version: string } = JSON.parse(read('package.json'))
  const faults: string[] = []
  for (const [path, field, pattern] of required) {
    if (pattern.exec(read(path))?.[1] !== version) faults.push(`${path}: ${field} must name ${version}.`)
  }
  for (const path of globSync(copied, { cwd: root }).toSorted()) {
    for (const [text, named] of read(path).matchAll(mention)) {
      if (named !== version) faults.push(`${path}: ${text} must name ${version}.`)
    }
  }
  return { version, faults }
}
