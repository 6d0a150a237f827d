// The audit log page: who did what, and when. Its filters are in the URL, so that users can share a filtered
// view as a link.

import { useState } from 'preact/hooks'
import { auditActions } from '../../protocol/audit.ts'
import { Commands, curl } from '../commands.tsx'
import { Failure } from '../failure.tsx'
import { Field } from '../field.tsx'
import { keyLabel } from '../key-label.ts'
import { PageHeader } from '../page-header.tsx'
import { useQuery } from '../query.ts'
import { hrefOf, navigateTo } from '../route.ts'
import { useSession } from '../session.ts'
import { Table } from '../table.tsx'
import { auditSentence } from './audit-sentence.ts'

const pageSize = 50

/**
 * Shows the audit log with the filters in `urlParts`. The caller must remount the component when `urlParts`
 * change.
 */
export function AuditPage({
  urlParts: [action = '', by = '', store = '', before = ''],
}: {
  readonly urlParts: readonly string[]
}) {
  const { client, clusterPoller } = useSession()
  const { value: page, failure } = useQuery(
    async (signal) => {
      const knownAction = auditActions.find((name) => name === action)
      if (action !== '' && knownAction === undefined)
        throw new Error(`There is no action ${action}: choose one from the list.`)
      if (!/^([1-9]\d*)?$/.test(before))
        throw new Error(`There is no entry ${before}: choose Newest entries.`)
      return client.audit({
        action: knownAction,
        by: by || undefined,
        store: store || undefined,
        before: Number(before) || undefined,
        limit: pageSize,
        signal,
      })
    },
    [client],
  )
  const [byText, setByText] = useState(by)
  const [storeText, setStoreText] = useState(store)
  const show = (newAction: string) => navigateTo('audit', newAction, byText.trim(), storeText.trim())
  return (
    <>
      <PageHeader
        title="Audit log"
        description="Who changed stores, tokens and members, and who deleted in bulk."
      />
      <section class="card">
        <form
          class="bar"
          onSubmit={(event) => {
            event.preventDefault()
            if (byText.trim() === by && storeText.trim() === store && before === '') clusterPoller.refresh()
            else show(action)
          }}
        >
          <label>
            Action
            <select value={action} onChange={({ currentTarget }) => show(currentTarget.value)}>
              <option value="">all</option>
              {auditActions.map((knownAction) => (
                <option key={knownAction}>{knownAction}</option>
              ))}
            </select>
          </label>
          <Field label="Token name" value={byText} setValue={setByText} placeholder="all" />
          <Field label="Store" value={storeText} setValue={setStoreText} placeholder="all" />
          <button type="submit">Show</button>
        </form>
        <Failure reason={failure} />
        {page === undefined && failure === undefined && <p class="quiet">Loading…</p>}
        {page?.recording === false && (
          <p>
            Recording begins when every member is upgraded. Until then, actions are only in the log files of
            the upgraded nodes.
          </p>
        )}
        {page?.entries.length === 0 && <p class="empty">No entries match.</p>}
        {page !== undefined && page.entries.length > 0 && (
          <Table
            rows={page.entries}
            idOf={({ id }) => String(id)}
            columns={[
              {
                title: 'Local time',
                renderCell: ({ time }) => (
                  <time title={time.toISOString()}>{time.toLocaleString('sv-SE')}</time>
                ),
              },
              { title: 'Revision', isNumber: true, renderCell: ({ revision }) => revision },
              {
                title: 'Token',
                renderCell: ({ token }) => (
                  <a href={hrefOf('audit', action, token, store)}>{keyLabel(token)}</a>
                ),
              },
              { title: 'What it did', isLong: true, renderCell: auditSentence },
              { title: 'Action', renderCell: (entry) => entry.action },
            ]}
          />
        )}
        <p class="buttons">
          {before !== '' && (
            <a class="button" href={hrefOf('audit', action, by, store)}>
              Newest entries
            </a>
          )}
          {page?.next !== undefined && (
            <a class="button" href={hrefOf('audit', action, by, store, String(page.next))}>
              Older entries
            </a>
          )}
        </p>
      </section>
      <Commands
        lines={['trivet audit', 'trivet audit --action range-delete --since 1h', curl('/v1/audit')]}
      />
    </>
  )
}
