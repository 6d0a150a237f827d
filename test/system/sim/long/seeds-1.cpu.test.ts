// Part 1 of the simulator seeds that every commit must pass. The seeds are split into two files, so that two
// workers share them.

import { it } from 'vitest'
import { expectSeedsToPass } from './expect-seeds.ts'

it('the cluster violates no invariant in fifty or more simulated runs with random faults (first set of seeds)', () =>
  expectSeedsToPass(1001))
