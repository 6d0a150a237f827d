// The changes of members that the shell of a leader makes by itself, in an ensemble. Each returns what was done, for a trace.

import { namesLogs } from '../../src/raft/log-identity.ts'
import type { Member, MemberId } from '../../src/raft/types.ts'
import type { Ensemble } from './ensemble.ts'
import { demoted, promoted, type Report, registered, withMember } from './shell.ts'

type Reports = ReadonlyMap<MemberId, Report>

/** One of the changes that the shell of a leader makes by itself. `reports` replace what members report now. */
export function mend(ensemble: Ensemble, leader: MemberId, reports?: Reports): string | undefined {
  return (
    demote(ensemble, leader, reports) ??
    register(ensemble, leader, reports) ??
    promote(ensemble, leader, reports)
  )
}

/** Makes a learner of a member that has a new log. */
export function demote(ensemble: Ensemble, leader: MemberId, reports?: Reports): string | undefined {
  return correct(ensemble, { leader, verb: 'demotes', reports }, demoted)
}

/** Names the latest starts of all logs, in one entry. */
export function register(ensemble: Ensemble, leader: MemberId, reports?: Reports): string | undefined {
  const { members: before } = ensemble.configurationOf(leader)
  const members = before.map((member) => {
    const report = reportOf(ensemble, { leader, reports }, member)
    return (report && registered(member, report)) ?? member
  })
  const started = members.filter((member) => !before.includes(member)).map(({ peer }) => peer)
  if (!isNaming(ensemble, leader) || started.length === 0) return undefined
  return `${leader} registers ${started.join('')}: ${ensemble.change(leader, { members }).type}`
}

/** A learner that is there and has what is committed becomes a voter. */
export function promote(ensemble: Ensemble, leader: MemberId, reports?: Reports): string | undefined {
  const { progress, log } = ensemble.raft(leader)
  return correct(ensemble, { leader, verb: 'promotes', reports }, (member, report, naming) =>
    (progress?.get(member.peer)?.matchIndex ?? -1) >= log.commitIndex
      ? promoted(member, report, naming)
      : undefined,
  )
}

/** Changes the first member for which `decide` has a change. */
function correct(
  ensemble: Ensemble,
  { leader, verb, reports }: { leader: MemberId; verb: string; reports: Reports | undefined },
  decide: (member: Member, report: Report, isNaming: boolean) => Member | undefined,
): string | undefined {
  const configuration = ensemble.configurationOf(leader)
  for (const member of configuration.members) {
    const report = reportOf(ensemble, { leader, reports }, member)
    const next = report && decide(member, report, isNaming(ensemble, leader))
    const changed = next && withMember(configuration, next)
    if (changed !== undefined)
      return `${leader} ${verb} ${member.peer}: ${ensemble.change(leader, changed).type}`
  }
  return undefined
}

function reportOf(
  ensemble: Ensemble,
  { leader, reports }: { leader: MemberId; reports: Reports | undefined },
  { peer }: Member,
): Report | undefined {
  return (peer === leader ? undefined : reports?.get(peer)) ?? ensemble.seat(peer).raft?.status
}

function isNaming(ensemble: Ensemble, leader: MemberId): boolean {
  return namesLogs(ensemble.configurationOf(leader)) || ensemble.seat(leader).isUpgraded
}
