// Tests reading the stores from Spin manifests of both versions, and the errors for invalid
// manifests.

import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'

import {
  type ManifestStores,
  spinUrlsText,
  storesOfManifest,
} from '../../../src/cli/commands/spin-manifest.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'

const second = `
spin_manifest_version = 2
[application]
name = "shop"
[[trigger.http]]
route = "/cart/..."
component = "cart"
[component.cart]
source = "cart.wasm"
key_value_stores = ["default", "user-carts", "default"]
[component.about]
source = "about.wasm"
[component.broken]
key_value_stores = "default"
`

const first = `
spin_version = "1"
name = "shop"
trigger = { type = "http" }
[[component]]
id = "cart"
source = "cart.wasm"
key_value_stores = ["carts"]
[component.trigger]
route = "/..."
[[component]]
id = "about"
`

async function storesIn(text: string, component?: string): Promise<ManifestStores> {
  const path = join(await temporaryDirectory(), 'spin.toml')
  await writeFile(path, text)
  return storesOfManifest(path, component).catch((error: Error) => {
    throw new Error(error.message.replace(path, 'spin.toml'))
  })
}

it('lists the stores that a component uses, without duplicates, from a spin.toml of manifest version 1 or 2', async () => {
  expect(await storesIn(second, 'cart')).toEqual({ stores: ['default', 'user-carts'], otherComponents: [] })
  expect(await storesIn(first, 'cart')).toEqual({ stores: ['carts'], otherComponents: [] })
})

const several = `
spin_manifest_version = 2
[[trigger.http]]
component = { source = "visits.wasm", key_value_stores = ["visits"] }
[component.cart]
key_value_stores = ["carts"]
[component.checkout]
key_value_stores = ["default", "carts"]
[component.about]
`

it('prints one table for each store of a whole application, and warns if only one component was asked for', async () => {
  const whole = spinUrlsText(await storesIn(several), { endpoints: [] })
  expect(whole.match(/(?<=key_value_store\.)\w+/g)).toEqual(['carts', 'default', 'visits'])
  expect(whole).not.toContain('Warning')
  const part = await storesIn(several, 'cart')
  expect(part.stores).toEqual(['carts'])
  expect(spinUrlsText(part, { endpoints: [] })).toContain(
    '# Warning: other components use stores too: checkout, trigger.http[0].',
  )
})

it.each([
  [first, '', 'spin.toml has no component ""; its components: cart, about.'],
  [
    'spin_manifest_version = 2',
    undefined,
    'The application in spin.toml uses no store: add key_value_stores = ["default"].',
  ],
  [
    first.replace('carts', 'USERS'),
    undefined,
    `The label "USERS" of the component cart in spin.toml is not a valid store name: grant the stores with --store, and name another store in that label's URL.`,
  ],
  [second, 'crat', 'spin.toml has no component "crat"; its components: cart, about, broken.'],
  [first, 'crat', 'spin.toml has no component "crat"; its components: cart, about.'],
  [second, 'constructor', 'spin.toml has no component "constructor"; its components: cart, about, broken.'],
  [second, 'about', 'The component about in spin.toml uses no store: add key_value_stores = ["default"].'],
  [second, 'broken', 'key_value_stores of the component broken in spin.toml must be a list of names.'],
  ['a = 1\nb = [', 'cart', 'spin.toml is not valid TOML: see line 2, column 5.'],
  [
    'name = "x"',
    'cart',
    'spin.toml is not a Spin manifest, which must have spin_manifest_version = 2, or "1".',
  ],
  [
    'spin_manifest_version = 3',
    'c',
    'spin.toml is not a Spin manifest, which must have spin_manifest_version = 2, or "1".',
  ],
])(
  'reports an invalid spin.toml, or an unusable component in it, with a one-sentence error: case %#',
  async (text, component, message) => {
    await expect(storesIn(text, component)).rejects.toThrow(new Error(message))
  },
)

it('reports a missing manifest file', async () => {
  await expect(storesOfManifest('none/spin.toml', 'cart')).rejects.toThrow(
    'none/spin.toml does not exist: --manifest must name the spin.toml of an application.',
  )
})

it('the URLs for a cluster with TLS use TLS, and say how Spin gets the CA', () => {
  const text = spinUrlsText(
    { stores: ['default'], otherComponents: [] },
    { endpoints: ['https://n1.example.com:7001'] },
  )
  expect(text).toContain('url = "rediss://default+spin:TOKEN@HOST:PORT"')
  expect(text).toMatch(/^# .*SSL_CERT_FILE/m)
})
