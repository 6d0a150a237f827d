// Tests in which steps of a chaos run the writes must go on.

import { expect, it } from 'vitest'
import { leaveHealthyMajority } from '../../../../src/testing/chaos/faults/faults.ts'

it.each([
  ['trickle n1', 3, true],
  ['trickle n1, transfer n2 n3', 3, true],
  ['trickle n1, kill n1', 3, true],
  ['trickle n1, kill n2', 3, false],
  ['trickle n1, kill n2', 4, false],
  ['trickle n1, kill n2', 5, true],
  ['clock n1, kill-all n1 n2 n3', 3, false],
])('"%s" leaves a healthy majority of %i nodes: %s', (step, nodeCount, expected) => {
  const injections = step.split(', ').map((text) => {
    const [fault = '', ...nodes] = text.split(' ')
    return { fault, nodes }
  })
  expect(leaveHealthyMajority(injections, nodeCount)).toBe(expected)
})
