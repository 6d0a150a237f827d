// Shows the cluster's health, with what is wrong and what to do. Each health level has its own icon and text,
// so that it can be recognized without its colour.

import { applicationFindings, type LastMinute } from '../../protocol/application-findings.ts'
import type { ClusterDescription } from '../../sdk/index.ts'
import { formatNumber } from '../format.ts'
import { disagreements } from './disagreements.ts'
import { FindingItem } from './finding-item.tsx'
import type { Health } from './health.ts'

const circlePath = 'M12 1a11 11 0 1 0 0 22 11 11 0 0 0 0-22Z'

const icons: Readonly<
  Record<Health['level'], { readonly outlinePath: string; readonly symbolPath: string }>
> = {
  healthy: { outlinePath: circlePath, symbolPath: 'm7.5 12.5 3 3 6-7' },
  degraded: {
    outlinePath: 'M10.3 2.5a2 2 0 0 1 3.4 0l9.5 16.5a2 2 0 0 1-1.7 3h-19a2 2 0 0 1-1.7-3Z',
    symbolPath: 'M12 8.5v5m0 4v.1',
  },
  down: { outlinePath: 'M7.5 1h9L23 7.5v9L16.5 23h-9L1 16.5v-9Z', symbolPath: 'm8.5 8.5 7 7m0-7-7 7' },
  unknown: { outlinePath: circlePath, symbolPath: 'M7.5 12h9' },
}

export function HealthIcon({ level }: Pick<Health, 'level'>) {
  return (
    <svg class="health-icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={icons[level].outlinePath} />
      <path class="mark" d={icons[level].symbolPath} />
    </svg>
  )
}

export function HealthSummary({
  cluster,
  lastMinute,
  health: { level, title, detail },
}: {
  readonly cluster: ClusterDescription
  readonly health: Health
  readonly lastMinute: LastMinute
}) {
  const { leader, term, revision } = cluster
  // An outage explains why requests fail or are slow, so advice about the load would mislead.
  const requestCounts = level === 'down' ? undefined : lastMinute
  const problems =
    level === 'unknown' ? [] : [...(cluster.findings ?? []), ...applicationFindings(cluster, requestCounts)]
  const disagreementTexts = level === 'unknown' ? [] : disagreements(cluster)
  return (
    <section class={`card health ${level}`}>
      <HealthIcon level={level} />
      <div>
        <h1>{title}</h1>
        <p>{detail}</p>
      </div>
      <dl class="facts">
        <div>
          <dt>Leader</dt>
          <dd>{leader ?? 'none'}</dd>
        </div>
        <div>
          <dt>Term</dt>
          <dd>{formatNumber(term)}</dd>
        </div>
        <div>
          <dt>Revision</dt>
          <dd>{formatNumber(revision)}</dd>
        </div>
      </dl>
      {problems.length + disagreementTexts.length > 0 && (
        <ul class="alarms">
          {problems.map((finding, index) => (
            <FindingItem key={`${finding.problem} ${finding.members.join() || index}`} finding={finding} />
          ))}
          {disagreementTexts.map((sentence) => (
            <li key={sentence}>{sentence}</li>
          ))}
        </ul>
      )}
    </section>
  )
}
