// Makes the new secrets of tokens, and shows each until Done or the end of the login. They belong to the tab's
// login and not to a page or a session, because no navigation, reload or rotation may lose the only copy.

import { useEffect, useRef } from 'preact/hooks'
import { TrivetError } from '../../sdk/index.ts'
import { generateSecret } from '../../sdk/rest/administration.ts'
import { CopyableText } from '../commands.tsx'
import { acceptsSecret, type Session } from '../session.ts'
import { type NewSecret, tabLogin, updateTabLogin, useTabLogin } from '../tab-login.ts'

type IssuedSecret = Pick<NewSecret, 'secret' | 'note'>

/**
 * Makes a secret for the token `name`, and lets `send` give it to the cluster. The tab has the secret before
 * the cluster does, so a lost response loses nothing. If the token is the tab's own, the tab goes on with the
 * new secret.
 */
export async function issueSecret(
  session: Session,
  name: string,
  send: (secret: string) => Promise<IssuedSecret>,
): Promise<void> {
  const secret = generateSecret()
  const isOwn = name === session.me.principal.name
  const { token, newSecrets } = tabLogin()
  if (token !== session.token) throw new Error('This login has ended: log in again.')
  updateTabLogin({ newSecrets: [{ name, secret, isOwn, isConfirmed: false }, ...newSecrets] })
  const issued = await send(secret).catch(async (error: unknown): Promise<IssuedSecret> => {
    if (!(error instanceof TrivetError) || error.outcome === 'none')
      forgetNewSecrets((one) => one.secret === secret)
    // A retry cannot settle the rotation of the tab's own token, because the old secret may have ended.
    else if (await acceptsSecret(session, secret)) return { secret }
    throw error
  })
  confirmNewSecret(secret, issued)
  if (isOwn && tabLogin().token === token) updateTabLogin({ token: issued.secret })
}

/** Does nothing if the tab has no such secret, as after the end of its login. */
export function confirmNewSecret(secret: string, issued?: IssuedSecret): void {
  const newSecrets = tabLogin().newSecrets.map((one) =>
    one.secret === secret ? { ...one, ...issued, isConfirmed: true } : one,
  )
  updateTabLogin({ newSecrets })
}

export function forgetNewSecrets(isUnwanted: (newSecret: NewSecret) => boolean): void {
  updateTabLogin({ newSecrets: tabLogin().newSecrets.filter((one) => !isUnwanted(one)) })
}

export function NewSecrets() {
  const { newSecrets } = useTabLogin()
  const section = useRef<HTMLElement>(null)
  const [newest] = newSecrets
  // The focus goes to the first button, which copies the newest secret.
  useEffect(() => section.current?.querySelector('button')?.focus(), [newest?.secret, newest?.isConfirmed])
  if (newest === undefined) return null
  return (
    <section ref={section} class="secrets" aria-label="New secrets">
      {newSecrets.map((newSecret, index) => (
        <SecretCard
          key={newSecret.secret}
          newSecret={newSecret}
          isReplaced={newSecrets
            .slice(0, index)
            .some(({ name, isConfirmed }) => isConfirmed && name === newSecret.name)}
        />
      ))}
    </section>
  )
}

function SecretCard({
  newSecret: { name, secret, isConfirmed, note },
  isReplaced,
}: {
  readonly newSecret: NewSecret
  readonly isReplaced: boolean
}) {
  const close = (): void => {
    forgetNewSecrets((one) => one.secret === secret)
    const nextControl = document.getElementById('new-token') ?? document.getElementById('page')
    nextControl?.focus()
  }
  return (
    <div class="secret card" role="alert">
      <h2>
        {isReplaced ? 'An earlier' : isConfirmed ? 'The' : 'The unconfirmed'} secret of {name}
      </h2>
      {isReplaced ? (
        <p class="warning">A newer secret has replaced it.</p>
      ) : isConfirmed ? (
        <p>Copy it now: only this tab has it, until you choose Done or your login ends. {note}</p>
      ) : (
        <p class="warning">
          The cluster has not confirmed the request, which may still take effect. Copy the secret, and try it.
        </p>
      )}
      <CopyableText text={secret} />
      <button type="button" onClick={close}>
        Done
      </button>
    </div>
  )
}
