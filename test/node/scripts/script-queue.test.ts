import { describe, expect, it } from 'vitest'
import type { EvaluationRequest, ScriptEvaluationStarter } from '../../../src/node/node-api.ts'
import { encodeWriteSet, ScriptQueue } from '../../../src/node/scripts/script-queue.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { decodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { keyLockCommand } from '../../../src/store/model/key-locks.ts'
import type { EvaluateCommand } from '../../../src/store/model/scripts.ts'
import { batch, bytes, set } from '../../support/state-fixtures.ts'

/** A script whose keys are the letters of its name. */
function script(name: string, options: Partial<EvaluateCommand> = {}): Command {
  const keys = [...name].map(bytes)
  return {
    type: 'evaluate',
    token: 't',
    store: 'default',
    keys,
    holdMs: 100,
    isExclusive: false,
    request: bytes(name),
    ...options,
  }
}

/**
 * Creates a script queue. Each helper returns what the queue did: the groups that it started, and the
 * commands that it logged with their numbers.
 */
function setUp() {
  const log = { lastIndex: 0, appliedIndex: 0 }
  const events: string[] = []
  const running: EvaluationRequest[] = []
  const evaluators = new Set<ScriptEvaluationStarter>([
    (evaluation) => {
      running.push(evaluation)
      events.push(`start ${evaluation.commands.map(({ request }) => String(request)).join(' ')}`)
    },
  ])
  let now = 0
  let last = 0
  const queue = new ScriptQueue({
    log,
    evaluators,
    areDisksFull: () => false,
    logTime: () => 1,
    clock: { ...realClock, monotonic: () => now },
  })
  const drive = () => {
    queue.advance()
    while (queue.hasWritesReadyForLog) {
      queue.flush(2 ** 20, (batches) => {
        log.lastIndex += 1
        for (const one of batches.flatMap(({ commands }) => commands))
          events.push(`${decodeCommand(one.bytes).type} ${one.number}`)
      })
    }
    return events.splice(0)
  }
  return {
    queue,
    evaluators,
    add: (commands: readonly Command[], acked = 0) =>
      queue.accept([
        batch(
          commands.map((command) => [++last, command]),
          { acked },
        ),
      ])
        ? drive()
        : 'bypassed',
    /** Finishes the oldest evaluation. Each script deletes its own keys and the keys in `more`. */
    finish: (count?: number, more: readonly string[] = []) => {
      const { id, commands } = running.shift() ?? expect.unreachable()
      const writeSets = commands.map(
        ({ token, store, keys }) =>
          ({
            type: 'writeSet',
            token,
            store,
            expected: [],
            steps: [[...keys, ...more.map(bytes)].map((key) => ({ type: 'delete', key }) as const)],
            reply: bytes(''),
          }) as const,
      )
      void queue.finish(id, writeSets.slice(0, count).map(encodeWriteSet))
      return drive()
    },
    apply: () => {
      log.appliedIndex = log.lastIndex
      return drive()
    },
    wait: (ms: number) => {
      now += ms
      return drive()
    },
  }
}

it('a write does not overtake an overlapping write of its batch that waits for a script (rule 16)', () => {
  const { add, finish } = setUp()
  add([script('a'), script('x')])
  const range: Command = { type: 'deleteRange', token: 't', store: 'default', prefix: bytes('a') }
  expect(add([set('a', ''), range, set('ab', ''), set('c', '')])).toEqual(['set 6'])
  expect(finish().slice(-3)).toEqual(['set 3', 'deleteRange 4', 'set 5'])
})

describe('a lock on the keys of a script (rule 30)', () => {
  const store = 'default'
  const lock = (id: string) =>
    keyLockCommand({
      type: 'hold',
      id,
      token: 't',
      store,
      keys: [bytes('a')],
      holdMs: 100,
      isExclusive: false,
    })
  const release = (id: string) => keyLockCommand({ type: 'release', id, store, count: 1 })

  it("on release, the holder's write is proposed first, then the blocked writes, then the next request for the lock", () => {
    const { add, queue } = setUp()
    expect(add([set('a', ''), lock('first')])).toEqual(['set 1', 'expire 2'])
    expect(add([set('a', ''), lock('second'), set('z', '')])).toEqual(['set 5'])
    expect(add([set('a', ''), release('first')])).toEqual(['set 6', 'set 3', 'expire 7', 'expire 4'])
    expect(queue.maxCommandVersion).toBeLessThan(5)
  })

  it('is granted only after a running script on the same key has finished, and expires if it is never released', () => {
    const { add, finish, wait, queue } = setUp()
    expect(add([script('a'), lock('lost')])).toEqual(['start a'])
    expect(finish()).toEqual(['writeSet 1', 'expire 2'])
    expect([add([set('a', '')]), wait(99), wait(1)]).toEqual([[], [], ['set 3']])
    expect([add([release('lost')]), queue.isEmpty, queue.bytes]).toEqual([['expire 4'], true, 0])
  })
})

