// The page about tokens: lists, mints, rotates and revokes them.

import { useEffect, useRef, useState } from 'preact/hooks'
import type { TokenDescription } from '../../sdk/index.ts'
import { Commands, Copied, curl } from '../commands.tsx'
import { Confirmation } from '../confirmation.tsx'
import { Failure } from '../failure.tsx'
import { LifetimeField } from '../field.tsx'
import { counted } from '../format.ts'
import { grantLabel } from '../key-label.ts'
import { Lifetime } from '../keys/lifetime.tsx'
import { PageHeader } from '../page-header.tsx'
import { PagedTable } from '../paged-table.tsx'
import { useQuery } from '../query.ts'
import { useSession } from '../session.ts'
import { NewTokenDialog, type Secret } from './new-token-dialog.tsx'

const maxNamed = 10

function grantsOf({ principal, grants }: TokenDescription): string {
  switch (principal.type) {
    case 'admin':
      return 'everything'
    case 'monitor':
      return 'cluster status'
    case 'app':
      return `the keys of ${principal.holder?.id ?? 'one user'} in the app ${principal.app ?? ''}`
    case 'component': {
      if (principal.backup === true) return 'backups'
      const shares = grants.map((grant) => `${grantLabel(grant)}${grant.access === 'read' ? ' (read)' : ''}`)
      return `${shares.join(', ')}${principal.mint === true ? '; creates tokens' : ''}`
    }
  }
}

export function TokensPage() {
  const { client, me } = useSession()
  const { value: tokens, failure } = useQuery((signal) => client.tokens({ signal }), [client], {
    after: 'pause',
    pauseMs: 5000,
  })
  const [isCreating, setIsCreating] = useState(false)
  const [revoking, setRevoking] = useState<string>()
  const [rotating, setRotating] = useState<string>()
  const [secret, setSecret] = useState<Secret>()
  if (tokens === undefined)
    return failure === undefined ? <p class="quiet">Loading…</p> : <Failure reason={failure} />
  const minted = tokens.filter(({ mintedBy, name }) => mintedBy === revoking && name !== revoking)
  return (
    <>
      <PageHeader
        title="Tokens"
        about="Every request carries a token, which says what it may read and write."
      >
        <button type="button" class="main" onClick={() => setIsCreating(true)}>
          New token
        </button>
      </PageHeader>
      <Failure reason={failure} />
      {secret !== undefined && <Shown secret={secret} close={() => setSecret(undefined)} />}
      <PagedTable
        noun="token"
        textsOf={(token) => [token.name, grantsOf(token), token.mintedBy ?? '']}
        rows={tokens}
        idOf={({ name, replaced, expires }) => `${name} ${replaced === true ? expires : ''}`}
        columns={[
          {
            title: 'Token',
            cell: ({ name }) => (
              <>
                {name} {name === me.principal.name && <small>yours</small>}
              </>
            ),
          },
          {
            title: 'Access',
            isLong: true,
            cell: (token) => (token.replaced === true ? 'the same, with its old secret' : grantsOf(token)),
          },
          {
            title: 'Expires',
            cell: ({ expires }) =>
              expires === undefined ? 'never' : <Lifetime expires={new Date(expires)} />,
          },
          ...(tokens.some(({ mintedBy }) => mintedBy !== undefined)
            ? [{ title: 'Created by', cell: ({ mintedBy }: TokenDescription) => mintedBy }]
            : []),
        ]}
        actions={({ name, replaced }) =>
          replaced !== true && (
            <>
              <button type="button" onClick={() => setRotating(name)}>
                Rotate
              </button>
              <button type="button" onClick={() => setRevoking(name)}>
                Revoke
              </button>
            </>
          )
        }
      />
      {isCreating && <NewTokenDialog created={setSecret} close={() => setIsCreating(false)} />}
      {rotating !== undefined && (
        <RotateDialog name={rotating} rotated={setSecret} close={() => setRotating(undefined)} />
      )}
      <Commands
        lines={[
          'trivet token list',
          'trivet token create cart --store default --prefix cart/ --ttl 90d',
          'trivet token rotate cart --overlap 1h',
          'trivet token revoke cart',
          curl('/v1/tokens'),
        ]}
      />
      {revoking !== undefined && (
        <Confirmation
          title="Revoke a token"
          phrase={revoking}
          verb="Revoke token"
          close={() => setRevoking(undefined)}
          onSubmit={() => client.revokeToken(revoking)}
        >
          <p>
            Every node refuses <b>{revoking}</b> from then on, with any of its secrets. Programs that use it
            stop working, and their watches end.
            {minted.length > 0 &&
              ` The tokens that it created are revoked too: ${minted
                .slice(0, maxNamed)
                .map(({ name }) => name)
                .join(
                  ', ',
                )}${minted.length > maxNamed ? ` and ${counted(minted.length - maxNamed, 'other')}` : ''}.`}
          </p>
          {revoking === me.principal.name && (
            <p class="failure">This page uses the token too, and will be logged out.</p>
          )}
        </Confirmation>
      )}
    </>
  )
}

function Shown({
  secret: { name, secret, note },
  close,
}: {
  readonly secret: Secret
  readonly close: () => void
}) {
  const section = useRef<HTMLElement>(null)
  // The row of a rotated token may be far below.
  useEffect(() => void section.current?.scrollIntoView({ block: 'nearest' }), [secret])
  return (
    <section ref={section} class="secret card" role="alert">
      <h2>The secret of {name}</h2>
      <p>Copy it now: it is shown only once, because the cluster keeps only its hash. {note}</p>
      <Copied text={secret} />
      <button type="button" onClick={close}>
        Done
      </button>
    </section>
  )
}

function RotateDialog({
  name,
  close,
  rotated,
}: {
  readonly name: string
  readonly close: () => void
  readonly rotated: (secret: Secret) => void
}) {
  const { client, me } = useSession()
  const [overlap, setOverlap] = useState('1h')
  return (
    <Confirmation
      title={`Rotate ${name}`}
      verb="Rotate secret"
      close={close}
      onSubmit={async () => {
        const { secret, expires } = await client.rotateToken(name, overlap === '' ? {} : { overlap })
        const note =
          expires === undefined
            ? 'The old secret is no longer valid.'
            : `The old secret is valid until ${expires.toLocaleString()}.`
        rotated({ name, secret, note })
      }}
    >
      <p>
        The token gets a new secret. Its old secret stays valid for a while, so that clients can switch.
        {name === me.principal.name &&
          ' This page uses it too: log in with the new secret before the old one ends.'}
      </p>
      <LifetimeField
        label="The old secret stays valid for"
        value={overlap}
        set={setOverlap}
        empty="no overlap"
      />
    </Confirmation>
  )
}
