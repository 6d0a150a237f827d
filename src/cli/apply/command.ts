// `trivet apply`: makes the keys under a prefix equal to a directory or a file.

import { type Command, Option } from 'commander'
import { operationLimits } from '../../protocol/rest.ts'
import { withConnectionFlags } from '../client/command.ts'
import { failOnClosedPipe, helpExample, wholeNumberParser } from '../flags.ts'
import { warnOfIgnoredFlags } from '../ignored-flags.ts'
import { onePrefix, onePrefixOption } from '../prefixes.ts'
import { type ApplyFlags, sourceFormats } from './flags.ts'

/** Adds the command `trivet apply`. */
export function addApplyCommand(program: Command): void {
  withConnectionFlags(program.command('apply'), '30s')
    .argument('<source>', 'a directory, a YAML, JSON, TOML or .env file, or - for standard input')
    .option('--store <name>', 'store to use', 'default')
    .addOption(onePrefixOption('what each key begins with, such as config/shop/'))
    .addOption(
      new Option('--format <format>', 'format of the file (default: by its name)').choices(sourceFormats),
    )
    .option(
      '--schema <path>',
      'JSON Schema that the source must match, as one object with a field for each name',
    )
    .option('--prune', 'delete the other keys under the prefix, except locks and leased keys')
    .option(
      '--max-deletes <count>',
      'write nothing if --prune would delete more keys, or keys that it warns of',
      wholeNumberParser(0, operationLimits.operations),
    )
    .option('--allow-empty-source', 'let --prune delete all keys under the prefix')
    .option('--allow-empty-prefix', 'let --prune work on the whole store')
    .option('--check', 'write nothing, and exit with 4 if there is a difference')
    .option('--hide-values', 'print no values, even on a terminal or with --json')
    .option('--yes', 'do not ask, and refuse suspicious deletes, conflict markers and pointers of Git LFS')
    .summary('make the keys under a prefix equal to a directory or file')
    .description(
      'Shows the difference, asks, and writes it in one transaction of at most 1,000 keys. If somebody changes one of the keys ' +
        'meanwhile, nothing is written and the exit status is 4. It ends with the revert that undoes it. A directory gives a key for ' +
        'each file whose name does not begin with a dot. YAML, JSON and TOML give a JSON value for each top-level field, and .env ' +
        'gives text.',
    )
    .addHelpText('after', helpExample('apply shop.yaml --prefix config/shop/ --prune'))
    .action(async (source: string, parsedFlags: ApplyFlags, command: Command) => {
      const flags = { ...parsedFlags, prefix: onePrefix(command) }
      const failWithUsageError = (message: string) => command.error(`error: ${message}`, { exitCode: 2 })
      if (flags.prune && flags.prefix === '' && !flags.allowEmptyPrefix)
        failWithUsageError('the empty prefix is the whole store, so --prune needs --allow-empty-prefix')
      if (['-', '/dev/stdin'].includes(source) && !flags.yes && !flags.check)
        failWithUsageError(
          'a source on standard input needs --yes or --check, because the question cannot be answered',
        )
      if (!flags.prune)
        warnOfIgnoredFlags(
          command,
          ['maxDeletes', 'allowEmptySource', 'allowEmptyPrefix'],
          '--prune is missing',
        )
      // Fail if the program that reads standard output closes the pipe early. By default a closed pipe ends
      // the command with success, which would hide a difference that `--check` has found.
      failOnClosedPipe()
      // Load the module lazily, because no other command needs the parsers.
      const { apply } = await import('./apply.ts')
      await apply(source, flags)
    })
}
