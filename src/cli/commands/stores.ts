// The commands for stores: list them, create or update one, and drop one with all its keys.

import type { Command } from 'commander'
import type { StoreDescription } from '../../protocol/stores.ts'
import type { NewStore } from '../../sdk/rest/administration.ts'
import { ApiClient } from '../client/api-requests.ts'
import { connectionOf, print, withConnectionFlags } from '../client/command.ts'
import type { ConnectionOptions } from '../client/connection.ts'
import { helpExample } from '../flags.ts'
import { bytesText } from '../progress-bar.ts'
import { confirmHistoryLoss, confirmRemoval, type ErasureFlags } from './erasure.ts'
import { parseCount, settingChangesOf, tableWithSettings, withSettingFlags } from './settings.ts'

type StoreOptions = ConnectionOptions & { readonly json?: true }
type CreateOptions = StoreOptions & Omit<NewStore, 'name'>

/** Adds `trivet store` with the subcommands `list`, `create`, `update` and `drop`. */
export function addStoreCommands(program: Command): void {
  const storeCommand = program
    .command('store')
    .summary('list, create, update or drop stores')
    .description('Lists, creates, updates and drops stores.')
    .helpCommand(false)

  withConnectionFlags(storeCommand.command('list'))
    .summary('list the stores that the token may open')
    .description('Lists the stores, with key count and size where the token may see them.')
    .addHelpText('after', helpExample('store list'))
    .action(async (options: StoreOptions) => {
      using api = new ApiClient(await connectionOf(options))
      const { result, body } = await api.callAdminMethod((admin) => admin.stores({}))
      print(options, body, storeTable(result))
    })

  withSettingFlags(withConnectionFlags(storeCommand.command('create')), { isUpdate: false })
    .argument('<name>', 'lower-case letters, digits, and single - or _ between them')
    .option('--max-value-bytes <count>', 'maximum size of a value', parseCount)
    .option('--keep-grants', 'let the grants on a dropped store of this name open the new store')
    .summary('create a store')
    .description('Creates an empty store.')
    .addHelpText('after', helpExample('store create sessions --ttl 1h --max-value-bytes 65536'))
    .action(async (name: string, options: CreateOptions) => {
      using api = new ApiClient(await connectionOf(options))
      const { body } = await api.callAdminMethod((admin) => admin.createStore({ ...options, name }, {}))
      print(options, body, `${name} is created`)
    })

  withSettingFlags(withConnectionFlags(storeCommand.command('update')), { isUpdate: true })
    .argument('<name>', 'store to update')
    .option(
      '--max-value-bytes <count>',
      "raise the maximum size of a value; none follows the cluster's limit",
      (text) => (text === 'none' ? text : parseCount(text)),
    )
    .summary('change the settings of a store')
    .description('Changes the given settings and keeps the others. The value none removes a setting.')
    .addHelpText('after', helpExample('store update default --history 7d --max-bytes 10GiB'))
    .action(async (name: string, options: StoreOptions, command: Command) => {
      const settingChanges = settingChangesOf(command)
      using api = new ApiClient(await connectionOf(options))
      await confirmHistoryLoss(name, command.opts(), () => findStore(api, name))
      const { body } = await api.callAdminMethod((admin) => admin.updateStore(name, settingChanges, {}))
      print(options, body, `${name} is updated`)
    })

  withConnectionFlags(storeCommand.command('drop'))
    .argument('<name>', 'store to drop, with all its keys')
    .option('--yes', 'do not ask on a terminal')
    .summary('drop a store')
    .description('Drops a store with all its keys, at once. The store "default" cannot be dropped.')
    .addHelpText('after', helpExample('store drop sessions'))
    .action(async (name: string, options: StoreOptions & ErasureFlags) => {
      using api = new ApiClient(await connectionOf(options))
      await confirmRemoval(`Drop the store ${name}`, options, () => findStore(api, name))
      const { body } = await api.callAdminMethod((admin) => admin.dropStore(name, {}))
      print(options, body, `${name} is dropped`)
    })
}

function storeTable(stores: readonly StoreDescription[]): string {
  const titles = ['NAME', 'KEYS', 'SIZE', 'TTL', 'MAX VALUE', 'HISTORY SIZE']
  return tableWithSettings(titles, stores, ({ name, keys, bytes, ttl, maxValueBytes, historyUsedBytes }) => [
    name,
    keys,
    bytes === undefined ? undefined : bytesText(bytes),
    ttl,
    bytesText(maxValueBytes),
    historyUsedBytes === undefined ? undefined : bytesText(historyUsedBytes),
  ])
}

async function findStore(api: ApiClient, name: string) {
  const { result } = await api.callAdminMethod((admin) => admin.stores({}))
  return result.find((store) => store.name === name)
}
