// The SDK's reference is generated, and committed so that it can be read in a clone and in the package.

import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { reference, referencePath } from '../../../scripts/reference.ts'

it("the SDK reference in the docs matches the reference generated from the SDK's types", () => {
  expect(readFileSync(referencePath, 'utf8'), 'Run "npm run reference".').toBe(reference())
})
