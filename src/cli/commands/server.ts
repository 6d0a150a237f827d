// The commands that run nodes. Each loads its code only when it runs, so that the other commands start fast.

import { dirname } from 'node:path'
import { Argument, type Command, InvalidArgumentError, Option } from 'commander'
import type { LogLevel } from '../../node/config/config.ts'
import type { HostAndPort } from '../../node/model/addresses.ts'
import { requireSupportedPlatform } from '../../runtime/platform.ts'
import { faultActions, faultHelp, faultUsage, parseFaultRequest } from '../dev/fault-request.ts'
import {
  booleanVariable,
  collectRepeatedFlag,
  defaultDataDirectory,
  environmentVariable,
  helpExample,
  wholeNumberParser,
} from '../flags.ts'
import { warnOfIgnoredFlags } from '../ignored-flags.ts'
import type { InitOptions } from '../server/init.ts'
import type { LogOutput } from '../server/log.ts'
import type { RecoverOptions } from '../server/recover.ts'

/**
 * The log levels of the configuration file. They are repeated in this file, because the configuration module
 * is loaded only when a node starts.
 */
const logLevels = ['debug', 'info', 'warn', 'error'] as const satisfies readonly LogLevel[]

const logOutputs = ['file', 'stdout'] as const satisfies readonly LogOutput[]

const threadsHelp = 'number of threads for clients; 0 uses the main thread (default: depends on the cores)'

function logOutputOf(text: string): LogOutput {
  const output = logOutputs.find((name) => name === text)
  if (output !== undefined) return output
  throw new Error(`TRIVET_LOG_OUTPUT must be ${logOutputs.join(' or ')}, and not ${JSON.stringify(text)}.`)
}

type DevFlags = {
  readonly nodes: number
  readonly data?: string
  readonly httpPort: number
  readonly p2pPort: number
  readonly host: string
  readonly keyValue: readonly KeyValue[]
  readonly threads?: number
  readonly redisPort?: number
  readonly cors?: readonly string[]
}

type KeyValue = readonly [key: string, value: string]

type StartFlags = {
  readonly config?: string
  readonly node?: string
  readonly data?: string
  readonly foundWithout: readonly string[]
  readonly restored?: true | string
  readonly holdUpgrade?: true
  readonly logLevel?: LogLevel
  readonly logOutput?: LogOutput
  readonly threads?: number
  readonly redis?: HostAndPort
}

type InitFlags = Omit<InitOptions, 'nodes'> & { readonly join?: true; readonly readOnly?: true }

/**
 * Adds the commands `dev`, `fault`, `init`, `start`, `keygen` and `recover`. Calls `setExitStatus` with the exit
 * status when a server has stopped.
 */
