// Tests that an import of a file or a pipe leaves out data only with `--allow-loss`.

import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import { trivetHere } from '../../support/cli-in-process.ts'
import { temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { fakeStore } from '../../support/fake-cluster.ts'

const { server, client } = await fakeStore()
const store = client.store('default')
const env = { TRIVET_ENDPOINTS: server.url, TRIVET_TOKEN: 'secret' }
const storedCount = async () => (await store.count()).count

beforeEach(async () => {
  await store.deleteRange({ all: true })
})

/** The last row comes after the first request of 1,000 keys. */
function sourceWith(lastRow: object, fields: object): string {
  const rows = Array.from({ length: 1200 }, (_, at) => ({ key: btoa(`k${at}`), value: 'MQ==', ...fields }))
  return JSON.stringify([...rows, { key: btoa('last'), value: 'MQ==', ...fields, ...lastRow }])
}

async function importFile(text: string, ...flags: string[]) {
  const file = join(await temporaryDirectory(), 'source')
  await writeFile(file, text)
  return trivetHere(['import', file, ...flags], { env })
}

it.each([
  ['1 key of a lease or lock', { lease: 7587 }, { mod_revision: 2 }, 1200],
  ['1 key not in UTF-8 (the first is 0xff)', { key: '/w==' }, { mod_revision: 2 }, 1200],
  ['the flags of 1 key', { flags: 42 }, { flags: 0 }, 1201],
  ['the metadata of 1 key', { metadata: { owner: 'ann' } }, { base64: true }, 1201],
])(
  'writes nothing of a file without --allow-loss, if it would leave out %s',
  async (loss, row, fields, count) => {
    const source = sourceWith(row, fields)
    const stderr = expect.stringContaining(
      `The import would leave out ${loss}: pass --allow-loss to import the rest.`,
    )
    expect(await importFile(source)).toMatchObject({ status: 1, stderr })
    expect(await importFile(source, '--dry-run')).toMatchObject({ status: 1, stderr })
    expect(await storedCount()).toBe(0)
    expect(await importFile(source, '--allow-loss')).toMatchObject({
      status: 0,
      stderr: expect.stringContaining(loss),
    })
    expect(await storedCount()).toBe(count)
  },
)

it('sees no loss in empty attributes, or in a key that has expired', async () => {
  for (const source of [
    sourceWith({ lease: 0 }, { mod_revision: 2 }),
    sourceWith({ flags: '0' }, { flags: 0 }),
    sourceWith({ metadata: null, expiration: 1 }, { base64: true, metadata: {} }),
  ])
    expect(await importFile(source)).toMatchObject({ status: 0 })
})

it('stops writing at the first loss in a pipe, but reports all losses', async () => {
  const input = JSON.stringify([
    { key: 'a', flags: 1, value: '' },
    ...JSON.parse(sourceWith({ Session: 'adf4238a', Key: 'last', key: undefined }, { flags: 0 })),
  ])
  expect(await trivet(['import', '-'], { env, input })).toMatchObject({
    status: 1,
    stderr: expect.stringContaining('1 key of a lease or lock, the flags of 1 key'),
  })
  expect(await storedCount()).toBe(0)
})
