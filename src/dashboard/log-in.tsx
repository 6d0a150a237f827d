// The login form, which is shown while the tab has no valid token.

import { useLayoutEffect, useRef, useState } from 'preact/hooks'

export function LogIn({
  logoutReason,
  onLogIn,
}: {
  readonly logoutReason: string | undefined
  readonly onLogIn: (token: string) => void
}) {
  const [token, setToken] = useState('')
  const tokenInput = useRef<HTMLInputElement>(null)
  // Not `autofocus`, which works only once for a page, and so not after a logout or a wrong token.
  useLayoutEffect(() => tokenInput.current?.focus(), [])
  return (
    <main class="entrance card">
      <h1 class="brand">
        <img src="ui/icon.svg" alt="" />
        Trivet
      </h1>
      {logoutReason !== undefined && (
        <p class="failure" role="alert">
          {logoutReason}
        </p>
      )}
      <form
        onSubmit={(event) => {
          event.preventDefault()
          onLogIn(token.trim())
        }}
      >
        <label>
          Token
          <input
            ref={tokenInput}
            type="password"
            autocomplete="off"
            required
            value={token}
            onInput={({ currentTarget }) => setToken(currentTarget.value)}
          />
        </label>
        <button type="submit" class="main">
          Log in
        </button>
      </form>
      <p class="quiet">
        <code>npm start</code> prints a login link. An admin creates tokens with{' '}
        <code>trivet token create</code>. You see only what the token allows. The browser forgets the token
        when you close the last tab.
      </p>
    </main>
  )
}
