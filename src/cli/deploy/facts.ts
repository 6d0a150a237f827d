// Finds out what a machine has. Changes nothing.

import { posix } from 'node:path'
import { type ClusterConfig, ConfigError, parseConfig } from '../../node/config/config.ts'
import type { NodeConfig } from '../../node/config/config-nodes.ts'
import { type CertificateFacts, describeCertificate } from './certificates.ts'
import type { Directory, ListedNode } from './directory.ts'
import { type Architecture, parseNodeVersion } from './node-binary.ts'
import { home, paths } from './sent-files.ts'
import type { Shell } from './ssh.ts'

/** A `cluster.yml` as one machine reads it, with its variables and paths. */
export type NodeSetup = { readonly config: ClusterConfig; readonly own: NodeConfig }

export type Machine = ListedNode & {
  /** From the operator's `cluster.yml`. */
  readonly wanted: NodeSetup
  /** From the machine's `cluster.yml`, if that is there and valid. */
  readonly present: NodeSetup | undefined
  /** Undefined if no archive runs on this processor or C library. */
  readonly arch: Architecture | undefined
  readonly missingPrograms: readonly string[]
  /** Its IPv4 addresses. Empty if they are not known. */
  readonly addresses: readonly string[]
  /** The ids of the unpacked releases. `release` is the one in use, unless npm has installed Trivet. */
  readonly releases: readonly string[]
  readonly release: string | undefined
  readonly nodeVersion: string | undefined
  readonly freeBytes: { readonly releases: number; readonly data: number }
  readonly configText: string | undefined
  readonly unitText: string | undefined
  /** From `trivet.env`. */
  readonly variables: Readonly<Record<string, string>>
  /** Whether `cluster.yml` uses a variable that has changed since the node's start. */
  readonly hasStaleVariables: boolean
  /** The admin's secret, if the machine has it for a bootstrap. */
  readonly secret: string | undefined
  /** The data directory. */
  readonly data: string
  readonly hasData: boolean
  /** The path of the mark that a cluster has run on this machine, if that file exists. */
  readonly mark: string | undefined
  /** Where the node's latest data is, if not in `data`. */
  readonly laterData: string | undefined
  /** The peer id of the key in the data directory. Empty if the file is unreadable. */
  readonly peer: string | undefined
  /** The paths of all peer keys in the service's directory. */
  readonly keyPaths: readonly string[]
  readonly presentCertificate: CertificateFacts | undefined
  readonly suppliedCertificate: CertificateFacts | undefined
  readonly isDisabled: boolean
  /** Whether a run has changed files, and did not get to the restart. */
  readonly isRestartDue: boolean
  /** The node's log line, if it has refused its last reload. */
  readonly reloadError: string | undefined
  /** The daily backup. `failed` also means that the next one would fail. */
  readonly backup: 'off' | 'on' | 'failed'
  /** The text of `backup.env`. */
  readonly backupVariables: string | undefined
  /** The text of the machine's `ca.crt`, if the backup uses it. */
  readonly backupCa: string | undefined
  /** The texts of the backup's units, by path. */
  readonly backupUnits: Readonly<Record<string, string | undefined>>
  /** What the last backup has said about a lack of room. */
  readonly backupWarning: string | undefined
}

const architectureByMachine: Readonly<Record<string, Architecture>> = { x86_64: 'x64', aarch64: 'arm64' }

