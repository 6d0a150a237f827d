// `trivet kubernetes`: the commands that the jobs of the Helm chart run.

import { readdir, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Command } from 'commander'
import { TrivetError } from '../../protocol/errors.ts'
import { connectRemote, type RemoteClient } from '../../sdk/client.ts'
import { connectionOf, withCluster } from '../client/command.ts'
import { type ClusterAccess, type ConnectionOptions, tokenIn } from '../client/connection.ts'
import { example, wholeNumber } from '../flags.ts'
import { readIfExists } from '../input.ts'
import { backup, restore, withProgress } from '../transfer/backup.ts'

type SetupOptions = ConnectionOptions & {
  readonly restore?: string
  readonly monitorTokenFile?: string
  readonly backupTokenFile?: string
}

/** These names sort by time. Files with other names are never deleted. */
const backupName = /^trivet-\d{8}T\d{6}Z\.backup$/

/** Adds `kubernetes` with `setup` and `backup`. */
export function addKubernetesCommands(program: Command): void {
  const kubernetes = program
    .command('kubernetes')
    .summary("run the Helm chart's jobs")
    .description('Runs the jobs of the Helm chart.')
    .helpCommand(false)

  withCluster(kubernetes.command('setup'), '60s')
    .option('--restore <path>', 'restore this backup, or the newest scheduled backup in this directory')
    .option('--monitor-token-file <path>', 'give the token "monitor" the secret in this file')
    .option('--backup-token-file <path>', 'give the token "backup" the secret in this file')
    .summary('restore a backup and create tokens')
    .description('Waits until the cluster serves, restores a backup, and creates or replaces tokens.')
    .addHelpText('after', example('kubernetes setup --restore /backups'))
    .action(setUp)

  withCluster(kubernetes.command('backup'), '60s')
    .argument('<directory>', 'directory of the scheduled backups')
    .option('--keep <count>', 'number of backups to keep', wholeNumber(1, 100_000), 14)
    .summary('write a scheduled backup')
    .description('Writes a backup named after the time. Then deletes the oldest such backups.')
    .addHelpText('after', example('kubernetes backup /backups --keep 30'))
    .action(async (directory: string, options: ConnectionOptions & { readonly keep: number }) => {
      const name = `trivet-${new Date().toISOString().replace(/[-:]|\.\d+/g, '')}.backup`
      await withProgress((progress) => backup(join(directory, name), options, progress))
      const others = (await readdir(directory)).filter((other) => other !== name).sort()
      const old = others
        .filter((other) => backupName.test(other))
        .reverse()
        .slice(options.keep - 1)
      // A job that was killed leaves its partial file.
      const partial = others.filter(
        (other) => other.endsWith('.partial') && backupName.test(other.slice(0, -8)),
      )
      for (const other of [...old, ...partial]) await rm(join(directory, other))
      process.stdout.write(`wrote ${name}, deleted ${old.length} older\n`)
    })
}

async function setUp(options: SetupOptions): Promise<void> {
  const file = options.restore === undefined ? undefined : await backupAt(options.restore)
  const connection = await connectionOf(options)
  await using admin = connectRemote(connection, { fewWrites: true })
  await untilServing(admin)
  // First, so that no scheduled backup of the empty cluster takes the place of a good one.
  if (file !== undefined) await withProgress((progress) => restore(file, options, progress))
  const tokens = [
    { name: 'monitor', monitor: true, path: options.monitorTokenFile },
    { name: 'backup', backup: true, path: options.backupTokenFile },
  ] as const
  for (const { path, ...token } of tokens) {
    if (path === undefined) continue
    const secret = tokenIn((await readIfExists(path)) ?? '', `The token file ${path}`)
    if (await isToken({ ...connection, token: secret })) continue
    // A restored cluster has the token with its former secret.
    if ((await admin.tokens()).some(({ name }) => name === token.name)) await admin.revokeToken(token.name)
    await admin.mintToken({ ...token, secret })
    process.stdout.write(`created the token ${token.name}\n`)
  }
}

async function backupAt(path: string): Promise<string> {
  if (!(await stat(path)).isDirectory()) return path
  const newest = (await readdir(path))
    .filter((name) => backupName.test(name))
    .sort()
    .at(-1)
  if (newest === undefined) throw new Error(`${path} has no scheduled backup: name the file to restore.`)
  return join(path, newest)
}

/** It has no deadline, because volumes and images may take minutes. Helm has one. */
async function untilServing(admin: RemoteClient): Promise<void> {
  for (; ; await sleep(1000)) {
    try {
      await admin.me({ signal: AbortSignal.timeout(5000) })
      return
    } catch (error) {
      if (error instanceof TrivetError && !error.retryable) throw error
      process.stderr.write(`waiting for the cluster: ${String(error)}\n`)
    }
  }
}

async function isToken(connection: ClusterAccess): Promise<boolean> {
  await using client = connectRemote(connection, { fewWrites: true })
  try {
    await client.me()
    return true
  } catch (error) {
    if (error instanceof TrivetError && error.code === 'unauthenticated') return false
    throw error
  }
}
