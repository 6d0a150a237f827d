// The exhaustive search, bounded by a number of states. `npm run search` goes further.

import { expect, it } from 'vitest'
import { loadCore } from './core.ts'
import { scenes } from './scenes.ts'
import { search } from './search.ts'

const core = loadCore()

it.each(Object.entries(scenes).slice(0, 2))(
  'keeps all promises in every short schedule of the scene %s',
  (_, scene) => {
    expect(search(core, scene, { states: 50_000 }).steps).toBeGreaterThanOrEqual(2)
  },
)
