// The commands for Mattermost apps: list and update them, and remove one with everything it has stored.

import type { Command } from 'commander'
import { ApiClient } from '../client/api-requests.ts'
import { connectionOf, print, withConnectionFlags } from '../client/command.ts'
import type { ConnectionOptions } from '../client/connection.ts'
import { helpExample } from '../flags.ts'
import { bytesText } from '../progress-bar.ts'
import { confirmHistoryLoss, confirmRemoval, type ErasureFlags } from './erasure.ts'
import {
  parseQuotaOrNone,
  quotaText,
  settingChangesOf,
  tableWithSettings,
  withSettingFlags,
} from './settings.ts'

type AppOptions = ConnectionOptions & { readonly json?: true }

/** Adds `trivet app` with the subcommands `list`, `update` and `remove`. */
export function addAppCommands(program: Command): void {
  const appCommand = program
    .command('app')
    .summary('list, update or remove Mattermost apps')
    .description('Lists, updates and removes the Mattermost apps that store keys here.')
    .helpCommand(false)

  withConnectionFlags(appCommand.command('list'))
    .summary('list the apps')
    .description('Lists each app with its key count and size.')
    .addHelpText('after', helpExample('app list'))
    .action(async (options: AppOptions) => {
      using api = new ApiClient(await connectionOf(options))
      const { result, body } = await api.callAdminMethod((admin) => admin.apps({}))
      const hasUserQuotas = result.some(({ userQuota }) => userQuota !== undefined)
      const titles = ['ID', 'KEYS', 'SIZE', ...(hasUserQuotas ? ['USER QUOTA'] : [])]
      const text = tableWithSettings(titles, result, ({ id, keys, bytes, userQuota: quota }) => [
        id,
        keys,
        bytesText(bytes),
        ...(hasUserQuotas ? [quota && quotaText(quota)] : []),
      ])
      print(options, body, text)
    })

  withSettingFlags(withConnectionFlags(appCommand.command('update')), { isUpdate: true })
    .argument('<id>', 'app to update')
    .option('--user-quota <keys,size>', 'quota of each user and bot, such as 1000,1MiB', parseQuotaOrNone)
    .summary('change the settings of an app')
    .description('Changes the given settings and keeps the others. The value none removes a setting.')
    .addHelpText('after', helpExample('app update com.example.todo --max-bytes 100MiB'))
    .action(async (id: string, options: AppOptions, command: Command) => {
      const settingChanges = settingChangesOf(command)
      using api = new ApiClient(await connectionOf(options))
      await confirmHistoryLoss(id, command.opts(), () => findApp(api, id))
      const { body } = await api.callAdminMethod((admin) => admin.updateApp(id, settingChanges, {}))
      print(options, body, `${id} is updated`)
    })

  withConnectionFlags(appCommand.command('remove'))
    .argument('<id>', 'app to remove')
    .option('--yes', 'do not ask on a terminal')
    .summary('remove an app')
    .description('Removes an app with the keys and tokens of all its users, at once.')
    .addHelpText('after', helpExample('app remove com.example.todo'))
    .action(async (id: string, options: AppOptions & ErasureFlags) => {
      using api = new ApiClient(await connectionOf(options))
      await confirmRemoval(`Remove the app ${id}`, options, () => findApp(api, id))
      const { body } = await api.callAdminMethod((admin) => admin.removeApp(id, {}))
      print(options, body, `${id} is removed`)
    })
}

async function findApp(api: ApiClient, id: string) {
  const { result } = await api.callAdminMethod((admin) => admin.apps({}))
  return result.find((app) => app.id === id)
}
