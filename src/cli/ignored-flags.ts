// Says on standard error when a typed flag has no effect. These are no errors, because scripts may rely on such a line.

import type { Command } from 'commander'
import { escapeControls } from './terminal-text.ts'

export function warn(message: string): void {
  process.stderr.write(`${escapeControls(message)}\n`)
}

/** Warns of each of these flags that was typed. `names` are those of `command.opts()`, and `why` ends the sentence. */
export function warnOfIgnored(command: Command, names: readonly string[], why: string): void {
  for (const name of names) {
    if (command.getOptionValueSource(name) !== 'cli') continue
    const isNegated = command.getOptionValue(name) === false
    const flag = command.options.find((one) => one.attributeName() === name && one.negate === isNegated)
    warn(`${flag?.long} is ignored, because ${why}.`)
  }
}

/** Of a flag that takes one value, commander keeps the last. Call it after all commands are added. */
export function warnOfRepeats(command: Command): void {
  for (const child of command.commands) warnOfRepeats(child)
  const typed: { readonly name: string; readonly flag: string | undefined; readonly value: unknown }[] = []
  for (const option of command.options)
    command.on(`option:${option.name()}`, (value) =>
      typed.push({ name: option.attributeName(), flag: option.long, value }),
    )
  command.hook('preAction', () => {
    for (const [name, uses] of Map.groupBy(typed, ({ name }) => name)) {
      const last = uses.at(-1)
      const lost = uses.find(({ flag, value }) => flag !== last?.flag || value !== last?.value)
      // Without the values, because one may be a secret.
      if (lost !== undefined && !Array.isArray(command.getOptionValue(name)))
        warn(`An earlier ${lost.flag} is ignored, because only the last ${last?.flag} counts.`)
    }
  })
}
