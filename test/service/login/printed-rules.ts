// Reads the example login rules for identity providers from the manual.

import { blocksOf } from '../../support/manual-blocks.ts'

/** Returns the YAML of each rule, by the heading that names its provider. */
export function printedRules(): ReadonlyMap<string, string> {
  const rules = [
    ...blocksOf('docs/login.md').filter(({ section }) => section === 'Rules for common providers'),
    ...blocksOf('docs/reference/login.md').filter(({ section }) => section === 'Rules for further providers'),
  ].filter(({ language }) => language === 'yaml')
  return new Map(rules.map(({ heading, text }) => [heading, text]))
}
