// Tests that every command has help with a working example, and that shell completion knows every command.

import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { promisify } from 'node:util'
import type { Command } from 'commander'
import { describe, expect, it } from 'vitest'
import { createProgram, run } from '../../src/cli/program.ts'
import { mainFile } from '../support/executable.ts'

type Leaf = { readonly path: string; readonly command: Command }

function leaves(command: Command, path = ''): readonly Leaf[] {
  if (command.commands.length === 0) return [{ path, command }]
  return command.commands.flatMap((one) => leaves(one, `${path} ${one.name()}`.trim()))
}

function helpOf(command: Command): string {
  let text = ''
  command.configureOutput({ writeOut: (part) => (text += part) })
  command.outputHelp()
  return text
}

/** Splits an example into its arguments, up to a redirection or pipe. */
function wordsOf(line: string): readonly string[] {
  const [words = ''] = line.split(/ [<>|]/)
  return words.split(' ').slice(1)
}

const commands = leaves(
  createProgram(
    () => undefined,
    () => undefined,
  ),
)

describe('the help of every command', () => {
  it('prints help without an error if the reader closes the pipe early', async () => {
    const child = spawn(process.execPath, [mainFile, 'set', '--help'])
    child.stdout.destroy()
    const [stderr, [status]] = await Promise.all([text(child.stderr), once(child, 'exit')])
    expect({ status, stderr }).toEqual({ status: 0, stderr: '' })
  })

  it('has exactly the expected list of commands', () => {
    expect(commands.map(({ path }) => path).sort()).toMatchInlineSnapshot(`
      [
        "app list",
        "app remove",
        "app update",
        "apply",
        "archive",
        "audit",
        "backup",
        "chaos",
        "completion",
        "copy",
        "delete",
        "deploy",
        "dev",
        "export",
        "fault",
        "get",
        "history",
        "import",
        "increment",
        "init",
        "keygen",
        "keys",
        "kubernetes backup",
        "kubernetes secret",
        "kubernetes setup",
        "leader",
        "lease create",
        "lease list",
        "lease renew",
        "lease revoke",
        "lease show",
        "lock",
        "login",
        "member add",
        "member list",
        "member promote",
        "member remove",
        "member replace",
        "move",
        "purge",
        "recover",
        "restore",
        "revert",
        "run",
        "set",
        "start",
        "status",
        "store create",
        "store drop",
        "store list",
        "store update",
        "token create",
        "token list",
        "token revoke",
        "token rotate",
        "token update",
        "touch",
        "usage",
        "watch",
      ]
    `)
  })

  it('groups commands by task, and lists connection flags last', () => {
    const program = createProgram(
      () => undefined,
      () => undefined,
    )
    expect(helpOf(program)).toMatch(/\nRead and write keys:\n {2}get .*\nRun nodes:\n {2}dev /s)
    expect(helpOf(program)).not.toContain('Commands:')
    for (const { command } of commands.filter(({ command }) => helpOf(command).includes('  --endpoint'))) {
      const connection = /\nOptions:\n.*\nConnection:\n(.*?)\n\n/s.exec(helpOf(command))?.[1]
      expect(connection?.match(/(?<=^ {2})--[\w-]+/gm), command.name()).toEqual([
        '--endpoint',
        '--token-file',
        '--ca',
        '--timeout',
      ])
    }
  })

  it.each([
    ['put k v', "unknown command 'put' (Did you mean set?)"],
    ['help', "unknown command 'help' (--help lists the commands)"],
    ['ls', "unknown command 'ls' (Did you mean keys?)"],
    ['token rm x', "unknown command 'rm' (Did you mean revoke?)"],
  ])(
    'suggests the matching Trivet command when the user types a command of another tool: %s',
    async (line, message) => {
      const errorMessages: string[] = []
      expect(await run(line.split(' '), (message) => errorMessages.push(message))).toBe(2)
      expect(errorMessages).toEqual([message])
    },
  )

  it.each(commands.map(({ path }) => path))(
    'the help of each command has an example that the command line accepts: %s',
    async (path) => {
      const errorMessages: string[] = []
      const program = createProgram(
        (message) => errorMessages.push(message),
        () => undefined,
      )
      const leaf = leaves(program).find((one) => one.path === path)
      const [, line = ''] = /\nExample:\n {2}(trivet [^\n]+)\n/.exec(helpOf(leaf?.command ?? program)) ?? []
      expect(line).toMatch(new RegExp(`^trivet ${path}\\b`))
      let ran = ''
      for (const one of leaves(program)) {
        one.command.action(() => {
          ran = one.path
        })
      }
      await program.parseAsync([...wordsOf(line)], { from: 'user' })
      expect({ ran, complaints: errorMessages }).toEqual({ ran: path, complaints: [] })
    },
  )
})

describe('trivet completion', () => {
  async function scriptFor(shell: string): Promise<string> {
    const chunks: string[] = []
    const write = process.stdout.write
    process.stdout.write = (chunk: string | Uint8Array) => chunks.push(String(chunk)) > 0
    try {
      await createProgram(
        () => undefined,
        () => undefined,
      ).parseAsync(['completion', shell], { from: 'user' })
    } finally {
      process.stdout.write = write
    }
    return chunks.join('')
  }

  /** The completions that bash offers for the last word. */
  async function offered(...words: readonly string[]): Promise<readonly string[]> {
    const script = await scriptFor('bash')
    const line = words.map((word) => `'${word}'`).join(' ')
    const asked = `COMP_WORDS=(${line}); COMP_CWORD=${words.length - 1}; _trivet; printf '%s\\n' "\${COMPREPLY[@]}"`
    const { stdout } = await promisify(execFile)('bash', ['-c', `${script}\n${asked}`])
    return stdout.split('\n').filter((word) => word !== '')
  }

  it('completes commands, subcommands, flags and flag values in bash', async () => {
    expect(await offered('trivet', 'tok')).toEqual(['token'])
    expect(await offered('trivet', 'token', '')).toEqual([
      'list',
      'create',
      'update',
      'revoke',
      'rotate',
      '--help',
    ])
    expect(await offered('trivet', 'token', 'create', 'cart', '--mo')).toEqual(['--monitor'])
    expect(await offered('trivet', 'get', 'k', '--consistency', 's')).toEqual(['stale'])
    expect(await offered('trivet', 'completion', 'z')).toEqual(['zsh'])
    expect(await offered('trivet', 'set', 'k', '--file', '')).toEqual([])
  })

  it.each(['bash', 'zsh', 'fish'])(
    'includes every command and flag in the completion script for %s',
    async (shell) => {
      const script = await scriptFor(shell)
      for (const { path, command } of commands) {
        expect(script).toContain(`/${path.replaceAll(' ', '/')}`)
        for (const { long } of command.options)
          expect(script).toContain(shell === 'fish' ? long?.slice(2) : long)
      }
    },
  )

  it('prints one sentence and exits with 2 for an unknown shell', async () => {
    const errorMessages: string[] = []
    expect(await run(['completion', 'csh'], (message) => errorMessages.push(message))).toBe(2)
    expect(errorMessages).toEqual([expect.stringContaining('Allowed choices are bash, zsh, fish')])
  })
})
