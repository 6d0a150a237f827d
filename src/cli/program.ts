// The `trivet` command with all its subcommands.

import type { Command } from 'commander'
import { addApplyCommand } from './apply/command.ts'
import { addAppCommands } from './commands/apps.ts'
import { addAuditCommand } from './commands/audit.ts'
import { addChaosCommand } from './commands/chaos.ts'
import { addClusterCommands } from './commands/cluster.ts'
import { addCompletionCommand } from './commands/completion.ts'
import { addCounterCommands } from './commands/counters.ts'
import { addDataCommands } from './commands/data.ts'
import { addLeaseCommands } from './commands/leases.ts'
import { addListingCommand } from './commands/listing.ts'
import { addLockCommand } from './commands/lock.ts'
import { addLoginCommand } from './commands/login.ts'
import { addMemberCommands } from './commands/member.ts'
import { addServerCommands } from './commands/server.ts'
import { addStoreCommands } from './commands/stores.ts'
import { addTokenCommands } from './commands/tokens.ts'
import { addUsageCommand } from './commands/usage.ts'
import { addWatchCommand } from './commands/watch.ts'
import { addCopyCommands } from './copy/command.ts'
import { addDeployCommands } from './deploy/command.ts'
import { configureHelp } from './help.ts'
import { addHistoryCommands } from './history/history.ts'
import { addRevertCommand } from './history/revert.ts'
import { addImportCommand } from './import/command.ts'
import { addKubernetesCommands } from './kubernetes/jobs.ts'
import { addRunCommand } from './run/command.ts'
import { newProgram, runProgram } from './run-program.ts'
import { addBackupCommands } from './transfer/backup.ts'
import { addExportCommand } from './transfer/export.ts'

/**
 * Runs one command and resolves with its exit status. `reportError` gets one sentence about what went wrong.
 */
export function run(args: readonly string[], reportError: (message: string) => void): Promise<number> {
  return runProgram(addCommands, args, reportError)
}

/** Creates the `trivet` command with all subcommands. The parameters are the same as for `newProgram`. */
export function createProgram(
  reportError: (message: string) => void,
  setExitStatus: (status: number) => void,
): Command {
  return newProgram(addCommands, reportError, setExitStatus)
}

function addCommands(program: Command, setExitStatus: (status: number) => void): void {
  program.commandsGroup('Read and write keys:')
  addDataCommands(program)
  addListingCommand(program)
  addCopyCommands(program)
  addCounterCommands(program)
  addWatchCommand(program)
  program.commandsGroup('Configure applications:')
  addApplyCommand(program)
  addRunCommand(program, setExitStatus)
  program.commandsGroup('Coordinate applications:')
  addLeaseCommands(program)
  addLockCommand(program, setExitStatus)
  program.commandsGroup('Look back and undo:')
  addHistoryCommands(program)
  addRevertCommand(program)
  addAuditCommand(program)
  program.commandsGroup('Import, export and back up:')
  addImportCommand(program)
  addExportCommand(program)
  addBackupCommands(program)
  program.commandsGroup('Manage stores and access:')
  addStoreCommands(program)
  addTokenCommands(program)
  addLoginCommand(program, setExitStatus)
  addAppCommands(program)
  program.commandsGroup('Run nodes:')
  addServerCommands(program, setExitStatus)
  addDeployCommands(program)
  program.commandsGroup('Operate a cluster:')
  addClusterCommands(program)
  addMemberCommands(program)
  addUsageCommand(program)
  program.commandsGroup('Tools:')
  addChaosCommand(program, setExitStatus)
  addKubernetesCommands(program)
  addCompletionCommand(program)
  configureHelp(program)
}
