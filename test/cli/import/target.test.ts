// Tests how an import reads keys back.

import { unpack } from 'msgpackr'
import { expect, it } from 'vitest'
import type { ApiClient } from '../../../src/cli/client/api-requests.ts'
import { ImportTarget } from '../../../src/cli/import/target.ts'

it('reads keys one by one if their values exceed one response', async () => {
  const request = async ({ body }: { readonly body: Uint8Array }) => ({
    results: unpack(body).operations.map(({ key }: { readonly key: string }, index: number) => {
      if (index > 0) return { status: 413, code: 'result-too-large' }
      return key === 'gone' ? { status: 404, code: 'no-such-key' } : { status: 200, value: key }
    }),
  })
  const target = new ImportTarget({ request } as unknown as ApiClient, {})
  const rows = ['a', 'gone', 'b'].map((key) => ({ location: '', entry: { key, value: new Uint8Array() } }))
  expect((await target.readKeys(rows)).map((stored) => stored?.['value'])).toEqual(['a', undefined, 'b'])
})
