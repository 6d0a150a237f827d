// The tasks of the command line. Each time includes the start of the command, and a release runs its own command.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { output } from '../systems/processes.ts'
import type { NodeClient } from './bulk.ts'
import { type Folder, type Input, keysOf, type Row, rowsOf } from './interfaces-inputs.ts'
import { deleteRange, revert, type Task, type TrivetInterface } from './interfaces-tasks.ts'
import { catalog, type Later } from './program.ts'

function trivet({ command: { main, environment } }: NodeClient, ...args: string[]): Promise<string> {
  return output({ command: process.execPath, args: [main, ...args], environment })
}

type Setting = Folder & {
  /** A file that exists only during this run. */
  readonly file: string
}

type Command = Pick<Task, 'before' | 'after'> & {
  /** The text of `file` before the run. */
  readonly content?: (folder: Folder) => string
  readonly args: (setting: Setting) => readonly string[]
  readonly check?: (printed: string, setting: Setting) => unknown
}

/** Runs one command on the only folder of an input. */
function commandTask(name: string, { content, args, check, ...rows }: Command): Task {
  return {
    name: `cli-${name}`,
    ...rows,
    trivet: async (node, input) => {
      const setting = { ...folderOf(input), file: join(node.directory, randomUUID()) }
      if (content !== undefined) await writeFile(setting.file, content(setting))
      return async (): Promise<Later> => {
        const printed = await trivet(node, ...args(setting))
        return async () => {
          await check?.(printed, setting)
          await rm(setting.file, { force: true })
        }
      }
    },
  }
}

const folderOf = ({ folders }: Input): Folder => folders()[0] ?? assert.fail('The input has no folder.')
const firstOf = ({ rows }: Folder): Row => rows[0] ?? assert.fail('The folder has no key.')
const unchanged = { before: rowsOf, after: rowsOf }
const copyOf = (key: string): string => key.replace('work/', 'work/copy/')

const cli: TrivetInterface<'deleteRange' | 'revert'> = {
  name: 'cli',
  trivet: (node) => ({
    deleteRange: (prefix) => trivet(node, 'delete', '--prefix', prefix, '--yes'),
    revert: (prefix, to) => trivet(node, 'revert', '--prefix', prefix, '--to', String(to), '--yes'),
  }),
}

/** `set` and `get` take an input with one key. */
export const commands = {
  set: commandTask('set', {
    after: rowsOf,
    content: (folder) => firstOf(folder)[1],
    args: (setting) => ['set', firstOf(setting)[0], '--file', setting.file],
  }),
  get: commandTask('get', {
    ...unchanged,
    args: (setting) => ['get', firstOf(setting)[0]],
    check: (printed, setting) => assert.equal(printed, firstOf(setting)[1]),
  }),
  keys: commandTask('keys', {
    ...unchanged,
    args: ({ prefix }) => ['keys', '--prefix', prefix],
    check: (printed, { rows }) => assert.deepEqual(printed.trimEnd().split('\n'), keysOf(rows)),
  }),
  deleteRange: deleteRange(cli),
  revert: revert(cli),
  export: commandTask('export', {
    ...unchanged,
    args: ({ prefix, file }) => ['export', file, '--prefix', prefix],
    check: async (_, { file, rows }) => {
      const lines = (await readFile(file, 'utf8')).trimEnd().split('\n')
      const exported = lines.map((line) => JSON.parse(line)).filter((line) => 'key' in line)
      const textOf = (line: { text?: string; value: string }): string =>
        line.text ?? Buffer.from(line.value, 'base64').toString()
      assert.deepEqual(
        exported.map((line) => [line.key, textOf(line)]),
        rows,
      )
    },
  }),
  import: commandTask('import', {
    after: rowsOf,
    content: ({ rows }) => JSON.stringify(rows.map(([key, value]) => ({ key, value }))),
    args: ({ file }) => ['import', file, '--format', 'json'],
  }),
  copy: commandTask('copy', {
    before: rowsOf,
    after: (input) =>
      rowsOf(input).flatMap(([key, text]): Row[] => [
        [key, text],
        [copyOf(key), text],
      ]),
    args: ({ prefix }) => ['copy', '--prefix', prefix, copyOf(prefix)],
  }),
  apply: commandTask('apply', {
    after: rowsOf,
    // JSON is YAML too.
    content: ({ prefix, rows }) =>
      rows.map(([key, text]) => `"${key.slice(prefix.length)}": ${text}\n`).join(''),
    args: ({ prefix, file }) => ['apply', file, '--format', 'yaml', '--prefix', prefix, '--yes'],
  }),
  backup: commandTask('backup', {
    ...unchanged,
    args: ({ file }) => ['backup', file, '--json'],
    // The command has verified the digest. `--fill` adds further keys.
    check: (printed, { rows }) => assert(JSON.parse(printed).keys >= catalog.length + rows.length),
  }),
}