/** Rejects if the operator's `cluster.yml` would not load on this machine. */
export async function gatherFacts(shell: Shell, node: ListedNode, directory: Directory): Promise<Machine> {
  const system = parseVariables(await shell.run(['describe_system']))
  const variables = parseVariables((await shell.readFile(paths.variables)) ?? '')
  const configText = await shell.readFile(paths.config)
  const env = await withSecretFiles(shell, variables)
  // The secret is only for the check, so that the other mistakes that prevent a bootstrap show.
  const wanted = setupOf(directory.configText, node.id, { TRIVET_ADMIN_TOKEN: directory.adminToken, ...env })
  if (wanted instanceof ConfigError) throw explained(wanted, node)
  const loaded = configText === undefined ? undefined : setupOf(configText, node.id, env)
  const present = loaded instanceof ConfigError ? undefined : loaded
  const dataOf = ({ own }: NodeSetup) => posix.resolve(home, variables['TRIVET_DATA'] || own.data)
  const data = dataOf(wanted)
  const stored = parseVariables(await shell.run(['describe_data', data, dataOf(present ?? wanted)]))
  const running = parseVariables(await shell.run(['running_variables']))
  const markPath = posix.resolve(home, variables['TRIVET_BOOTSTRAP_MARK'] || paths.mark)
  const { tls } = wanted.config
  const certificateContext = { url: wanted.own.http, authority: directory.authority }
  const wordsOf = (name: string) => system[name]?.match(/\S+/g) ?? []
  return {
    ...node,
    // A key that the file does not name is left over, as from a mistaken `trivet init --join`.
    key: node.key?.peer === wanted.own.peer ? node.key : undefined,
    wanted,
    present,
    arch: system['libc'] ? architectureByMachine[system['machine'] ?? ''] : undefined,
    missingPrograms: wordsOf('missing'),
    addresses: wordsOf('addresses'),
    releases: wordsOf('releases'),
    release: system['release'] || undefined,
    nodeVersion: parseNodeVersion(system['node'] ?? ''),
    freeBytes: { releases: 1024 * Number(system['releaseSpace']), data: 1024 * Number(stored['dataSpace']) },
    configText,
    unitText: await shell.readFile(paths.unit),
    variables,
    hasStaleVariables: variablesIn(directory.configText).some(
      (name) => name in variables && variables[name] !== running[name],
    ),
    secret: env['TRIVET_ADMIN_TOKEN'],
    data,
    laterData: stored['laterData'] || undefined,
    hasData: 'data' in stored,
    mark: (await shell.readFile(markPath)) === undefined ? undefined : markPath,
    peer: stored['peer'],
    keyPaths: wordsOf('keys'),
    presentCertificate: tls && describeCertificate(await shell.readFile(tls.cert), certificateContext),
    suppliedCertificate: describeCertificate(node.certificate?.cert, certificateContext),
    isDisabled: /^(disabled|masked)/.test(system['service'] ?? ''),
    isRestartDue: system['restartDue'] === 'yes',
    reloadError: system['reloadError'] || undefined,
    ...(await backupFacts(shell, system)),
  }
}

async function backupFacts(
  shell: Shell,
  system: Machine['variables'],
): Promise<Pick<Machine, keyof Machine & `backup${string}`>> {
  const backupVariables = await shell.readFile(paths.backupVariables)
  const usesCa = parseVariables(backupVariables ?? '')['TRIVET_CA'] === paths.ca
  const backupCa = usesCa ? await shell.readFile(paths.ca) : undefined
  const works =
    system['lastBackup'] !== 'failed' &&
    system['backupTimer'] === 'active' &&
    backupVariables !== undefined &&
    (!usesCa || backupCa !== undefined)
  return {
    backup: system['backup'] !== 'enabled' ? 'off' : works ? 'on' : 'failed',
    backupVariables,
    backupCa,
    backupUnits: {
      [paths.backupService]: await shell.readFile(paths.backupService),
      [paths.backupTimer]: await shell.readFile(paths.backupTimer),
    },
    backupWarning: await shell.readFile(paths.backupWarning),
  }
}

function variablesIn(configText: string): string[] {
  return configText.match(/(?<=\$\{)\w+/g)?.flatMap((name) => [name, `${name}_FILE`]) ?? []
}

/** Reads lines of the form `NAME=VALUE` as systemd does: the last one counts, and quotes are dropped. */
export function parseVariables(text: string): Record<string, string> {
  const lines = text.matchAll(/^[ \t]*(\w+)[ \t]*=[ \t]*(["']?)(.*?)\2[ \t]*$/gm)
  return Object.fromEntries(Array.from(lines, ([, name, , value]) => [name, value]))
}

/** Replaces each `NAME_FILE` by `NAME`, because that file is on the machine and not on this computer. */
async function withSecretFiles(shell: Shell, variables: Machine['variables']): Promise<Machine['variables']> {
  const env: Record<string, string> = {}
  for (const [name, value] of Object.entries(variables)) {
    if (!name.endsWith('_FILE')) env[name] = value
    else if (value !== '') {
      const content = await shell.readFile(posix.resolve(home, value))
      if (content !== undefined) env[name.replace(/_FILE$/, '')] ??= content
    }
  }
  return env
}

/** Returns the error if the text has mistakes. The plan checks the certificate, which may not be there yet. */
export function setupOf(
  text: string,
  id: string,
  env: Readonly<Record<string, string | undefined>>,
): NodeSetup | ConfigError {
  try {
    const config = parseConfig(text, { path: paths.config, env, isReadableFile: () => true })
    const own = config.nodes.find((node) => node.id === id)
    return own === undefined ? new ConfigError([`cluster.yml has no node ${id}`]) : { config, own }
  } catch (error) {
    if (error instanceof ConfigError) return error
    throw error
  }
}

function explained(error: ConfigError, { id }: ListedNode): ConfigError {
  if (!error.message.includes('environment variable')) return error
  return new ConfigError([
    ...error.errors,
    `Set such a variable in ${paths.variables} on the machine of ${id}.`,
  ])
}
