// Evaluates the scripts of all nodes while this node is the leader. `node/scripts/script-queue.ts` decides
// which scripts run, and when.

import type { Reservation } from '../../budget/reservation.ts'
import type { EvaluationRequest as Assignment } from '../../node/node-api.ts'
import type { ErrorCode } from '../../protocol/errors.ts'
import type { EvaluateCommand, WriteSetCommand } from '../../store/model/scripts.ts'
import type { Permit } from '../permit.ts'
import type { ScriptDependencies } from './dependencies.ts'
import {
  type EvaluatedScript,
  ScriptGroupEvaluator,
  type ScriptTask,
  withEmptyWriteSet,
} from './evaluation.ts'
import { decodeRequest, encodeResponse, errorResponse } from './messages.ts'

const authorizeTimeoutMs = 2000

/**
 * The error codes which mean that the leader cannot evaluate scripts right now. The node that received the
 * script then evaluates it instead.
 */
const unavailableCodes: ReadonlySet<ErrorCode> = new Set(['not-ready', 'shutting-down', 'no-leader'])

/**
 * Evaluates the assigned scripts, and hands their write sets to the node. Never rejects: an error becomes the
 * response of its script.
 */
export async function evaluateAsLeader(
  assignment: Assignment,
  dependencies: ScriptDependencies,
): Promise<void> {
  const { node, budget } = dependencies
  const reservation = budget.scripts.reservation(assignment.commands[0]?.token ?? '')
  try {
    const results = await evaluate(assignment, reservation, dependencies)
    await node.finishEvaluation(assignment.id, results.map(writeSetWithReply))
  } finally {
    reservation.close()
  }
}

async function evaluate(
  { commands, time }: Assignment,
  reservation: Reservation,
  dependencies: ScriptDependencies,
): Promise<readonly (EvaluatedScript | undefined)[]> {
  const permitByTokenHash = new Map<string, Permit>()
  const tasks: ScriptTask[] = []
  /** The results of the commands that are not evaluated, because they failed authorization or decoding. */
  const resultsOfSkippedCommands = new Map<EvaluateCommand, EvaluatedScript | undefined>()
  for (const command of commands) {
    const { token: tokenHash, store, keys } = command
    try {
      const request = decodeRequest(dependencies.interpreter.language, command.request)
      const permit = permitByTokenHash.get(tokenHash) ?? (await authorize(command, dependencies))
      permitByTokenHash.set(tokenHash, permit)
      if (request === undefined) resultsOfSkippedCommands.set(command, undefined)
      else tasks.push({ permit, keys: keys.concat(request.unlockedKeys), request })
    } catch (error) {
      resultsOfSkippedCommands.set(command, withEmptyWriteSet({ tokenHash, store }, errorResponse(error)))
    }
  }
  const [firstTask, ...otherTasks] = tasks
  const options = { ...dependencies, reservation, time, isLogTime: true }
  const evaluatedScripts =
    firstTask === undefined ? [] : await new ScriptGroupEvaluator([firstTask, ...otherTasks], options).run()
  const results: (EvaluatedScript | undefined)[] = []
  let nextIndex = 0
  for (const command of commands) {
    if (!resultsOfSkippedCommands.has(command) && nextIndex === evaluatedScripts.length) break
    results.push(
      resultsOfSkippedCommands.has(command)
        ? resultsOfSkippedCommands.get(command)
        : evaluatedScripts[nextIndex++],
    )
  }
  return results
}

/**
 * Authorizes a script against this node's grants, which may be outdated. Outdated grants cannot leak data.
 * The state machine checks the token again for every key that the script has read, and only then does the
 * client get the reply (safety rule 20).
 */
function authorize({ token, store }: EvaluateCommand, { auth, clock }: ScriptDependencies): Promise<Permit> {
  const deadline = clock.monotonic() + authorizeTimeoutMs
  return auth.authorize({ tokenHash: token, mode: 'write', target: { store, access: 'read' }, deadline })
}

function writeSetWithReply(evaluatedScript: EvaluatedScript | undefined): WriteSetCommand | undefined {
  if (evaluatedScript === undefined) return undefined
  const { writeSet, response } = evaluatedScript
  if (response.type === 'error' && unavailableCodes.has(response.code)) return undefined
  return { ...writeSet, reply: encodeResponse(response) }
}
