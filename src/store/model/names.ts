// The rules for the names of stores, tokens, apps and app users. Every member checks these rules when it
// applies a command. So the rules must never change, or members of different versions would diverge.

/** Names of nodes and stores: lower-case words joined by `-` or `_`, such as `cart-items`. */
export const namePattern = '^[a-z][a-z0-9]*([-_][a-z0-9]+)*$'

export const maxNameLength = 63

/**
 * Names of clusters and tokens, which are meant for people: printable ASCII characters, without a leading or
 * trailing space.
 */
export const displayNamePattern = '^[!-~]([ -~]{0,61}[!-~])?$'

/** The ids of Mattermost's apps, users and bots. */
export const holderIdPattern = '^[!-~]{1,128}$'

const nameRegExp = new RegExp(namePattern)
const displayNameRegExp = new RegExp(displayNamePattern)
const holderIdRegExp = new RegExp(holderIdPattern)

export function isName(text: string): boolean {
  return text.length <= maxNameLength && nameRegExp.test(text)
}

export function isDisplayName(text: string): boolean {
  return displayNameRegExp.test(text)
}

export function isHolderId(text: string): boolean {
  return holderIdRegExp.test(text)
}

/**
 * The text by which a key is recognized as part of an SDK lock. Every such key has it after the lock's name
 * (`sdk/locks/queue.ts`).
 */
export const lockKeyMarker = '/.lock/'
