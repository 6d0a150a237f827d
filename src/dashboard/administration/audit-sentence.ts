// Describes an audit log entry in one sentence. The sentence includes every detail, even details that a later
// version adds.

import { type AuditDetails, type AuditEntry, withReadableTokenType } from '../../protocol/audit.ts'
import { keyLabel } from '../key-label.ts'

/**
 * The sentence for each action. `{name}` is replaced by a detail or the store. A part in brackets is omitted
 * if the entry lacks its detail.
 */
const sentenceTemplates: Readonly<Record<string, string>> = {
  'token-create': 'Created the [{type} ]token {name}[ with the grants {grants}][, valid for {ttl}]',
  'token-update':
    'Changed the token {name}[ to the grants {grants}][, removing the grants {removed}][, adding the grants {added}][, valid for {ttl}]',
  'token-revoke': 'Revoked the token {name}',
  'token-rotate': 'Rotated the token {name}[ with an overlap of {overlap}][, valid for {ttl}]',
  'store-create': 'Created the store {store}',
  'store-update': 'Changed the store {store}',
  'store-drop': 'Dropped the store {store}',
  'app-update': 'Changed the app {app}',
  'app-remove': 'Removed the app {app}',
  'member-add': 'Added the member {id}[ in the place of {replaces}]',
  'member-promote': 'Promoted the member {id}',
  'member-remove': 'Removed the member {id}',
  'leader-transfer': 'Moved the leadership[ from {from}][ to {to}]',
  backup: 'Downloaded a backup[ from {node}]',
  restore: 'Restored a backup',
  'partial-restore': 'Restored keys[ under {prefix}] in {store} from a backup',
  'range-delete': 'Deleted {deleted} keys[ under {prefix}][ from {start}][ before {end}] in {store}',
  'bulk-delete': 'Deleted {deleted} keys in {store} after a listing',
  'lease-revoke': 'Revoked the lease {lease}[ of {owner}], which deleted {deleted} keys',
  revert: 'Reverted keys[ under {prefix}][ written by {by}] in {store}[ to {to}]',
  purge: 'Purged {purged} changes[ of {key}] from the history of {store}',
}

const verbsForAttempts: Readonly<Record<string, string>> = {
  Added: 'Asked to add',
  Promoted: 'Asked to promote',
  Removed: 'Asked to remove',
  Moved: 'Asked to move',
}

const placeholderPattern = /\{(\w+)\}/g

export function auditSentence({
  action,
  store,
  details,
}: Pick<AuditEntry, 'action' | 'store' | 'details'>): string {
  const unusedDetails = new Map(
    Object.entries<AuditDetails[string]>({
      ...(store !== undefined && { store }),
      ...withReadableTokenType(details),
    }),
  )
  // The empty prefix is the whole store, which the sentence names anyway.
  if (unusedDetails.get('prefix') === '') unusedDetails.delete('prefix')
  const hasAllDetails = (text: string) =>
    [...text.matchAll(placeholderPattern)].every(([, name = '']) => unusedDetails.has(name))
  const template = (Object.hasOwn(sentenceTemplates, action) ? sentenceTemplates[action] : undefined)
    ?.replace(/\[(.*?)\]/g, (_, optionalPart: string) => (hasAllDetails(optionalPart) ? optionalPart : ''))
    .replace(/(\{(\w+)\} (?:key|change))s/, (pluralText, singularText: string, name: string) =>
      unusedDetails.get(name) === 1 ? singularText : pluralText,
    )
  const takeDetail = (name: string) => {
    const label = keyLabel(String(unusedDetails.get(name)))
    unusedDetails.delete(name)
    // A detail with spaces or special characters is quoted, so that text that a user has chosen cannot be
    // mistaken for a part of the sentence.
    return /^[\w./:,@-]+$|^"/.test(label) ? label : JSON.stringify(label)
  }
  const hasUsableTemplate = template !== undefined && hasAllDetails(template)
  const sentence = hasUsableTemplate
    ? template.replace(placeholderPattern, (_, name: string) => takeDetail(name))
    : keyLabel(action)
  // An entry has the detail `outcome` only if the change may have failed. The sentence then says "Asked to
  // add" instead of "Added".
  const mainClause = unusedDetails.has('outcome')
    ? sentence.replace(/^\w+/, (verb) => verbsForAttempts[verb] ?? verb)
    : sentence
  const otherDetailTexts = [...unusedDetails.keys()].map(
    (name) => `${name.replace(/[A-Z]/g, ' $&').toLowerCase()}: ${takeDetail(name)}`,
  )
  return otherDetailTexts.length === 0 ? mainClause : `${mainClause} (${otherDetailTexts.join('; ')})`
}
