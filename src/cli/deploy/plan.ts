// Computes the steps that make the machines match the operator's directory. The plan depends only on what the
// machines have now, so after any interruption the next run plans exactly the rest.

import { type Changes, changesOf, expiresSoon, isBootstrapSetting, shouldHold } from './changes.ts'
import type { Machine } from './facts.ts'
import { needsEveryVoter, servingCluster } from './health.ts'
import { refusalsOf } from './refusals.ts'
import { originOf } from './sent-files.ts'
import { hasAllNodes, isBootstrap, isOutsider, memberOf, type Situation } from './situation.ts'

export type Step =
  | { readonly type: 'makeCertificates'; readonly machines: readonly Machine[] }
  /** Unpacks the release beside the running one. */
  | { readonly type: 'upload'; readonly machines: readonly Machine[] }
  /** Changes the files, and restarts or reloads the node. */
  | { readonly type: 'update'; readonly machine: Machine; readonly changes: Changes }
  | { readonly type: 'wait'; readonly machines: readonly Machine[]; readonly until: 'listening' | 'ready' }
  | { readonly type: 'addMember'; readonly machine: Machine; readonly replaces: boolean }
  | { readonly type: 'endBootstrap' }
  | { readonly type: 'removeSecret'; readonly machines: readonly Machine[] }
  /** Removes the operator's copies of the peer keys. */
  | { readonly type: 'removeKeys'; readonly machines: readonly Machine[] }
  | { readonly type: 'setUpBackup'; readonly machine: Machine }

export type Plan = {
  /** If there are any, the plan has no steps. */
  readonly refusals: readonly string[]
  readonly steps: readonly Step[]
  /** What the operator should know, in sentences. */
  readonly notes: readonly string[]
}

export function plan(situation: Situation): Plan {
  const refusals = refusalsOf(situation)
  if (refusals.length > 0) return { refusals, steps: [], notes: [] }
  const steps = [...preparations(situation), ...updates(situation), ...finishingSteps(situation)]
  return {
    refusals,
    steps: steps.filter((step) => !('machines' in step) || step.machines.length > 0),
    notes: [...new Set(notesOf(situation))],
  }
}

/** These are the steps that most likely fail, and they disturb no node. */
function* preparations(situation: Situation): Iterable<Step> {
  const { machines } = situation
  const lacksRelease = (machine: Machine) => {
    const { release } = changesOf(machine, situation)
    return release !== undefined && release !== 'npm' && !machine.releases.includes(release)
  }
  yield {
    type: 'makeCertificates',
    machines: machines.filter((one) => changesOf(one, situation).certificate === 'make'),
  }
  yield { type: 'upload', machines: machines.filter(lacksRelease) }
}

/** Mends the cluster before it restarts any node that serves. */
function* updates(situation: Situation): Iterable<Step> {
  const { machines, survey, wishes } = situation
  const leader = servingCluster(survey)?.leader
  const outsiders = machines.filter((machine) => isOutsider(machine, situation))
  const members = machines.filter((machine) => !outsiders.includes(machine))
  const serving = members.filter(({ id }) => survey.get(id)?.state === 'ready')
  const down = members.filter((machine) => !serving.includes(machine))

  // These start together, because none of them may get ready without the others.
  for (const machine of down) {
    yield* update(machine, situation)
    if (survey.get(machine.id)?.invocation && changesOf(machine, situation).effect === 'restart')
      yield { type: 'wait', machines: [machine], until: 'listening' }
  }
  // `install.sh` may be called for one new node, before its peers run or before it is a member.
  const mayLackPeers = wishes.installOnly && leader === undefined && !hasAllNodes(situation)
  yield { type: 'wait', machines: down, until: mayLackPeers ? 'listening' : 'ready' }

  for (const machine of outsiders) {
    yield* update(machine, situation)
    yield { type: 'wait', machines: [machine], until: 'listening' }
    if (wishes.installOnly) continue
    yield { type: 'addMember', machine, replaces: memberOf(machine, situation) !== undefined }
    yield { type: 'wait', machines: [machine], until: 'ready' }
  }

  for (const machine of serving.toSorted((a, b) => Number(a.id === leader) - Number(b.id === leader))) {
    yield* update(machine, situation)
    if (changesOf(machine, situation).effect !== 'none')
      yield { type: 'wait', machines: [machine], until: 'ready' }
  }
}

function* update(machine: Machine, situation: Situation): Iterable<Step> {
  const changes = changesOf(machine, situation)
  if (changes.effect !== 'none' || changes.settings !== undefined) yield { type: 'update', machine, changes }
}

function* finishingSteps(situation: Situation): Iterable<Step> {
  const { machines, directory, wishes } = situation
  if (directory.bootstrap) yield { type: 'endBootstrap' }
  if (wishes.installOnly) return
  const hasSecret = (one: Machine) =>
    'TRIVET_ADMIN_TOKEN' in one.variables || changesOf(one, situation).secret
  yield { type: 'removeSecret', machines: machines.filter(hasSecret) }
  yield { type: 'removeKeys', machines: machines.filter(({ key }) => key !== undefined) }
  for (const machine of machines) {
    const isWanted = machine.id === wishes.backup && machine.backup !== 'on'
    const isOurs = originOf(machine.backupVariables ?? '') === 'sent'
    if (isWanted || (isOurs && hasStaleBackup(machine))) yield { type: 'setUpBackup', machine }
  }
}

function hasStaleBackup({ backup, backupVariables, wanted }: Machine): boolean {
  return backup !== 'off' && !backupVariables?.includes(wanted.own.http)
}

function* notesOf(situation: Situation): Iterable<string> {
  const cluster = servingCluster(situation.survey)
  if (isBootstrap(situation) && hasAllNodes(situation) && !situation.machines.some(({ hasData }) => hasData))
    yield 'This creates a new, empty cluster.'
  for (const machine of situation.machines) {
    const { id, presentCertificate: present, suppliedCertificate: supplied } = machine
    const { effect, edited, settings, certificate } = changesOf(machine, situation)
    if (effect === 'restart' && cluster && needsEveryVoter(cluster) && memberOf(machine, situation)?.voter)
      yield `Outage: the cluster serves nothing while ${id} restarts, because it has fewer than three voters.`
    for (const path of edited) yield `${path} on ${machine.ssh} is overwritten, and kept as ${path}.edited.`
    if (machine.hasData && settings?.some(isBootstrapSetting))
      yield 'Only a bootstrap reads cluster, stores and tokens from cluster.yml: use trivet store and trivet token.'
    if (machine.backup === 'failed' && situation.wishes.backup !== id)
      yield `The last backup on ${id} has failed: trivet deploy --backup ${id} sets it up again.`
    if (certificate !== undefined || present === undefined) continue
    if (supplied !== undefined && supplied.text !== present.text)
      yield `tls/${id} is not sent, because the machine has a later certificate, or gets it from elsewhere.`
    if (expiresSoon(machine, situation))
      yield `The certificate of ${id} expires on ${new Date(present.validTo).toISOString().slice(0, 10)}, and the key of its CA is not here: supply a new certificate.`
  }
  if (shouldHold(situation))
    yield 'Upgrades are held, so that you can go back. trivet deploy --finish ends the hold.'
}
