// Runs the `trivet` command of the current sources, for `npm start`, `npm run trivet` and `npm run chaos`.

import { pathToFileURL } from 'node:url'
import { isKeptByNpm, keptByNpmText } from '../src/cli/lost-flags.ts'
import { currentExecutable } from './current-executable.ts'

// These scripts run nothing but the command, so the flag was meant for it, even if the command has no such flag.
if (isKeptByNpm('--dry-run')) {
  process.stderr.write(`${keptByNpmText('--dry-run')}\n`)
  process.exit(2)
}

const main = currentExecutable()
// `trivet start` executes its own command line again.
process.argv[1] = main
await import(pathToFileURL(main).href)
