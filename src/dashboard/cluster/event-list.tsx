// Lists the elections, faults and changes of members since the page was opened, also for screen readers.

import { clockTime } from '../format.ts'
import type { ClusterEvent } from './events.ts'

export function EventList({ events }: { readonly events: readonly ClusterEvent[] }) {
  return (
    <section class="card" aria-label="Events" aria-live="polite">
      <h2>Since this page was opened</h2>
      {events.length === 0 ? (
        <p class="quiet">No elections or faults.</p>
      ) : (
        // biome-ignore lint/a11y/noNoninteractiveTabindex: what scrolls must be reached by the keyboard
        <ol class="happenings" tabIndex={0}>
          {events.toReversed().map(({ time, kind, text }) => (
            <li key={`${time} ${text}`} class={kind}>
              <time>{clockTime(time)}</time> {text}
            </li>
          ))}
        </ol>
      )}
    </section>
  )
}
