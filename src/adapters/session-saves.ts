// The conditional save of @fastify/session. A session gets a new generation when it is regenerated, such as
// at a login. A request that is still running must not bring back a destroyed session or an older generation.

import type { Store } from '../sdk/index.ts'
import { expiringIn } from './values.ts'

type SessionSave = {
  readonly id: string
  readonly expectedGeneration: string
  readonly json: string
  readonly ttlMs: number
}

type Turn = { save: SessionSave; hasStarted: boolean; readonly saved: Promise<void> }

/**
 * Creates a function that replaces the session at a key. That function rejects with the code `ENOENT` if the
 * session is missing or has another generation.
 *
 * Every request saves its session, and concurrent updates of one key conflict. So the saves of a key take
 * turns, and those that wait together become one write.
 */
export function sessionSaver(store: Store): (key: string, save: SessionSave) => Promise<void> {
  const lastTurns = new Map<string, Turn>()
  return (key, save) => {
    const last = lastTurns.get(key)
    if (last !== undefined && !last.hasStarted && haveSameOutcome(last.save, save)) {
      last.save = save
      return last.saved
    }
    const run = async () => {
      turn.hasStarted = true
      try {
        await replaceSession(store, key, turn.save)
      } finally {
        if (lastTurns.get(key) === turn) lastTurns.delete(key)
      }
    }
    const turn: Turn = { save, hasStarted: false, saved: Promise.resolve(last?.saved).then(run, run) }
    lastTurns.set(key, turn)
    return turn.saved
  }
}

/** Whether two consecutive saves either both find their expected generation, or neither does. */
function haveSameOutcome(first: SessionSave, second: SessionSave): boolean {
  return (
    first.ttlMs > 0 &&
    first.expectedGeneration === second.expectedGeneration &&
    generationOf(first.json, first.id) === second.expectedGeneration
  )
}

async function replaceSession(store: Store, key: string, save: SessionSave): Promise<void> {
  await store.update(
    key,
    (entry) => {
      if (entry !== undefined && generationOf(entry.text(), save.id) === save.expectedGeneration)
        return save.json
      const message = 'The session has ended or was regenerated, so it was not saved'
      throw Object.assign(new Error(message), { code: 'ENOENT' })
    },
    expiringIn(save.ttlMs),
  )
}

/** Earlier versions of @fastify/session stored no generation. It then equals the id. */
function generationOf(json: string, id: string): string {
  return JSON.parse(json).__fastifySessionMetadata?.generation ?? id
}