export function addServerCommands(program: Command, setExitStatus: (status: number) => void): void {
  addNodeCommand(program, 'dev')
    .summary('run a cluster on this machine')
    .description(
      'Runs a cluster of real node processes on this machine until Ctrl-C. Data is kept between runs.',
    )
    .option('--nodes <count>', 'number of nodes', wholeNumberParser(1, 9), 3)
    .option('--data <directory>', 'data directory (default: TRIVET_DATA, else ./data)')
    .option('--http-port <port>', 'HTTP port of the first node', wholeNumberParser(1, 65_535), 7001)
    .option('--p2p-port <port>', 'libp2p port of the first node', wholeNumberParser(1, 65_535), 7101)
    .option(
      '--host <address>',
      'address for HTTP to listen on, without TLS; use 0.0.0.0 in a container',
      '127.0.0.1',
    )
    .option(
      '--key-value <key=value>',
      'set this key in the default store at startup; may be repeated',
      collectKeyValue,
      [],
    )
    .option(
      '--redis-port <port>',
      'also serve the Redis protocol, starting at this port',
      wholeNumberParser(1, 65_535),
    )
    .option(
      '--cors <origin>',
      'let pages of this origin call the API, also in later runs; may be repeated',
      collectOrigin,
    )
    .option('--threads <count>', threadsHelp, wholeNumberParser(0, 64))
    .addHelpText('after', helpExample('dev --nodes 1 --key-value greeting=hello'))
    .action(async (flags: DevFlags, command: Command) => {
      const { dev } = await import('../dev/dev.ts')
      const givenFlags = new Set(
        Object.keys(flags).filter((name) => command.getOptionValueSource(name) === 'cli'),
      )
      setExitStatus(
        await dev({
          ...flags,
          data: flags.data ?? environmentVariable('TRIVET_DATA') ?? defaultDataDirectory,
          typedFlags: givenFlags,
        }),
      )
    })

  addFaultCommand(program)
  addInitCommand(program)

  addNodeCommand(program, 'start')
    .summary('run one node')
    .description(
      'Runs one node of the cluster that the configuration file describes, until SIGTERM or SIGINT.',
    )
    .option('--config <path>', 'the configuration file, the same for every node (default: TRIVET_CONFIG)')
    .option('--node <id>', 'id of this node in the file (default: TRIVET_NODE)')
    .option('--data <directory>', 'data directory (default: TRIVET_DATA, else from the file)')
    .option(
      '--found-without <id>',
      'bootstrap the cluster without this node; may be repeated',
      collectRepeatedFlag,
      [],
    )
    .option(
      '--restored [label]',
      'the data directory was put back from a copy: do not vote before catching up; a label counts only once (default: TRIVET_RESTORED)',
    )
    .option(
      '--hold-upgrade',
      'write nothing that the release before the upgrade cannot read, so that you can go back (default: TRIVET_HOLD_UPGRADE)',
    )
    .addOption(
      new Option(
        '--log-level <level>',
        'log level; debug logs every request (default: TRIVET_LOG_LEVEL, else from the file)',
      ).choices([...logLevels]),
    )
    .addOption(
      new Option(
        '--log-output <output>',
        'stdout logs JSON on standard output and writes no node.log (default: TRIVET_LOG_OUTPUT, else file)',
      ).choices([...logOutputs]),
    )
    .option(
      '--redis <host:port>',
      'serve the Redis protocol at this address (default: from the file)',
      parseHostAndPort,
    )
    .option('--threads <count>', threadsHelp, wholeNumberParser(0, 64))
    .addHelpText('after', helpExample('start --config cluster.yml --node n1'))
    .action(async (flags: StartFlags, command: Command) => {
      const config = flags.config ?? environmentVariable('TRIVET_CONFIG')
      if (config === undefined)
        command.error('error: the configuration file must be given with --config or TRIVET_CONFIG', {
          exitCode: 2,
        })
      const node = flags.node ?? environmentVariable('TRIVET_NODE')
      if (node === undefined)
        command.error('error: the node id must be given with --node or TRIVET_NODE', { exitCode: 2 })
      const data = flags.data ?? environmentVariable('TRIVET_DATA')
      const logOutput = flags.logOutput ?? logOutputOf(environmentVariable('TRIVET_LOG_OUTPUT') ?? 'file')
      // Stop the growth of V8's young generation before importing the node's modules. Loading them would
      // already enlarge it, and V8 hardly ever shrinks it again.
      const { stopYoungGenerationGrowth } = await import('../server/heap.ts')
      stopYoungGenerationGrowth()
      const { start } = await import('../server/start.ts')
      const statefulSet = environmentVariable('TRIVET_STATEFUL_SET')
      setExitStatus(
        await start({
          ...flags,
          config,
          node,
          statefulSet,
          restored: flags.restored ?? environmentVariable('TRIVET_RESTORED'),
          holdUpgrade: flags.holdUpgrade ?? booleanVariable('TRIVET_HOLD_UPGRADE') ?? false,
          logOutput,
          ...(data === undefined ? {} : { data, isDataFromVariable: flags.data === undefined }),
        }),
      )
    })

  addNodeCommand(program, 'keygen')
    .summary("create a node's key, and print its peer id")
    .description(
      "Prints the peer id of the key in a data directory, for the configuration file's nodes. Creates the key if there is none.",
    )
    .option('--data <directory>', "the node's data directory (default: TRIVET_DATA, else ./data)")
    .addHelpText('after', helpExample('keygen --data /var/lib/trivet'))
    .action(async (flags: { readonly data?: string }) => {
      const { becomeUserOfData } = await import('../server/data-owner.ts')
      const { blameFileSystem } = await import('../../node/storage/file-system.ts')
      const { loadPeerKey, peerKeyPath } = await import('../../node/libp2p/peer-key.ts')
      const data = flags.data ?? environmentVariable('TRIVET_DATA') ?? defaultDataDirectory
      becomeUserOfData(data, [peerKeyPath(data), data, dirname(data)])
      const { peer } = await loadPeerKey(data).catch(blameFileSystem(data, '--data'))
      process.stdout.write(`${peer}\n`)
    })

  addRecoverCommand(program, setExitStatus)
}

function addNodeCommand(program: Command, name: string): Command {
  return program.command(name).hook('preAction', requireSupportedPlatform)
}

function addFaultCommand(program: Command): void {
  addNodeCommand(program, 'fault')
    .summary('break or heal the cluster of trivet dev')
    .description(
      'Gives a fault to a node of the running "trivet dev", waits until the cluster has reacted, and prints who leads. It reaches no other cluster.',
    )
    .addArgument(new Argument('<action>', 'what to do').choices(faultActions))
    .argument('[node]', 'id of the node, or "leader"; heal takes none')
    .option('--data <directory>', 'data directory of trivet dev (default: TRIVET_DATA, else ./data)')
    .addHelpText('after', `\nActions:\n${faultHelp}${helpExample('fault isolate leader')}`)
    .action(
      async (
        action: string,
        node: string | undefined,
        flags: { readonly data?: string },
        command: Command,
      ) => {
        const line = `${action} ${node ?? ''}`
        if (parseFaultRequest(line) === undefined) command.error(faultUsage)
        const { sendFault } = await import('../dev/fault-channel.ts')
        const data = flags.data ?? environmentVariable('TRIVET_DATA') ?? defaultDataDirectory
        process.stdout.write(`${await sendFault(data, line)}\n`)
      },
    )
}

