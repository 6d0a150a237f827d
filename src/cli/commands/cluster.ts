// The commands that show the cluster's status and transfer its leadership.

import type { Command } from 'commander'
import { applicationFindings } from '../../protocol/application-findings.ts'
import { findingText } from '../../protocol/diagnosis.ts'
import { escapeControls } from '../../protocol/hidden-characters.ts'
import { parseEndpoints } from '../../sdk/transport/endpoints.ts'
import { connectionOf, print, withClientOf, withConnectionFlags } from '../client/command.ts'
import type { ConnectionOptions } from '../client/connection.ts'
import { failOnClosedPipe, helpExample } from '../flags.ts'
import {
  bestViewOf,
  checkQuorum,
  fetchNotReadyFindings,
  fetchRequestCounts,
  findingsToShow,
  looksHealthy,
  queryEndpoints,
  quorumCheckError,
  statusNotes,
  statusText,
} from './status.ts'
import { detectIsolation } from './status-isolation.ts'
import { upgradeNotes } from './status-upgrade.ts'

type ClusterOptions = ConnectionOptions & { readonly json?: true }

/** Adds `trivet status` and `trivet leader`. */
export function addClusterCommands(program: Command): void {
  withConnectionFlags(program.command('status'))
    .option('--check', 'exit with 1 unless a quorum confirms a read within --timeout')
    .summary('show the members of the cluster')
    .description(
      'Queries every endpoint. Shows the leader and the progress of each member, and ' +
        'says what is wrong and what to do.',
    )
    .addHelpText('after', helpExample('status --endpoint http://127.0.0.1:7001'))
    .action(async (options: ClusterOptions & { readonly check?: true }) => {
      // With `--check`, exit status 0 means that the cluster has a quorum. Other commands exit with 0 when
      // the reader closes their standard output. This command must fail instead, because it may not have
      // finished its check.
      if (options.check) failOnClosedPipe()
      const connection = await connectionOf(options)
      const quorumError = options.check ? await checkQuorum(connection) : undefined
      const endpointViews = await queryEndpoints(connection).catch(async (error: unknown) => {
        for (const finding of await fetchNotReadyFindings(parseEndpoints(connection.endpoints)))
          printNote(`${findingText(finding)}\n`)
        throw error
      })
      const bestView = bestViewOf(endpointViews)
      const clusterDescriptions = endpointViews.flatMap((view) => ('cluster' in view ? [view.cluster] : []))
      const lastMinute =
        options.json || quorumError !== undefined
          ? undefined
          : await fetchRequestCounts(connection, endpointViews)
      const findingsOfApplications = applicationFindings(bestView, lastMinute)
      const notes = statusNotes(bestView, endpointViews)
      const failedEndpoints = endpointViews.filter((view) => 'error' in view).map(({ endpoint }) => endpoint)
      const otherFindings = [
        ...clusterDescriptions.flatMap(({ findings = [] }) => findings),
        ...(await fetchNotReadyFindings(failedEndpoints)),
      ]
      const isolation = await detectIsolation(bestView)
      const shownView = isolation?.view ?? bestView
      const findings = findingsToShow(shownView, otherFindings)
      const isAllHealthy =
        quorumError === undefined &&
        notes.length === 0 &&
        otherFindings.length === 0 &&
        findingsOfApplications.length === 0 &&
        looksHealthy(bestView)
      const paragraphs = [
        [...notes, ...upgradeNotes(bestView, clusterDescriptions, { hasFindings: findings.length > 0 })].join(
          '\n',
        ),
        ...findings.map(findingText),
        ...findingsOfApplications.map(findingText),
        ...(isAllHealthy ? ['All is well.'] : []),
      ]
      print(
        options,
        bestView,
        [statusText(shownView), ...paragraphs.filter((text) => text !== '')].join('\n\n'),
      )
      // With `--json`, standard output has only the JSON of one node's response. So the notes go to standard
      // error.
      if (options.json === true) for (const note of notes) printNote(note)
      if (options.json === true && isolation !== undefined) printNote(isolation.summary)
      if (quorumError !== undefined)
        throw quorumCheckError(quorumError, { timeout: connection.timeout, findings })
    })

  withConnectionFlags(program.command('leader'))
    .argument('<id>', 'member to make the leader')
    .summary('transfer leadership')
    .description('Transfers leadership to a member.')
    .addHelpText('after', helpExample('leader n2'))
    .action((id: string, options: ClusterOptions) =>
      withClientOf(options, async (client) => {
        await client.transferLeadership(id)
        print(options, { leader: id }, `${id} leads`)
      }),
    )
}

function printNote(text: string): void {
  process.stderr.write(`${escapeControls(text)}\n`)
}
