// Lists the public surface of a checkout, one fact per line: routes with their fields, commands with their
// flags, metrics and exports.

import { readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Command } from 'commander'
import { dereferenced } from '../support/openapi-requests.ts'
import { entryFilesOf } from './type-fields.ts'

type Json = { readonly [name: string]: Json | undefined }

/**
 * The sorted surface of the checkout in the directory `root`. Descriptions are omitted, because they may be
 * reworded.
 */
export async function surfaceOf(root: string): Promise<readonly string[]> {
  const program: typeof import('../../src/cli/program.ts') = await import(join(root, 'src/cli/program.ts'))
  const server: typeof import('../api/openapi-fixture.ts') = await import(
    join(root, 'test/api/openapi-fixture.ts')
  )
  const fixture = await server.startOpenApiFixture({ isEmpty: true })
  try {
    const document = await fixture.send({ method: 'GET', path: '/openapi.json' })
    const metrics = await fixture.send({ method: 'GET', path: '/metrics' })
    const facts = [
      ...restFacts(dereferenced(JSON.parse(document.text))),
      ...commandFacts(program.createProgram(ignore, ignore), 'trivet'),
      ...(metrics.text.match(/(?<=^# TYPE )trivet_.*/gm) ?? []).map((metric) => `metric ${metric}`),
      ...(await packageFacts(root)),
    ]
    return [...new Set(facts)].sort()
  } finally {
    await fixture.close()
  }
}

/** A no-op callback. The command line is only inspected and never run, so it reports no error and no exit. */
function ignore(): void {}

function entriesOf(json: Json | undefined): [string, Json][] {
  return Object.entries(json ?? {}).flatMap(([name, value]) => (value === undefined ? [] : [[name, value]]))
}

function* restFacts(document: Json): Generator<string> {
  for (const [path, operations] of entriesOf(document['paths'])) {
    for (const [method, { parameters, requestBody, responses }] of entriesOf(operations)) {
      const route = `${method.toUpperCase()} ${path}`
      yield route
      for (const [, parameter] of entriesOf(parameters)) {
        const at = `${route} ${parameter['in']} ${parameter['name']}`
        yield* schemaFacts(parameter['schema'], at)
        // A parameter that may be repeated may also be given once.
        yield* schemaFacts(parameter['schema']?.['items'], at)
      }
      // Only successful responses are listed, because all errors share one schema, which has the error codes.
      const successes = entriesOf(responses).filter(([status]) => status < '400')
      for (const [what, body] of [['body', requestBody] as const, ...successes]) {
        // A HEAD response has no body, but the released OpenAPI document repeats the body of the GET.
        const described = method === 'head' ? operations['get']?.['responses']?.[what] : body
        for (const [type, { schema }] of entriesOf(described?.['content'])) {
          if (type.includes('json')) yield* schemaFacts(schema, `${route} ${what}`)
          else yield `${route} ${what} as ${type}`
        }
      }
    }
  }
}

function* schemaFacts(schema: Json | undefined, at: string): Generator<string> {
  if (schema === undefined) return
  const { type, properties, items, anyOf, oneOf, allOf } = schema
  const values = entriesOf(schema['const'] === undefined ? schema['enum'] : { const: schema['const'] })
  for (const [, value] of values) yield `${at} = ${value}`
  if (values.length === 0 && properties === undefined && items === undefined)
    for (const one of [type ?? []].flat()) yield `${at}: ${one}`
  for (const [name, property] of entriesOf(properties)) yield* schemaFacts(property, `${at}.${name}`)
  yield* schemaFacts(items, `${at}[]`)
  for (const [, member] of [anyOf, oneOf, allOf].flatMap(entriesOf)) yield* schemaFacts(member, at)
}

function* commandFacts(command: Command, path: string): Generator<string> {
  yield path
  for (const at of command.registeredArguments.keys()) yield `${path} argument ${at + 1}`
  for (const { short, long, required, argChoices = [] } of command.options) {
    for (const flag of [short, long])
      if (flag !== undefined) yield `${path} ${flag}${required ? ' VALUE' : ''}`
    for (const choice of argChoices) yield `${path} ${long} ${choice}`
  }
  for (const child of command.commands)
    for (const name of [child.name(), ...child.aliases()]) yield* commandFacts(child, `${path} ${name}`)
}

async function packageFacts(root: string): Promise<readonly string[]> {
  const facts: string[] = []
  for (const [entry, source] of entryFilesOf(root)) {
    for (const name of await exportsOf(source)) facts.push(`export ${entry} ${name}`)
  }
  return facts
}

/** Reads the exports from the source text, because types do not exist at run time. */
async function exportsOf(path: string): Promise<readonly string[]> {
  const source = await readFile(path, 'utf8')
  const declared = source.match(
    /(?<=^export (?:async )?(?:class|function\*?|const|type|interface) )\w+|(?<=^export )default/gm,
  )
  const listed = (source.match(/(?<=^export (?:type )?\{)[^}]*/gm) ?? []).join().match(/\w+(?=\s*(?:,|$))/g)
  const passedOn = (source.match(/(?<=^export (?:type )?\* from ')[^']+/gm) ?? []).map((from) =>
    exportsOf(join(dirname(path), from)),
  )
  return [...(declared ?? []), ...(listed ?? []), ...(await Promise.all(passedOn)).flat()]
}
