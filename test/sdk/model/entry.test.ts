// Entries have `text()` and `json()`, and still behave like plain objects.

import { deepStrictEqual } from 'node:assert'
import { inspect } from 'node:util'
import { expect, it } from 'vitest'
import { withValueReaders } from '../../../src/sdk/model/entry.ts'

const plain = (text: string) => ({ key: 'k', value: new TextEncoder().encode(text), revision: 3 })

it('decodes the value as text and as JSON', () => {
  const entry = withValueReaders(plain('{"é":1}'))
  expect(entry.text()).toBe('{"é":1}')
  expect(entry.json()).toEqual({ é: 1 })
})

it('names the key when the value cannot be decoded', () => {
  expect(() => withValueReaders(plain('{')).json()).toThrow(new SyntaxError('The value of "k" is not JSON'))
  expect(() => withValueReaders({ key: 'k', value: Uint8Array.of(255) }).text()).toThrow(/"k" is not UTF-8/)
})

it('an entry compares, spreads, clones, serializes and prints like a plain object', () => {
  const entry = withValueReaders(plain('1'))
  deepStrictEqual(entry, plain('1'))
  expect(entry).toStrictEqual(plain('1'))
  expect(Reflect.ownKeys({ ...entry })).toEqual(['key', 'value', 'revision'])
  expect(Reflect.ownKeys(structuredClone(entry))).toEqual(['key', 'value', 'revision'])
  expect(JSON.stringify(entry)).toBe(JSON.stringify(plain('1')))
  expect(inspect(entry)).toBe(inspect(plain('1')))
})
