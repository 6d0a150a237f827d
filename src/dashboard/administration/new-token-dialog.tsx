// The dialog that creates a token with the chosen permissions.

import { useState } from 'preact/hooks'
import type { NewPrincipal } from '../../sdk/index.ts'
import { ChoiceButtons } from '../choice.tsx'
import { Confirmation } from '../confirmation.tsx'
import { Failure } from '../failure.tsx'
import { DurationField, Field } from '../field.tsx'
import { grantLabel } from '../key-label.ts'
import { isSameRoot, type KeyTreeRoot, useRoots } from '../roots.ts'
import { useSession } from '../session.ts'
import { issueSecret } from './new-secrets.tsx'
import { QuotaFields, quotaDraftOf, tokenQuotaOf } from './quota-fields.tsx'

type TokenKind = 'service' | 'monitor' | 'backup' | 'admin'

const kindNames: Readonly<Record<TokenKind, string>> = {
  service: 'A store',
  monitor: 'Cluster status',
  backup: 'Backups',
  admin: 'Everything',
}

export function NewTokenDialog({ close }: { readonly close: () => void }) {
  const session = useSession()
  const { client, me } = session
  const [name, setName] = useState('')
  const [kind, setKind] = useState<TokenKind>('service')
  const { value: roots = [], failure } = useRoots()
  // Keeps the chosen store itself rather than its index, because the list of stores may change while the
  // dialog is open.
  const [chosenRoot, setChosenRoot] = useState<KeyTreeRoot>()
  const [typedPrefix, setTypedPrefix] = useState<string>()
  const [mayWrite, setMayWrite] = useState(true)
  const [ttl, setTtl] = useState('90d')
  const [quotaDraft, setQuotaDraft] = useState(quotaDraftOf())
  const root = chosenRoot ?? roots[0]
  const prefix = typedPrefix ?? root?.prefix ?? ''
  const takesQuota = kind === 'service' && mayWrite && root?.mayWrite !== false
  const buildPrincipal = (): NewPrincipal => {
    if (kind === 'admin') return { admin: true }
    if (kind === 'monitor') return { monitor: true }
    if (kind === 'backup') return { backup: true }
    if (root === undefined) throw new Error('There is no store to grant: create one first.')
    const access = mayWrite && root.mayWrite ? 'read-write' : 'read'
    return { stores: [{ store: root.store, access, ...(prefix !== '' && { prefix }) }] }
  }
  return (
    <Confirmation
      title="New token"
      close={close}
      submitLabel="Create"
      onSubmit={() =>
        issueSecret(session, name, async (secret) => {
          const quota = takesQuota ? tokenQuotaOf(quotaDraft) : undefined
          await client.mintToken({
            name,
            secret,
            quota,
            ttl: ttl === '' ? undefined : ttl,
            ...buildPrincipal(),
          })
          return { secret }
        })
      }
    >
      <Field label="Name" value={name} setValue={setName} required placeholder="checkout" />
      {me.principal.type === 'admin' && (
        <ChoiceButtons label="Access" optionLabels={kindNames} selected={kind} onSelect={setKind} />
      )}
      {kind === 'service' && (
        <>
          <label>
            Store
            <select
              value={roots.findIndex(
                (candidateRoot) => root !== undefined && isSameRoot(candidateRoot, root),
              )}
              onChange={({ currentTarget }) => {
                const newRoot = roots[Number(currentTarget.value)]
                setChosenRoot(newRoot)
                if (!prefix.startsWith(newRoot?.prefix ?? '')) setTypedPrefix(undefined)
              }}
            >
              {roots.map((candidateRoot, index) => (
                <option key={`${candidateRoot.store}/${candidateRoot.prefix}`} value={index}>
                  {grantLabel(candidateRoot)}
                </option>
              ))}
            </select>
          </label>
          <Field label="Key prefix" value={prefix} setValue={setTypedPrefix} placeholder="all keys" />
          <label class="check">
            <input
              type="checkbox"
              checked={mayWrite && root?.mayWrite !== false}
              disabled={root?.mayWrite === false}
              onChange={({ currentTarget }) => setMayWrite(currentTarget.checked)}
            />
            Allow writes
          </label>
        </>
      )}
      {takesQuota && <QuotaFields draft={quotaDraft} setDraft={setQuotaDraft} needsBoth />}
      <DurationField label="Valid for" value={ttl} setValue={setTtl} emptyValueHint="no limit" />
      <Failure reason={failure} />
    </Confirmation>
  )
}
