import { expect, it } from 'vitest'
import { decodeCommand, encodeCommand } from '../../../src/store/commands/commands.ts'
import { decodeValidated } from '../../../src/store/commands/validation.ts'

it("refuses an audit entry for a member's promotion if it is encoded in an older release's command version (rule 21)", () => {
  const command = {
    type: 'audit',
    token: 't',
    report: { action: 'member-promote', details: { id: 'r1' } },
  } as const
  const encoded = Buffer.from(encodeCommand(command, 8))
  expect(encoded.toString('hex')).toBe('96081ea174ae6d656d6265722d70726f6d6f7465c09192a26964a27231')
  expect(decodeCommand(encoded)).toEqual(command)
  expect(decodeValidated(encoded.fill(7, 1, 2))).toMatchObject({ code: 'invalid-request' })
})
