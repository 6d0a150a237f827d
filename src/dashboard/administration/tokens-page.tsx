// The page about tokens: lists, mints, rotates and revokes them.

import { useCallback, useState } from 'preact/hooks'
import type { TokenDescription } from '../../sdk/index.ts'
import { Commands, Copied, curl } from '../commands.tsx'
import { Confirmation } from '../confirmation.tsx'
import { LifetimeField } from '../field.tsx'
import { grantLabel } from '../key-label.ts'
import { Lifetime } from '../keys/lifetime.tsx'
import { useLoaded } from '../loaded.ts'
import { useSession } from '../session.ts'
import { Table } from '../table.tsx'
import { Form } from './form.tsx'
import { MintForm, type Secret } from './mint-form.tsx'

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
  const read = useCallback(() => client.tokens(), [client])
  const { value: tokens, failure, reload } = useLoaded(read)
  const [revoking, setRevoking] = useState<string>()
  const [rotating, setRotating] = useState<string>()
  const [secret, setSecret] = useState<Secret>()
  if (failure !== undefined) return <p class="failure">{failure}</p>
  if (tokens === undefined) return <p class="quiet">Loading…</p>
  const minted = tokens.filter(({ mintedBy, name }) => mintedBy === revoking && name !== revoking)
  return (
    <>
      <h1>Tokens</h1>
      {secret !== undefined && <Shown secret={secret} close={() => setSecret(undefined)} />}
      <Table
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
      <div class="columns">
        {rotating !== undefined && (
          <RotateForm
            key={rotating}
            name={rotating}
            close={() => setRotating(undefined)}
            rotated={async (next) => {
              setRotating(undefined)
              setSecret(next)
              await reload()
            }}
          />
        )}
        <MintForm
          minted={async (next) => {
            setSecret(next)
            await reload()
          }}
        />
      </div>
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
          onSubmit={async () => {
            await client.revokeToken(revoking)
            if (revoking !== me.principal.name) await reload()
          }}
        >
          <p>
            Every node refuses <b>{revoking}</b> from then on, with any of its secrets. Programs that use it
            stop working, and their watches end.
            {minted.length > 0 &&
              ` The tokens that it created are revoked too: ${minted.map(({ name }) => name).join(', ')}.`}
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
  return (
    <section class="secret" role="alert">
      <h2>The secret of {name}</h2>
      <p>Copy it now: it is shown only once, because the cluster keeps only its hash. {note}</p>
      <Copied text={secret} />
      <button type="button" onClick={close}>
        Done
      </button>
    </section>
  )
}

function RotateForm({
  name,
  close,
  rotated,
}: {
  readonly name: string
  readonly close: () => void
  readonly rotated: (secret: Secret) => Promise<void>
}) {
  const { client, me } = useSession()
  const [overlap, setOverlap] = useState('1h')
  return (
    <section>
      <h2>Rotate {name}</h2>
      <p>
        The token gets a new secret. Its old secret stays valid for a while, so that clients can switch.
        {name === me.principal.name &&
          ' This page uses it too: log in with the new secret before the old one ends.'}
      </p>
      <Form
        verb="Rotate secret"
        leave={close}
        onSubmit={async () => {
          const { secret, expires } = await client.rotateToken(name, overlap === '' ? {} : { overlap })
          const note =
            expires === undefined
              ? 'The old secret is no longer valid.'
              : `The old secret is valid until ${expires.toLocaleString()}.`
          await rotated({ name, secret, note })
        }}
      >
        <LifetimeField
          label="The old secret stays valid for"
          value={overlap}
          set={setOverlap}
          empty="no overlap"
        />
      </Form>
    </section>
  )
}
