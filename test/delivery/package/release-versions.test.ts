// A release must be refused while any file has a different version than package.json.

import { mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { expect, it } from 'vitest'
import { checkVersions } from '../../../scripts/release-versions.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'

const agreeing = {
  'package.json': '{ "version": "1.2.3" }',
  'package-lock.json': '{ "version": "1.2.3", "packages": { "a": { "version": "9.0.0" } } }'.replaceAll(
    ',',
    ',\n',
  ),
  'src/runtime/version.ts': "export const version: string = '1.2.3'",
  'CHANGELOG.md': '# Changelog\n\n## 1.2.3 - 2030-01-02\n\n## 1.2.2 - 2030-01-01\n',
  'deploy/helm/trivet/Chart.yaml': 'apiVersion: v2\nversion: 1.2.3\nappVersion: "1.2.3"\n',
  'deploy/kubernetes/kustomization.yaml': 'images: [{ newTag: "1.2.3" }]',
  'docs/sdk.md': 'npm install trivet-sdk-1.2.3.tgz',
}

async function faultsWith(changed: Readonly<Record<string, string>>): Promise<readonly string[]> {
  const root = await temporaryDirectory()
  for (const [path, text] of Object.entries({ ...agreeing, ...changed })) {
    await mkdir(dirname(join(root, path)), { recursive: true })
    await writeFile(join(root, path), text)
  }
  return checkVersions(root).faults
}

it('the release check passes if all files have the same version', async () => {
  expect(await faultsWith({})).toEqual([])
})

it.each([
  ['package-lock.json', '{ "version": "1.2.2" }'],
  ['src/runtime/version.ts', "export const version: string = '1.2.2'"],
  ['CHANGELOG.md', '## Unreleased\n\n## 1.2.3 - 2030-01-02\n'],
  ['CHANGELOG.md', '## 1.2.3 - unreleased\n'],
  ['deploy/helm/trivet/Chart.yaml', 'version: 1.2.2\nappVersion: "1.2.3"\n'],
  ['deploy/helm/trivet/Chart.yaml', 'version: 1.2.3\nappVersion: "1.2.2"\n'],
  ['deploy/kubernetes/kustomization.yaml', 'images: [{ newTag: "1.2.2" }]'],
  ['deploy/compose.yml', 'image: trivet:1.2.2'],
  ['docs/sdk.md', 'npm install trivet-sdk-1.2.2.tgz'],
])(
  'the release check reports a file that does not name the version being released: %s with %j',
  async (path, text) => {
    expect(await faultsWith({ [path]: text })).toEqual([
      expect.stringMatching(`^${path}: .* must name 1.2.3.$`),
    ])
  },
)
