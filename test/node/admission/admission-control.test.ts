// Tests how a call with several commands passes admission (rules 16 and 22).

import { describe, expect, it } from 'vitest'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { set } from '../../support/state-fixtures.ts'
import { range, setUp } from './admission-fixture.ts'

describe('a call with expensive commands', () => {
  it('is proposed as a whole', async () => {
    const { proposed, execute, apply } = setUp()
    const results = execute([set('a', ''), range('a'), range('b'), set('b', '')])
    await apply()
    expect([proposed, await results]).toEqual([['a a b b'], 'ok ok ok ok'])
  })

  it('is proposed in slices, one after the other, if it exceeds the limit on work', async () => {
    const { proposed, execute, apply } = setUp()
    const results = execute([...'abcde', 'large', 'f'].map(range))
    await apply()
    expect(proposed).toEqual(['a b c d', 'e'])
    for (let slice = 0; slice < 3; slice++) await apply()
    expect([proposed.slice(2), await results]).toEqual([['large', 'f'], 'ok ok ok ok ok ok ok'])
  })

  it('admits no further slice after half of its time', async () => {
    const { execute, apply } = setUp()
    const results = execute([range('large1'), range('large2'), set('large2', ''), set('other', '')])
    await apply(2600)
    await apply()
    expect(await results).toBe('ok overloaded overloaded ok')
  })

  it('fails only the commands that overlap a refused command, directly or not', async () => {
    const { execute, apply } = setUp({ isShortOfTombstones: true })
    const results = execute([set('large', ''), range('large'), range('l'), set('low', ''), range('other')])
    await apply()
    expect(await results).toBe('ok overloaded overloaded overloaded ok')
  })

  it('fails the commands that overlap a failed slice', async () => {
    const { execute, apply } = setUp()
    const results = execute([range('large'), range('other'), set('large', '')])
    await apply(0, new TrivetError('no-leader', ''))
    await apply()
    expect(await results).toBe('no-leader ok no-leader')
  })
})
