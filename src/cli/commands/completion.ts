// `trivet completion`: generates shell completion scripts from the definitions of the commands and their
// flags.

import { Argument, type Command } from 'commander'

import { exitOnClosedPipe, helpExample } from '../flags.ts'

const shells = ['bash', 'zsh', 'fish'] as const
type Shell = (typeof shells)[number]

/** Adds the command `trivet completion`. */
export function addCompletionCommand(program: Command): void {
  program
    .command('completion')
    .addArgument(new Argument('<shell>', 'shell to generate the script for').choices(shells))
    .summary('print a shell completion script')
    .description(
      'Writes a completion script to standard output. In bash: source <(trivet completion bash). In zsh the same, after ' +
        'compinit. In fish: trivet completion fish | source.',
    )
    .addHelpText('after', helpExample('completion bash > ~/.local/share/bash-completion/completions/trivet'))
    .action((shell: Shell) => {
      exitOnClosedPipe()
      process.stdout.write(scriptBuilders[shell](completionsOf(program)))
    })
}

/** A word that may come next on the command line, with its description. */
type CompletionWord = { readonly text: string; readonly description: string }

/** A subcommand, or `trivet` itself, with the words that may follow it. */
type CommandCompletions = {
  /** The command's path, such as `/token/create`. It is empty for `trivet` itself. */
  readonly commandPath: string
  readonly subcommands: readonly CompletionWord[]
  readonly flags: readonly (CompletionWord & {
    readonly takesValue: boolean
    readonly choices: readonly string[]
  })[]
  /** The possible values of the command's argument, if they are known. */
  readonly argumentChoices: readonly string[]
}

function completionsOf(command: Command, commandPath = ''): readonly CommandCompletions[] {
  const flags = command.options.flatMap((option) =>
    option.long === undefined || option.long === null
      ? []
      : [
          {
            text: option.long,
            description: option.description,
            takesValue: option.required || option.optional,
            choices: option.argChoices ?? [],
          },
        ],
  )
  const helpFlag = { text: '--help', description: 'display help for command', takesValue: false, choices: [] }
  const commandCompletions: CommandCompletions = {
    commandPath,
    subcommands: command.commands.map((subcommand) => ({
      text: subcommand.name(),
      description: subcommand.summary(),
    })),
    flags: [...flags, helpFlag],
    argumentChoices: command.registeredArguments.flatMap((argument) => argument.argChoices ?? []),
  }
  return [
    commandCompletions,
    ...command.commands.flatMap((subcommand) =>
      completionsOf(subcommand, `${commandPath}/${subcommand.name()}`),
    ),
  ]
}

const scriptBuilders: Readonly<Record<Shell, (completions: readonly CommandCompletions[]) => string>> = {
  bash: bashScript,
  zsh: zshScript,
  fish: fishScript,
}

/** Returns the flags that have a fixed set of values, with those values. */
function choicesByFlag(completions: readonly CommandCompletions[]): ReadonlyMap<string, readonly string[]> {
  const flags = completions.flatMap((commandCompletions) => commandCompletions.flags)
  return new Map(
    flags.filter(({ choices }) => choices.length > 0).map(({ text, choices }) => [text, choices]),
  )
}

/** Returns the flags that accept any value. The shell completes file names for them. */
function flagsTakingAnyValue(completions: readonly CommandCompletions[]): readonly string[] {
  const flags = completions.flatMap((commandCompletions) => commandCompletions.flags)
  const flagsWithoutChoices = flags.filter(({ takesValue, choices }) => takesValue && choices.length === 0)
  return [...new Set(flagsWithoutChoices.map(({ text }) => text))]
}

function commandPaths(completions: readonly CommandCompletions[]): readonly string[] {
  return completions.map(({ commandPath }) => commandPath).filter((commandPath) => commandPath !== '')
}

// Each completion script finds the current subcommand by walking through the words typed so far. The scripts
// do not quote the names of commands and flags, which have only letters, digits and dashes. They must quote
// the descriptions, which may contain any character.

