// The list of all mutants: copies of Trivet that each have one small planted bug. The simulator must catch
// all of them, because otherwise a passing run would prove nothing.

import { advice } from './mutants/advice.ts'
import { cluster } from './mutants/cluster.ts'
import { commands } from './mutants/commands.ts'
import { consensus } from './mutants/consensus.ts'
import { identity } from './mutants/identity.ts'
import type { Mutant } from './mutants/mutant.ts'
import { storage } from './mutants/storage.ts'
import { time } from './mutants/time.ts'

export const mutants: readonly Mutant[] = [
  ...consensus,
  ...storage,
  ...commands,
  ...cluster,
  ...time,
  ...identity,
  ...advice,
]
