// A small scripting language for tests. A script is a list of instructions in JSON, and its reply has the
// result of each instruction.

import { runToCompletion } from '../../../src/runtime/yielding.ts'
import { type KeyView, runJob } from '../../../src/service/scripts/key-view.ts'
import type {
  Interpreter,
  JobResult,
  Script,
  ScriptBatch,
  ScriptResult,
} from '../../../src/service/scripts/types.ts'

export type Instruction =
  /** `follow` reads the key, and increments the key that the value names. `step` calls `endClientRequest`. */
  | readonly ['get' | 'delete' | 'increment' | 'follow' | 'list' | 'step' | 'fail', key: string]
  | readonly ['set' | 'copy', key: string, valueOrTarget: string]

export function scriptOf(instructions: readonly Instruction[], options: Partial<Script> = {}): Script {
  const keys = instructions.flatMap(([name, key]) =>
    name === 'list' || name === 'step' ? [] : [Buffer.from(key)],
  )
  return { code: Buffer.from(JSON.stringify(instructions)), keys, ...options }
}

export function repliesOf(result: ScriptResult): readonly unknown[] {
  return result.type === 'done' ? JSON.parse(Buffer.from(result.reply).toString()) : [result.type]
}

/**
 * Returns an interpreter for this language. `before` runs after the keys were loaded, and may delay the
 * evaluation.
 */
export function interpreterOf(before: (batch: ScriptBatch) => unknown = () => undefined): Interpreter {
  return {
    language: 'test',
    async run(batch) {
      await before(batch)
      const results: JobResult[] = []
      for (const job of batch.jobs) {
        const instructions: Instruction[] = JSON.parse(Buffer.from(job.code).toString())
        results.push(runToCompletion(runJob(batch, job, (view) => executeAll(instructions, view))))
        if (results.at(-1)?.type !== 'done') break
      }
      return results
    },
  }
}

function* executeAll(instructions: readonly Instruction[], view: KeyView): Generator<void, Uint8Array> {
  const replies: unknown[] = []
  for (const one of instructions) {
    replies.push(execute(one, view))
    yield
  }
  return Buffer.from(JSON.stringify(replies))
}

export function execute([name, text, other = '']: Instruction, view: KeyView): unknown {
  const key = Buffer.from(text)
  switch (name) {
    case 'get': {
      const entry = view.get(key)
      return entry === undefined ? null : Buffer.from(entry.value).toString()
    }
    case 'set':
      return view.set(key, Buffer.from(other))
    case 'copy':
      return view.set(Buffer.from(other), view.get(key)?.value ?? Buffer.of())
    case 'delete':
      return view.delete(key)
    case 'increment': {
      const sum = Number(execute(['get', text], view)) + 1
      view.set(key, Buffer.from(String(sum)), { expires: view.get(key)?.expires })
      return sum
    }
    case 'follow':
      return execute(['increment', String(execute(['get', text], view))], view)
    case 'list':
      return view.keys(key).map(String)
    case 'step':
      return view.endClientRequest()
    case 'fail':
      throw new Error('a defect of the interpreter')
  }
}
