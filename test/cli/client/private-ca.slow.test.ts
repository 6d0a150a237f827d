// Tests the command line against nodes whose certificates a private CA has signed.

import { expect, it } from 'vitest'
import { secrets } from '../../support/bootstrap.ts'
import { temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { fileOf, nodeWith } from '../../support/tls-node.ts'

it('the command line trusts the CA that --ca or TRIVET_CA names, also for export and import', async () => {
  const env = {
    TRIVET_ENDPOINTS: await nodeWith('first'),
    TRIVET_TOKEN: secrets.admin,
    TRIVET_CA: fileOf('first', 'crt'),
  }
  const cwd = await temporaryDirectory()
  for (const args of [
    ['set', 'k', 'v'],
    ['export', 'all.jsonl', '--store', 'default'],
    ['import', 'all.jsonl', '--store', 'default'],
  ]) {
    expect(await trivet(args, { cwd, env })).toMatchObject({ status: 0 })
  }
  expect((await trivet(['get', 'k'], { env })).stdout.toString()).toBe('v')
  const wrong = { ...env, TRIVET_CA: fileOf('second', 'crt') }
  expect((await trivet(['get', 'k', '--ca', env.TRIVET_CA], { env: wrong })).stdout.toString()).toBe('v')
})

it('reports an untrusted certificate at once, with advice', async () => {
  const env = {
    TRIVET_ENDPOINTS: `${await nodeWith('first')} ${await nodeWith('second')}`,
    TRIVET_TOKEN: secrets.admin,
  }
  const cwd = await temporaryDirectory()
  // The timeout of a minute is longer than the test's own, so a command that kept retrying would fail the
  // test.
  for (const args of [['get', 'k'], ['status'], ['leader', 'n2'], ['backup', 'file']]) {
    const { status, stderr } = await trivet([...args, '--timeout', '60s'], { cwd, env })
    expect({ status, stderr }).toEqual({
      status: 1,
      stderr: expect.stringMatching(/^invalid-request: The certificate of .* is not trusted: .* TRIVET_CA/),
    })
  }
})

it('reports an invalid CA file', async () => {
  const env = { TRIVET_ENDPOINTS: 'https://127.0.0.1:1', TRIVET_TOKEN: secrets.admin }
  const none = await trivet(['get', 'k'], { env: { ...env, TRIVET_CA: 'none.pem' } })
  expect(none.stderr).toBe('The CA file none.pem does not exist.\n')
  const key = fileOf('first', 'key')
  const other = await trivet(['get', 'k'], { env: { ...env, TRIVET_CA: key } })
  expect(other.stderr).toBe(`The CA file ${key} must contain valid PEM certificates.\n`)
})