function bashScript(completions: readonly CommandCompletions[]): string {
  const caseBranches = completions.map(({ commandPath, subcommands, flags, argumentChoices }) => {
    const words = [...subcommands, ...flags].map(({ text }) => text)
    return `    '${commandPath}') words='${[...words, ...argumentChoices].join(' ')}' ;;`
  })
  const flagValueBranches = [...choicesByFlag(completions)].map(
    ([flag, values]) =>
      `    ${flag}) COMPREPLY=($(compgen -W '${values.join(' ')}' -- "$current")); return ;;`,
  )
  return `# bash completion for trivet
_trivet() {
  local current=\${COMP_WORDS[COMP_CWORD]} previous=\${COMP_WORDS[COMP_CWORD-1]} path='' words='' word
  for word in "\${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
    case "$path/$word" in
    ${commandPaths(completions).join('|')}) path="$path/$word" ;;
    esac
  done
  COMPREPLY=()
  case "$previous" in
${flagValueBranches.join('\n')}
    ${flagsTakingAnyValue(completions).join('|')}) return ;;
  esac
  case "$path" in
${caseBranches.join('\n')}
  esac
  COMPREPLY=($(compgen -W "$words" -- "$current"))
}
complete -o default -F _trivet trivet
`
}

function zshScript(completions: readonly CommandCompletions[]): string {
  const formatDescribedWords = (words: readonly CompletionWord[]): string =>
    words
      .map(({ text, description }) => quoteForShell(`${text}:${description.replaceAll(':', '\\:')}`))
      .join(' ')
  const caseBranches = completions.map(
    ({ commandPath, subcommands, flags, argumentChoices }) =>
      `    '${commandPath}') commands=(${formatDescribedWords(subcommands)}${argumentChoices.join(' ')}) flags=(${formatDescribedWords(flags)}) ;;`,
  )
  const flagValueBranches = [...choicesByFlag(completions)].map(
    ([flag, values]) => `    ${flag}) compadd -- ${values.join(' ')}; return ;;`,
  )
  return `#compdef trivet
_trivet() {
  local curpath='' word
  local -a commands flags
  for word in "\${(@)words[2,CURRENT-1]}"; do
    case "$curpath/$word" in
    ${commandPaths(completions).join('|')}) curpath="$curpath/$word" ;;
    esac
  done
  case "$words[CURRENT-1]" in
${flagValueBranches.join('\n')}
    ${flagsTakingAnyValue(completions).join('|')}) _files; return ;;
  esac
  case "$curpath" in
${caseBranches.join('\n')}
  esac
  if [[ "$PREFIX" == -* ]]; then
    _describe -o flag flags
  elif (( \${#commands} )); then
    _describe command commands
  else
    _files
  fi
}
compdef _trivet trivet
`
}

function fishScript(completions: readonly CommandCompletions[]): string {
  const lines = completions.flatMap(({ commandPath, subcommands, flags, argumentChoices }) => {
    const completeCommandStart = `complete -c trivet -n '__trivet_at "${commandPath}"'`
    const hasFixedArguments = subcommands.length > 0 || argumentChoices.length > 0
    return [
      ...subcommands.map(
        ({ text, description }) =>
          `${completeCommandStart} -f -a ${text} -d ${quoteForShell(description.replaceAll('\\', '\\\\'))}`,
      ),
      ...(argumentChoices.length > 0 ? [`${completeCommandStart} -f -a '${argumentChoices.join(' ')}'`] : []),
      ...flags.map(({ text, description, takesValue, choices: values }) => {
        const valueCompletionFlags =
          values.length > 0 ? ` -x -a '${values.join(' ')}'` : takesValue ? ' -r' : ''
        return `${completeCommandStart}${hasFixedArguments ? ' -f' : ''} -l ${text.slice(2)}${valueCompletionFlags} -d ${quoteForShell(description.replaceAll('\\', '\\\\'))}`
      }),
    ]
  })
  return `# fish completion for trivet
function __trivet_at
  set -l path ''
  for word in (commandline -opc)[2..-1]
    switch "$path/$word"
      case ${commandPaths(completions).join(' ')}
        set path "$path/$word"
    end
  end
  test "$path" = "$argv[1]"
end
${lines.join('\n')}
`
}

/** Quotes a text for zsh. The result also works for fish, if the text has no backslash. */
function quoteForShell(text: string): string {
  return `'${text.replaceAll("'", "'\\''")}'`
}
