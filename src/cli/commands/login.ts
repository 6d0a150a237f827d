// `trivet login`: exchanges a JWT for a secret, for shell scripts and Redis clients. With `--explain`, it
// only reports whether a login rule accepts the JWT, and why.

import { type Command, Option } from 'commander'
import { LoggedIn, type LoginExplanation } from '../../protocol/login.ts'
import { systemClock } from '../../runtime/clock.ts'
import { readBySchema } from '../../sdk/model/fields.ts'
import { loginRequest } from '../../sdk/transport/login.ts'
import { ApiClient } from '../client/api-requests.ts'
import { print, withEndpointFlags } from '../client/command.ts'
import { type ConnectionOptions, findConnection, readTokenFile } from '../client/connection.ts'
import { exitOnClosedPipe, helpExample } from '../flags.ts'
import { warn, warnOfIgnoredFlags } from '../ignored-flags.ts'
import { oneLine, printable } from '../terminal-text.ts'
import { grantText } from './tokens.ts'

type LoginOptions = ConnectionOptions & {
  readonly jwtFile: string
  readonly explain?: true
  readonly config?: string
  readonly json?: true
}

export function addLoginCommand(program: Command, setExitStatus: (status: number) => void): void {
  const adminTokenOption = new Option('--token-file <path>', "file with an admin's token, for --explain")
  const configOption = new Option('--config <path>', 'explain by the rules in this file, without a cluster')
  withEndpointFlags(program.command('login'), undefined, adminTokenOption)
    .argument('<rule>', 'rule under logins in cluster.yml')
    .requiredOption('--jwt-file <path>', 'file with the JWT, or - for standard input')
    .option('--explain', 'do not log in: say why the JWT is refused, or what it gets; for admins')
    .addOption(configOption.implies({ explain: true }))
    .option('--json', 'print the result as JSON')
    .summary('exchange a JWT for a short-lived secret')
    .description('Logs in with the JWT of an outside issuer, and prints a secret for TRIVET_TOKEN or Redis.')
    .addHelpText('after', helpExample('login deploy --jwt-file ci.jwt'))
    .action(async (rule: string, options: LoginOptions, command: Command) => {
      exitOnClosedPipe()
      if (options.config !== undefined) {
        warnOfIgnoredFlags(command, ['endpoint', 'tokenFile', 'ca', 'timeout'], '--config asks no cluster')
        setExitStatus(printExplanation(await explainByFile(rule, options.config, options), options))
      } else if (options.explain) setExitStatus(printExplanation(await explainByNode(rule, options), options))
      else {
        warnOfIgnoredFlags(command, ['tokenFile'], 'a login needs only its JWT')
        await logIn(rule, options)
      }
    })
}

async function logIn(rule: string, options: LoginOptions): Promise<void> {
  const request = loginRequest(rule)
  using api = new ApiClient(await findConnection(options, process.env, () => readTokenFile(options.jwtFile)))
  const body = await api.request(request)
  const { secret, expires, time } = readBySchema(LoggedIn, body)
  print(options, body, secret)
  if (options.json) return
  // Print the remaining duration instead of the expiry time. The expiry is in the cluster's own time, which
  // can differ from the user's wall clock.
  const remainingSeconds = Math.max(0, Math.floor((Date.parse(expires) - Date.parse(time)) / 1000))
  process.stderr.write(
    `The secret expires in ${Math.floor(remainingSeconds / 60)} min ${remainingSeconds % 60} s.\n`,
  )
}

async function explainByNode(rule: string, options: LoginOptions): Promise<LoginExplanation> {
  const jwt = await readTokenFile(options.jwtFile)
  using api = new ApiClient(await findConnection(options, process.env))
  return (await api.callAdminMethod((admin) => admin.explainLogin(rule, jwt, {}))).result
}

async function explainByFile(name: string, path: string, options: LoginOptions): Promise<LoginExplanation> {
  // Load these modules lazily, because no other client command needs them.
  const { loadLogins } = await import('../../node/config/config.ts')
  const { testRuleAgainstJwt } = await import('../../service/login/explanation.ts')
  const { warningsAboutLoginRules } = await import('../../service/login/warnings.ts')
  const rules = loadLogins(path, process.env)
  const rule = rules.find((one) => one.name === name)
  if (rule === undefined) throw new Error(`${path} has no rule ${printable(name)} under logins.`)
  for (const warning of await warningsAboutLoginRules(rules)) warn(`${warning}.`)
  return testRuleAgainstJwt(rule, await readTokenFile(options.jwtFile), systemClock())
}

/** Prints the explanation, and returns the exit status. */
function printExplanation(explanation: LoginExplanation, options: LoginOptions): number {
  const { verdict, reason, subject = '', token, grants = [] } = explanation
  const lines =
    verdict === 'admitted'
      ? [verdict, `subject  ${printable(subject)}`, `token    ${token}`]
      : [`${verdict}: ${reason}`]
  lines.push(...grants.map((grant) => `grant    ${grantText(grant)}`))
  print(options, explanation, lines.map(oneLine).join('\n'))
  return verdict === 'admitted' ? 0 : 1
}