describe("the leader's script queue (rule 30)", () => {
  it('runs scripts with overlapping keys as one group, and lets blocked writes to those keys go before the next group', () => {
    const { add, finish, apply } = setUp()
    expect(add([script('a'), script('b'), script('ab'), script('c')])).toEqual(['start a b ab', 'start c'])
    expect(add([set('a', ''), script('a'), set('z', ''), script('ay')])).toEqual(['set 7'])
    expect(finish()).toEqual(['writeSet 1', 'writeSet 2', 'writeSet 3', 'set 5'])
    expect(add([set('a', '')])).toEqual([])
    expect(apply()).toEqual(['start a ay'])
    expect([...finish(), ...finish(1), ...apply()]).toEqual(['writeSet 4', 'writeSet 6', 'set 9', 'start ay'])
  })

  it('lets writes and the scripts of other tokens overtake a slow script', () => {
    const { add, wait, apply, finish } = setUp()
    add([script('a'), script('ab', { token: 'other' }), set('a', '')])
    expect(wait(99)).toEqual([])
    expect([...wait(1), ...apply()]).toEqual(['set 3', 'start ab'])
    expect([...finish(), ...finish()]).toEqual(['writeSet 2', 'writeSet 1'])
  })

  it('a write waits only briefly for a script that is itself blocked by a slow script', () => {
    const { add, wait } = setUp()
    add([script('a', { holdMs: 6400 })])
    expect(add([script('ab'), set('b', '')])).toEqual([])
    expect(wait(100)).toEqual(['set 3'])
  })

  it('gives an exclusive script sole access to its store', () => {
    const { add, finish, apply } = setUp()
    const commands = [
      script('a'),
      script('x', { isExclusive: true }),
      script('b'),
      set('c', ''),
      set('c', '', { store: 'other' }),
    ]
    expect(add(commands)).toEqual(['start a', 'set 5'])
    expect([...finish(), ...apply()]).toEqual(['writeSet 1', 'start x'])
    expect(finish()).toEqual(['start b', 'writeSet 2', 'set 4'])
  })

  it('keeps nothing queued for a script that was resent or abandoned, so that later writes do not wait', () => {
    const { queue, add, finish, apply, wait } = setUp()
    add([script('a')])
    add([script('ab')])
    expect(queue.removeQueuedFrom(batch([[2, script('ab')]])).commands).toEqual([])
    add([set('z', '')], 2)
    expect([...finish(), ...apply(), ...wait(1000)]).toEqual(['writeSet 1'])
    expect([queue.bytes, add([set('a', '')])]).toEqual([0, 'bypassed'])
  })

  it('gives up on a running script when the thread that evaluates it is gone, and ignores its late result', () => {
    const { add, wait, finish, evaluators } = setUp()
    add([script('a')])
    evaluators.clear()
    expect([...wait(0), ...finish()]).toEqual(['evaluate 1'])
  })
})

describe('a script with very many writes (rule 30)', () => {
  const many = [...Array.from({ length: 1500 }, (_, n) => `key ${n}`), 'b']

  it('a script that writes 1,500 keys delays only the scripts that use those keys, until its writes are applied', () => {
    const { add, finish, apply } = setUp()
    add([script('a')])
    expect(finish(1, many)).toEqual(['writeSet 1'])
    expect(add([script('b'), script('c')])).toEqual(['start c'])
    expect(apply()).toEqual(['start b'])
  })

  it('a script that writes 1,500 keys waits for another running script only if that script uses one of those keys', () => {
    const { add, finish } = setUp()
    expect(add([script('a'), script('b'), script('c'), script('d')])).toHaveLength(4)
    expect(finish(1, many)).toEqual([])
    expect(finish()).toEqual(['writeSet 2', 'writeSet 1'])
    expect(finish(1, many)).toEqual(['writeSet 3'])
  })
})
