// Customizes the help: orders the flags, and suggests the Trivet command when the user types a command of
// another tool.

import { type Command, Help, type Option } from 'commander'

/** The help heading of the flags that all commands which call a cluster share. */
export const connectionHeading = 'Connection:'

/**
 * Maps the command names of other tools to Trivet's commands. Commander itself suggests only names with a
 * similar spelling.
 */
const commandsBySynonym: ReadonlyMap<string, readonly string[]> = new Map([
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

/** Sets up the help of a command and its subcommands. Call it after all commands have been added. */
export function configureHelp(command: Command): void {
  command.createHelp = () => new HelpWithOwnFlagsFirst()
  if (command.commands.length > 0) suggestSynonyms(command)
  for (const child of command.commands) configureHelp(child)
}

/** Lists a command's own flags before the connection flags, because readers look for those first. */
class HelpWithOwnFlagsFirst extends Help {
  override groupItems<Item extends Command | Option>(
    unsorted: Item[],
    visible: Item[],
    headingOf: (item: Item) => string,
  ): Map<string, Item[]> {
    const groupsByHeading = [...super.groupItems(unsorted, visible, headingOf)]
    return new Map(
      groupsByHeading.sort(([a], [b]) => Number(a === connectionHeading) - Number(b === connectionHeading)),
    )
  }
}

function suggestSynonyms(command: Command): void {
  const { outputError } = command.configureOutput()
  command.configureOutput({
    outputError: (text, write) => {
      const [errorText, typedName = ''] = /^error: unknown command '(.*)'/.exec(text) ?? []
      const suggestedCommand = commandsBySynonym
        .get(typedName)
        ?.find((name) => command.commands.some((one) => one.name() === name))
      if (suggestedCommand !== undefined)
        outputError?.(`${errorText} (Did you mean ${suggestedCommand}?)`, write)
      else if (errorText === text.trim()) outputError?.(`${errorText} (--help lists the commands)`, write)
      else outputError?.(text, write)
    },
  })
}
