// The node that receives a command validates its fields, and the leader validates its bytes. These tests
// check that both reach the same decision (rule 21).

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import { decodeValidated, encodeValidated } from '../../../src/store/commands/validation.ts'
import { maxTtlMs } from '../../../src/store/model/bounds.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { set } from '../../support/state-fixtures.ts'
import { logOfVersion5 } from './golden.ts'
import { logOfVersion6, logOfVersion7 } from './golden-7.ts'
import { logOfVersion8 } from './golden-8.ts'
import { logOfPackedWrites } from './golden-packed-writes.ts'

const numbers = [0, -0, -1, 0.5, Number.NaN, 2 ** 32, maxTtlMs + 1, 2 ** 48, 2 ** 53]
const texts = ['', 'é', '\ud800', 'x'.repeat(129)]

/**
 * Returns every copy of a value in which one number, text or byte string is replaced by an edge case of its
 * type.
 */
function variants(part: unknown): readonly unknown[] {
  if (typeof part === 'number') return numbers
  if (typeof part === 'string') return texts
  if (typeof part === 'bigint') return [2n ** 63n, -1n]
  if (part instanceof Uint8Array) return [new Uint8Array(0), new Uint8Array(4097)]
  if (Array.isArray(part)) return part.flatMap((item, at) => variants(item).map((one) => part.with(at, one)))
  return Object.entries(part ?? {})
    .filter(([name]) => name !== 'type')
    .flatMap(([name, field]) => variants(field).map((one) => ({ ...Object(part), [name]: one })))
}

it('validating a command before it is encoded gives the same result or error as validating its encoded bytes', async () => {
  const steps = [...logOfVersion5, ...logOfVersion6, ...logOfVersion7, ...logOfVersion8, ...logOfPackedWrites]
  const refused = new Set<boolean>()
  const property = fc.property(fc.constantFrom(...steps), fc.nat(), ({ command, understood }, pick) => {
    const all = [command, ...variants(command)]
    const changed = all[pick % all.length] as Command
    const fromFields = encodeValidated(changed, understood)
    const bytes = encodeCommand(changed, understood)
    const fromBytes = decodeValidated(bytes)
    refused.add(fromBytes instanceof Error)
    expect(fromFields instanceof Error ? fromFields.message : fromFields).toEqual(
      fromBytes instanceof Error ? fromBytes.message : bytes,
    )
  })
  await fc.assert(property, { numRuns: 2000 })
  expect(refused.size).toBe(2)
})

it.each([{ conditions: new Array(1) }, { ttl: { lease: 5e15 } }])(
  'refuses a command with fields of the wrong type: %o',
  (fields) => {
    const command = { ...set('key', 'value'), ...fields } as Command
    expect(encodeValidated(command, 8)).toMatchObject({ code: 'invalid-request' })
  },
)
