// Shows the role of each member over time, one row per member, on the same time axis as the charts.

import type { MemberDescription } from '../../sdk/index.ts'
import { formatClockTime } from '../format.ts'
import type { Sample } from './cluster-poller.ts'
import { isUnreachable } from './events.ts'
import { timeAxisTicks, timeRangeOf } from './time-axis.ts'

type Role = MemberDescription['role'] | 'down'

const roleNames: Readonly<Record<Role, string>> = {
  leader: 'leader',
  follower: 'follower',
  preCandidate: 'pre-candidate',
  candidate: 'candidate',
  learner: 'learner',
  unknown: 'unknown',
  down: 'down',
}

type RolePeriod = {
  readonly role: Role
  readonly term: number | undefined
  readonly from: number
  to: number
}

export function roleOf(member: MemberDescription): Role {
  return isUnreachable(member) ? 'down' : member.role
}

export function roleName(member: MemberDescription): string {
  return member.readOnly && !isUnreachable(member) ? 'read replica' : roleNames[roleOf(member)]
}

function rolePeriodsOf(samples: readonly Sample[], id: string): readonly RolePeriod[] {
  const periods: RolePeriod[] = []
  for (const { time, members } of samples) {
    const member = members.get(id)
    if (member === undefined) continue
    const role = roleOf(member)
    const term = member.term
    const lastPeriod = periods.at(-1)
    // A role lasts until the next sample, unless that sample is five or more seconds later. Then the row
    // shows a gap.
    const isContiguous = lastPeriod !== undefined && time - lastPeriod.to < 5000
    if (isContiguous) lastPeriod.to = time
    if (!isContiguous || lastPeriod.role !== role || (role === 'leader' && lastPeriod.term !== term)) {
      periods.push({ role, term, from: time, to: time })
    }
  }
  return periods
}

export function TimeLine({
  samples,
  members,
}: {
  readonly samples: readonly Sample[]
  readonly members: readonly string[]
}) {
  const [from, to] = timeRangeOf(samples)
  const percentOf = (time: number) => Math.max(0, ((time / 1000 - from) / (to - from)) * 100)
  return (
    <section class="lane roles card" aria-label="Roles">
      <header>
        <h2>Roles</h2>
        <ul class="figures">
          {(['leader', 'follower', 'candidate', 'down'] as const).map((role) => (
            <li key={role}>
              <i class={`strip ${role}`} /> {roleNames[role]}
            </li>
          ))}
        </ul>
      </header>
      {members.map((id) => (
        <div key={id} class="row">
          <span>{id}</span>
          <div>
            {rolePeriodsOf(samples, id).map((period) => (
              <i
                key={period.from}
                class={`strip ${period.role}`}
                style={{
                  left: `${percentOf(period.from)}%`,
                  width: `${Math.max(0.2, percentOf(period.to) - percentOf(period.from))}%`,
                }}
                title={`${id}: ${roleNames[period.role]}, term ${period.term ?? '–'}, ${formatClockTime(period.from)} to ${formatClockTime(period.to)}`}
              />
            ))}
          </div>
        </div>
      ))}
      <div class="row ticks" aria-hidden="true">
        <span />
        <div>
          {timeAxisTicks([from, to]).map((time) => (
            <small key={time} style={{ left: `${percentOf(time * 1000)}%` }}>
              {formatClockTime(time * 1000)}
            </small>
          ))}
        </div>
      </div>
    </section>
  )
}
