// Runs before each test file. Property tests draw the same inputs in every run, unless `TRIVET_SEED` asks for others.

import * as fc from 'fast-check'

fc.configureGlobal({ seed: Number(process.env['TRIVET_SEED'] ?? 1) })
