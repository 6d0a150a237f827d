// Reads the example login rules for identity providers from the manual.

import { blocksOf } from '../../support/manual-blocks.ts'

/** Returns the YAML of each rule, by the heading that names its provider. */
export function printedRules(): ReadonlyMap<string, string> {
  const rules = blocksOf('docs/security.md').filter(
    ({ section, language }) => section === 'Login rules for providers' && language === 'yaml',
  )
  return new Map(rules.map(({ heading, text }) => [heading, text]))
}
