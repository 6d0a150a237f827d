// What makes commands easy to find: the order of the help, and suggestions for the words of other tools.

import { type Command, Help, type Option } from 'commander'

/** The heading of the flags that all commands for a cluster share. */
export const connectionHeading = 'Connection:'

/** Commander suggests only commands that are spelled alike. */
const synonyms: ReadonlyMap<string, readonly string[]> = new Map([
  ['put', ['set']],
  ['cat', ['get']],
  ['ls', ['keys', 'list']],
  ['list', ['keys']],
  ['scan', ['keys']],
  ['rm', ['delete', 'remove', 'drop', 'revoke']],
  ['del', ['delete', 'remove', 'drop', 'revoke']],
  ['delete', ['remove', 'drop', 'revoke']],
  ['cp', ['copy']],
  ['mv', ['move']],
  ['rename', ['move']],
  ['incr', ['increment']],
  ['expire', ['touch']],
  ['undo', ['revert']],
])

/** Call it after all commands are added. */
export function configureHelp(command: Command): void {
  command.createHelp = () => new OwnFlagsFirst()
  if (command.commands.length > 0) suggestSynonyms(command)
  for (const child of command.commands) configureHelp(child)
}

/** A command's own flags are what the reader looks for, so they come before those of the connection. */
class OwnFlagsFirst extends Help {
  override groupItems<Item extends Command | Option>(
    unsorted: Item[],
    visible: Item[],
    headingOf: (item: Item) => string,
  ): Map<string, Item[]> {
    const groups = [...super.groupItems(unsorted, visible, headingOf)]
    return new Map(
      groups.sort(([a], [b]) => Number(a === connectionHeading) - Number(b === connectionHeading)),
    )
  }
}

function suggestSynonyms(command: Command): void {
  const { outputError } = command.configureOutput()
  command.configureOutput({
    outputError: (text, write) => {
      const [unknown, typed = ''] = /^error: unknown command '(.*)'/.exec(text) ?? []
      const meant = synonyms.get(typed)?.find((name) => command.commands.some((one) => one.name() === name))
      outputError?.(meant === undefined ? text : `${unknown} (Did you mean ${meant}?)`, write)
    },
  })
}
