// The finding for tokens that still work as before, although their lines in `cluster.yml` were edited. A node
// revokes nothing by itself, because the files of the machines may differ.

import { shellWord } from '../../protocol/shell-word.ts'
import type { IgnoredTokenEdit } from '../config/listed-tokens.ts'
import type { HarmlessStep, SafeFinding } from './safe-finding.ts'
import { checkStep } from './steps.ts'

/** The finding names at most this many edits. The next ones appear when those are settled. */
const maxNamedEdits = 10

/** Returns no finding if there are no edits. `id` is the node whose file has the edits. */
export function tokenEditFindings(id: string, edits: readonly IgnoredTokenEdit[]): SafeFinding[] {
  if (edits.length === 0) return []
  const namedEdits = edits.slice(0, maxNamedEdits)
  const unnamedCount = edits.length - namedEdits.length
  const summary = [
    ...namedEdits.map(editText),
    ...(unnamedCount > 0 ? [`The cluster ignores further edits of tokens: ${unnamedCount}.`] : []),
  ].join(' ')
  return [
    { problem: 'tokens-differ', members: [id], summary, steps: namedEdits.map((edit) => stepOf(id, edit)) },
  ]
}

function editText({ type, name }: IgnoredTokenEdit): string {
  switch (type) {
    case 'removed':
      return `The token ${name} still works, although cluster.yml no longer lists it.`
    case 'secret':
      return `The first secret of the token ${name} still works, although cluster.yml has another.`
    case 'rights':
      return `The token ${name} still has earlier rights, although cluster.yml gives it others.`
    default:
      return type satisfies never
  }
}

function stepOf(id: string, { type, name }: IgnoredTokenEdit): HarmlessStep {
  const otherwise = `Otherwise restore its line in the file of ${id}, and reload or restart that node.`
  const argument = `${name.startsWith('-') ? '-- ' : ''}${shellWord(name)}`
  switch (type) {
    case 'removed':
      return checkStep(
        [id],
        `If ${name} should end, revoke it. ${otherwise}`,
        `trivet token revoke ${argument}`,
      )
    case 'secret':
      return checkStep(
        [id],
        `If that secret of ${name} should end, rotate it, and use the secret that the command prints. ${otherwise}`,
        `trivet token rotate ${argument}`,
      )
    case 'rights':
      return checkStep(
        [id],
        `If ${name} should have the rights of the file, set them with trivet token update. ${otherwise}`,
      )
    default:
      return type satisfies never
  }
}
