// The form fields for a number of keys and a size, which limit a store or a token.

import { formatSize, parseSize } from '../../protocol/size.ts'
import type { TokenQuota } from '../../sdk/index.ts'
import { Field } from '../field.tsx'

/** The text of each field. An empty text means no limit. */
export type QuotaDraft = Readonly<Record<keyof TokenQuota, string>>

export const sizeValidation = {
  pattern: '\\d+ ?([KMGT]iB)?',
  title: 'Bytes, or a whole number with KiB, MiB, GiB or TiB',
}

export function quotaDraftOf({ maxKeys, maxBytes }: Partial<TokenQuota> = {}): QuotaDraft {
  return { maxKeys: String(maxKeys ?? ''), maxBytes: maxBytes === undefined ? '' : formatSize(maxBytes) }
}

export function tokenQuotaOf({ maxKeys, maxBytes }: QuotaDraft): TokenQuota | undefined {
  if (maxKeys === '' && maxBytes === '') return undefined
  return { maxKeys: Number(maxKeys), maxBytes: parseSize(maxBytes) ?? Number.NaN }
}

export function QuotaFields<Draft extends QuotaDraft>({
  draft,
  setDraft,
  needsBoth = false,
}: {
  readonly draft: Draft
  readonly setDraft: (draft: Draft) => void
  /** Whether one limit requires the other, as in the quota of a token. */
  readonly needsBoth?: boolean
}) {
  const fieldPropsOf = (name: keyof QuotaDraft) => ({
    value: draft[name],
    setValue: (text: string) => setDraft({ ...draft, [name]: text }),
    required: needsBoth && draft.maxKeys + draft.maxBytes !== '',
  })
  return (
    <>
      <Field
        label="Max keys"
        {...fieldPropsOf('maxKeys')}
        pattern="\d+"
        title="A whole number"
        placeholder="no limit"
      />
      <Field
        label="Max size"
        {...fieldPropsOf('maxBytes')}
        {...sizeValidation}
        placeholder="no limit; or 500MiB, 10GiB"
      />
    </>
  )
}