function addInitCommand(program: Command): void {
  addNodeCommand(program, 'init')
    .summary('create the files for a cluster on several machines')
    .description(
      'Creates a directory with the configuration file, a key for each node and the admin token, for trivet deploy or for ' +
        'copying by hand. Never overwrites files. With --join it adds nodes to the files of a running cluster.',
    )
    .argument(
      '<node=machine...>',
      'each node with the name or IP address of its machine, and USER@ before it for ssh',
    )
    .option('--directory <path>', 'output directory', './cluster')
    .option('--cluster <name>', 'the name of the cluster', 'trivet')
    .option('--http-port <port>', 'HTTP port of every node', wholeNumberParser(1, 65_535), 7001)
    .option('--p2p-port <port>', 'libp2p port of every node', wholeNumberParser(1, 65_535), 7101)
    .option('--tls', 'HTTPS, with tls.crt and tls.key beside the configuration file on each machine', false)
    .addOption(
      new Option('--insecure-beyond-loopback', 'HTTP without TLS, if a proxy or mesh adds it')
        .default(false)
        .conflicts('tls'),
    )
    .option(
      '--join',
      'add a node to the files in --directory, or give an existing node a new key; uses the same ports and TLS',
    )
    .option('--read-only', 'with --join: the nodes are to be read replicas')
    .addHelpText('after', helpExample('init n1=host1 n2=host2 n3=host3 --tls'))
    .action(async (nodes: readonly string[], flags: InitFlags, command: Command) => {
      if (flags.join !== true) {
        if (flags.readOnly)
          command.error(
            '--read-only must be used with --join, because all nodes vote when a cluster is bootstrapped.',
          )
        const { init } = await import('../server/init.ts')
        process.stdout.write(`${await init({ nodes, ...flags })}\n`)
        return
      }
      warnOfIgnoredFlags(
        command,
        ['cluster', 'tls', 'insecureBeyondLoopback'],
        '--join keeps what the configuration file says',
      )
      const portIfGiven = (name: 'httpPort' | 'p2pPort') =>
        command.getOptionValueSource(name) === 'cli' ? flags[name] : undefined
      const { joinNodes } = await import('../server/init-join.ts')
      const ports = { httpPort: portIfGiven('httpPort'), p2pPort: portIfGiven('p2pPort') }
      process.stdout.write(
        `${await joinNodes({ nodes, directory: flags.directory, readOnly: flags.readOnly, ...ports })}\n`,
      )
    })
}

function addRecoverCommand(program: Command, setExitStatus: (status: number) => void): void {
  addNodeCommand(program, 'recover')
    .summary('recover from one node after losing the quorum')
    .description(
      'Starts a new cluster from the data of a stopped node. Use it only when a majority of the members is ' +
        'permanently lost. Without --force it changes nothing, reports what the node has and what may be lost, ' +
        'and exits with status 1.',
    )
    .option('--data <directory>', "the node's data directory (default: TRIVET_DATA)")
    .option('--force', 'perform the recovery, and lose writes that only the lost nodes had', false)
    .option(
      '--salvage',
      'if the state is corrupt, keep every key that can be read, and list the others',
      false,
    )
    .option('--settle-dispute', "keep this node's state, although the members' states differ", false)
    .addHelpText('after', helpExample('recover --data /var/lib/trivet --force'))
    .action(async (flags: Omit<RecoverOptions, 'data'> & { readonly data?: string }, command: Command) => {
      const data = flags.data ?? environmentVariable('TRIVET_DATA')
      if (data === undefined)
        command.error('error: the data directory must be given with --data or TRIVET_DATA', { exitCode: 2 })
      const { recoverNode } = await import('../server/recover.ts')
      setExitStatus(await recoverNode({ ...flags, data }))
    })
}

/** Validates a `--cors` origin, and adds it to the list of the earlier `--cors` flags. */
function collectOrigin(text: string, earlierValues: readonly string[] | undefined): readonly string[] {
  const url = /^https?:\/\/[^*]+$/.test(text) ? URL.parse(text) : null
  if (url === null || url.href !== `${url.origin}/`)
    throw new InvalidArgumentError('It must be an origin without a path, such as http://localhost:5173.')
  return collectRepeatedFlag(url.origin, earlierValues)
}

/**
 * Parses `KEY=VALUE` at the first `=`, so the value may contain further `=` characters, but the key cannot.
 */
function collectKeyValue(text: string, earlierValues: readonly KeyValue[]): readonly KeyValue[] {
  const equalsIndex = text.indexOf('=')
  if (equalsIndex < 1) throw new InvalidArgumentError('Expected KEY=VALUE.')
  return [...earlierValues, [text.slice(0, equalsIndex), text.slice(equalsIndex + 1)]]
}

function parseHostAndPort(text: string): HostAndPort {
  const [, host, port] = /^\[?([^@/?#]+?)\]?:(\d{1,5})$/.exec(text) ?? []
  if (host === undefined || Number(port) > 65_535) {
    throw new InvalidArgumentError('Expected HOST:PORT, such as 127.0.0.1:7201.')
  }
  return { host, port: Number(port) }
}
