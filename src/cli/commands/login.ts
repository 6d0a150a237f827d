// `trivet login`: exchanges a JWT for a secret, for scripts and Redis clients.

import type { Command } from 'commander'
import { LoggedIn } from '../../protocol/login.ts'
import { loginRequest } from '../../sdk/transport/login.ts'
import { shaped } from '../../sdk/transport/responses.ts'
import { ApiClient } from '../client/api-requests.ts'
import { print, withEndpoints } from '../client/command.ts'
import { type ConnectionOptions, findConnection, readTokenFile } from '../client/connection.ts'
import { example, exitOnClosedPipe } from '../flags.ts'

type LoginOptions = ConnectionOptions & { readonly jwtFile: string; readonly json?: true }

export function addLoginCommand(program: Command): void {
  withEndpoints(program.command('login'))
    .argument('<rule>', 'rule under logins in cluster.yml')
    .requiredOption('--jwt-file <path>', 'file with the JWT, or - for standard input')
    .option('--json', 'print the result as JSON')
    .summary('exchange a JWT for a short-lived secret')
    .description('Logs in with the JWT of an outside issuer, and prints a secret for TRIVET_TOKEN or Redis.')
    .addHelpText('after', example('login deploy --jwt-file ci.jwt'))
    .action(async (rule: string, options: LoginOptions) => {
      exitOnClosedPipe()
      const request = loginRequest(rule)
      using api = new ApiClient(
        await findConnection(options, process.env, () => readTokenFile(options.jwtFile)),
      )
      const body = await api.request(request)
      print(options, body, shaped(LoggedIn, body).secret)
    })
}
