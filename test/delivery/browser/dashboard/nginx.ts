// Tests the download of a backup through a real nginx, whose node is killed when the response begins.

import { spawn } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { eventually } from '../../../../src/testing/eventually.ts'
import { textOf } from '../../../support/manual-blocks.ts'
import { freePorts } from '../../../support/ports.ts'
import { clientOf, startProcessCluster } from '../../../support/process-cluster.ts'
import { dialogButton, open } from './session.ts'

export function nginxTests(): void {
  it.each(['1.1', '1.0'])('is not saved if the node is killed, over HTTP/%s to the node', async (version) => {
    await using cluster = await startProcessCluster({ nodes: 1, threads: 2, seconds: 120 })
    await using admin = clientOf(cluster)
    for (let at = 0; at < 60; at++) await admin.store('default').set(`large/${at}`, new Uint8Array(1_000_000))
    const location = textOf('docs/operating.md', 'Serve the dashboard through a proxy', 'nginx')
      .replace('http://127.0.0.1:7001', cluster.url('n1'))
      .replace('proxy_http_version 1.1', `proxy_http_version ${version}`)
    const port = await freePorts(1)
    const file = join(cluster.directory, 'nginx.conf')
    const folders = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
      (kind) => `${kind}_temp_path ${file}.${kind};`,
    )
    // A slow nginx without a file for the response keeps the node from finishing before it is killed.
    await writeFile(
      file,
      `daemon off; master_process off; pid ${file}.pid; error_log ${file}.log; events {}
      http {
        access_log off; ${folders.join(' ')} limit_rate 3m; proxy_max_temp_file_size 0;
        server { listen 127.0.0.1:${port}; ${location} }
      }`,
    )
    using _nginx = spawn('nginx', ['-e', 'stderr', '-c', file], { stdio: 'inherit' })
    const url = `http://127.0.0.1:${port}/trivet`
    await eventually(async () => expect((await fetch(`${url}/readyz`)).status).toBe(200))

    const page = await open(cluster.token, url)
    onTestFinished(() => page.context().close())
    const downloads: string[] = []
    page.on('download', (download) => downloads.push(download.suggestedFilename()))
    await page.getByRole('link', { name: 'Stores' }).click()
    await page.getByRole('button', { name: 'Back up' }).click()
    await dialogButton('Download a backup', page).click()
    await page.getByText('MiB so far').waitFor()
    await cluster.kill('n1')
    await page.getByText('The download was interrupted and was not saved').waitFor()
    expect(downloads).toEqual([])
  })
}
