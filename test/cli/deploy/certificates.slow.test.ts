// A CA or an intermediate that will expire shows in `certificates.sh`, in the plan and in the node's metric.

import { execFileSync } from 'node:child_process'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { describeCertificate, readAuthority } from '../../../src/cli/deploy/certificates.ts'
import { plan } from '../../../src/cli/deploy/plan.ts'
import { certificateExpiryOf } from '../../../src/service/listening.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'
import { type Differences, dayMs, situationWith } from './situations.ts'

const script = `sh '${join(import.meta.dirname, '../../../deploy/certificates.sh')}'`

async function setUp() {
  const cwd = await temporaryDirectory()
  onTestFinished(() => rm(cwd, { recursive: true }))
  const shell = (line: string) => execFileSync('sh', ['-ec', line], { cwd, encoding: 'utf8', stdio: 'pipe' })
  /** Writes NAME.crt, and returns its text. An existing NAME.key stays. */
  const issue = (name: string, days: number, issuer?: string) =>
    shell(`[ -e ${name}.key ] || openssl ecparam -genkey -name prime256v1 -out ${name}.key
      openssl req -x509 -key ${name}.key -subj /CN=${name} -days ${days} -addext keyUsage=keyCertSign \
        ${issuer ? `-CA ${issuer}.crt -CAkey ${issuer}.key` : ''} | tee ${name}.crt`)
  const notesFor = async (
    present: string,
    { supplied = '', wishes = {} }: Differences & { supplied?: string } = {},
  ) => {
    const authority = await readAuthority(cwd)
    const [presentCertificate, suppliedCertificate] = [present, supplied].map((text) =>
      describeCertificate(text, { url: 'https://10.0.0.1', authority }),
    )
    const machines = { all: { presentCertificate, suppliedCertificate } }
    const { refusals, notes } = plan({
      ...situationWith({ nodes: 1, machines, wishes, directory: { authority } }),
      now: Date.now(),
    })
    expect(refusals).toEqual([])
    return notes
  }
  return { shell, issue, notesFor }
}

function daysInMetric(text: string): number {
  const seconds = certificateExpiryOf({ cert: Buffer.from(text), key: Buffer.alloc(0) })
  return Math.round((seconds * 1000 - Date.now()) / dayMs)
}

it.each([5, 364, 366])('announces a CA only in its last year: %i days', async (days) => {
  const { shell, issue, notesFor } = await setUp()
  issue('ca', days)
  expect(shell(`${script} n1=10.0.0.1`).includes('ca.crt expires on')).toBe(days < 365)
  const text = shell('cat tls/n1/tls.crt')
  expect(daysInMetric(text)).toBe(Math.min(days, 365))
  const notes = days < 365 ? [expect.stringContaining('The CA CN=ca in ca.crt expires on')] : []
  expect(await notesFor(text)).toEqual(notes)
  expect(await notesFor(text, { wishes: { renewCertificates: true } })).toEqual(notes)
})

it('warns of an old CA only until the nodes get certificates of the new CA', async () => {
  const { shell, issue, notesFor } = await setUp()
  issue('ca', 5)
  const old = issue('node', 300, 'ca')
  const output = shell(
    `rm ca.key; mv ca.crt old.crt; ${script}; cat old.crt >> ca.crt; ${script} n1=10.0.0.1`,
  )
  expect(output).not.toContain('expires')
  expect(await notesFor(old)).toHaveLength(1)
  expect(await notesFor(old, { wishes: { renewCertificates: true } })).toEqual([])
  expect(await notesFor(old, { supplied: shell('cat tls/n1/tls.crt') })).toEqual([])
})

it('announces an intermediate that expires first, unless the file also has its renewal', async () => {
  const { issue, notesFor } = await setUp()
  const chain = issue('root', 1000) + issue('unrelated', 1) + issue('middle', 89, 'root')
  const text = issue('node', 90, 'middle') + chain
  expect(daysInMetric(text)).toBe(89)
  expect(await notesFor(text)).toEqual([expect.stringContaining('The issuer CN=middle expires on')])
  const renewed = text + issue('middle', 91, 'root')
  expect(daysInMetric(renewed)).toBe(90)
  expect(await notesFor(renewed)).toEqual([])
})
