// A release names the repository and the registry that its publisher gives, and no others.

import { cp, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { parse } from 'yaml'
import { parseAddresses, writeAddresses } from '../../../scripts/release-addresses.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'

const root = join(import.meta.dirname, '../../..')
const paths = [
  'package.json',
  'deploy/helm/trivet/Chart.yaml',
  'deploy/helm/trivet/values.yaml',
  'deploy/kubernetes/kustomization.yaml',
]

async function copyOfCheckout(): Promise<string> {
  const source = await temporaryDirectory()
  for (const path of paths) await cp(join(root, path), join(source, path))
  return source
}

function parsedFiles(source: string) {
  return Promise.all(
    paths.map(async (path) => {
      const text = await readFile(join(source, path), 'utf8')
      return path.endsWith('.json') ? JSON.parse(text) : parse(text)
    }),
  )
}

it('a release writes its addresses into the package, the chart and the Kustomize files', async () => {
  const source = await copyOfCheckout()
  const [manifest, chart, values, kustomization] = await parsedFiles(source)
  writeAddresses(source, {
    repository: 'https://git.example/team/trivet',
    registry: 'registry.example:5000/team',
  })
  const image = 'registry.example:5000/team/trivet'
  expect(await parsedFiles(source)).toEqual([
    { ...manifest, repository: { type: 'git', url: 'git+https://git.example/team/trivet.git' } },
    { ...chart, sources: ['https://git.example/team/trivet'] },
    { ...values, image: { ...values.image, repository: image } },
    { ...kustomization, images: [{ ...kustomization.images[0], newName: image }] },
  ])
})

it('a release without addresses changes nothing', async () => {
  const source = await copyOfCheckout()
  writeAddresses(source, parseAddresses([]))
  expect(await parsedFiles(source)).toEqual(await parsedFiles(root))
})

it('a release fails if a file has no place for its address', async () => {
  const source = await copyOfCheckout()
  await writeFile(join(source, 'deploy/helm/trivet/values.yaml'), 'image: {}\n')
  expect(() => writeAddresses(source, parseAddresses(['--registry=registry.example']))).toThrow('values.yaml')
})

it.each(['', '/', '.git'])('a release accepts a repository that ends with %j', (end) => {
  expect(
    parseAddresses([
      `--repository=https://git.example/trivet${end}`,
      '--registry=registry.example:5000/team/',
    ]),
  ).toEqual({ repository: 'https://git.example/trivet', registry: 'registry.example:5000/team' })
})

it.each([
  ['--repository', 'team/trivet'],
  ['--repository', 'git@git.example:team/trivet.git'],
  ['--repository', 'https://ann:secret@git.example/trivet'],
  ['--registry', ''],
  ['--registry', 'oci://registry.example'],
  ['--registry', 'registry.example/Team'],
  ['--registry', 'registry.example/trivet:1.2.3'],
  ['--image', 'trivet'],
])('a release refuses %s %j', (flag, value) => {
  expect(() => parseAddresses([flag, value])).toThrow(flag)
})
