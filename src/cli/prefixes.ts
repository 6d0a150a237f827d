// The values of a repeated `--prefix`. The cluster takes one prefix in a request, so a command works through them in turn.

import { type Command, Option } from 'commander'
import { collect } from './flags.ts'

export function prefixOption(description: string): Option {
  return new Option('--prefix <prefix>', `${description}; may be repeated`).argParser(collect)
}

/** For a command that needs exactly one prefix. Read it with `onePrefix`. */
export function onePrefixOption(description: string): Option {
  return new Option('--prefix <prefix>', description).argParser(collect).makeOptionMandatory()
}

/** Ends the command if there are several, because ignoring one of them could change the wrong keys. */
export function onePrefix(command: Command): string {
  const [prefix = '', ...others] = distinct(command.getOptionValue('prefix'))
  if (others.length > 0) command.error(`error: ${command.name()} takes only one --prefix`, { exitCode: 2 })
  return prefix
}

/** Each prefix once, in the order of keys. Without any it is the empty prefix. */
export function distinct(prefixes: readonly string[] = ['']): readonly string[] {
  return [...new Set(prefixes)].sort((one, other) => Buffer.compare(Buffer.from(one), Buffer.from(other)))
}

/** Like `distinct`, without the prefixes that another one covers. So no key has two of them. */
export function disjoint(prefixes?: readonly string[]): readonly string[] {
  const all = distinct(prefixes)
  return all.filter((prefix) => !all.some((other) => other !== prefix && prefix.startsWith(other)))
}

/** The longest prefix that covers all of these. */
export function commonPrefix(prefixes: readonly string[]): string {
  let common = ''
  for (const character of prefixes[0] ?? '') {
    if (!prefixes.every((prefix) => prefix.startsWith(common + character))) break
    common += character
  }
  return common
}
