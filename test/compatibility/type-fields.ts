// Lists the fields of all types that the exports of a checkout reach, so that a rename cannot remove one.
//
// Each line has a path from an export, and the fields there: `./node loadConfig () .raft: electionMs ...`.
// A path does not name the types on its way, because a type that is not exported may be renamed.
// Its steps are `.field`, `(0)` for a parameter, `()` for a result, and `[]` for an item or a promised value.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { API, type Checker, SymbolFlags, type Type, type Symbol as TypeSymbol } from 'typescript/sync'

/** What the types at one path lead to. All instances of a generic type have the same `identity`. */
type Place = { readonly identity: string; readonly steps: ReadonlyMap<string, readonly Type[]> }

/** Only Trivet constructs these classes, and their parameters are its internals. */
const internallyConstructed = new Set(['TransactionBuilder', 'TypedStore', 'SimulationError'])

export class ExportedTypes implements Disposable {
  readonly #api: API
  readonly #checker: Checker
  readonly #source: string
  readonly #exports = new Map<string, readonly Type[]>()
  readonly #places = new Map<string, Place>()

  constructor(root: string) {
    this.#api = new API({ cwd: root })
    this.#source = join(root, 'src/').toLowerCase()
    const entries = entryFilesOf(root)
    const { options } = this.#api.parseConfigFile(join(root, 'tsconfig.json'))
    const program = this.#api.createProgram([...entries.values()], options)
    const { checker } = program.getProject()
    this.#checker = checker
    for (const [entry, path] of entries) {
      const file = program.getSourceFile(path)
      const module = file && checker.getSymbolAtLocation(file)
      if (module === undefined) throw new Error(`${path} is no module.`)
      for (const exported of checker.getExportsOfModule(module)) {
        const symbol = exported.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported
        // A value that shares the name of a type alias is that type's JSON schema, which is not exported.
        const hasPublicValue =
          symbol.flags & SymbolFlags.Value &&
          !(symbol.flags & SymbolFlags.TypeAlias) &&
          !internallyConstructed.has(symbol.name)
        this.#exports.set(`${entry} ${exported.name}`, [
          ...(symbol.flags & SymbolFlags.Type ? [checker.getDeclaredTypeOfSymbol(symbol)] : []),
          ...(hasPublicValue ? [checker.getTypeOfSymbol(symbol)] : []),
        ])
      }
    }
  }

  /** Lists the fields at each use of a type, but goes deeper only on the shortest path to that type. */
  lines(): readonly string[] {
    const lines: string[] = []
    const visited = new Set<string>()
    const paths = new Map(this.#exports)
    // The loop also visits the paths that it adds.
    for (const [path, types] of paths) {
      const { identity, steps } = this.#placeOf(types)
      const fields = [...steps.keys()].flatMap((step) => (step.startsWith('.') ? [step.slice(1)] : []))
      if (fields.length > 0) lines.push(`${path}: ${fields.sort().join(' ')}`)
      if (visited.has(identity)) continue
      visited.add(identity)
      for (const [step, next] of steps) paths.set(`${path} ${step}`, next)
    }
    return lines.sort()
  }

  /** Returns the fields in a line of another checkout that this checkout lacks, each with its path. */
  missingFields(line: string): readonly string[] {
    const [path = '', fields = ''] = line.split(': ')
    const [entry, name, ...steps] = path.split(' ')
    let place = this.#placeOf(this.#exports.get(`${entry} ${name}`) ?? [])
    for (const step of steps) place = this.#placeOf(place.steps.get(step) ?? [])
    return fields.split(' ').flatMap((field) => (place.steps.has(`.${field}`) ? [] : [`${path} .${field}`]))
  }

  [Symbol.dispose](): void {
    this.#api[Symbol.dispose]()
  }

  #placeOf(types: readonly Type[]): Place {
    const ids = types.map(({ id }) => id).join()
    const known = this.#places.get(ids)
    if (known !== undefined) return known
    const steps = new Map<string, Type[]>()
    const identities: string[] = []
    for (const type of new Set(types.flatMap((one) => this.#objectsIn(one)))) {
      const fields = type.getProperties().filter((field) => this.#isOurField(field))
      const declarations = fields.map(({ name, declarations: [first] }) => [name, first?.path, first?.index])
      identities.push(declarations.join() || String(type.id))
      for (const [step, next] of this.#stepsOf(type, fields))
        steps.set(step, [...(steps.get(step) ?? []), next])
    }
    const place = { identity: identities.join(), steps }
    this.#places.set(ids, place)
    return place
  }

  #objectsIn(type: Type): readonly Type[] {
    if (type.isUnionType() || type.isIntersectionType())
      return type.getTypes().flatMap((member) => this.#objectsIn(member))
    if (type.isObjectType()) return [type]
    const constraint = this.#checker.getBaseConstraintOfType(type)
    return constraint === undefined || constraint.id === type.id ? [] : this.#objectsIn(constraint)
  }

  /** Leaves out private fields, symbols, and what the language or a library has declared. */
  #isOurField({ name, declarations }: TypeSymbol): boolean {
    const isOurs = declarations.every(({ path }) => path.toLowerCase().startsWith(this.#source))
    return isOurs && /^[a-z][\w-]*$/i.test(name) && name !== 'prototype'
  }

  *#stepsOf(type: Type, fields: readonly TypeSymbol[]): Generator<readonly [string, Type]> {
    const checker = this.#checker
    for (const field of fields) yield [`.${field.name}`, checker.getTypeOfSymbol(field)]
    for (const { valueType } of type.getIndexInfos()) yield ['[]', valueType]
    if (type.isTypeReference() && fields.length === 0)
      for (const argument of checker.getTypeArguments(type)) yield ['[]', argument]
    for (const signature of [...type.getCallSignatures(), ...type.getConstructSignatures()]) {
      if (signature.declaration?.resolve()?.getText().startsWith('private ')) continue
      for (const [at, parameter] of signature.getParameters().entries())
        yield [`(${at})`, checker.getTypeOfSymbol(parameter)]
      yield ['()', checker.getReturnTypeOfSignature(signature)]
    }
  }
}

/** The source file of each entry point of a checkout's package. */
export function entryFilesOf(root: string): ReadonlyMap<string, string> {
  const { exports } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
  return new Map(
    Object.entries<{ readonly types?: string }>(exports).flatMap(([entry, { types }]) =>
      types === undefined ? [] : [[entry, join(root, types.replace('dist', 'src').replace('.d.ts', '.ts'))]],
    ),
  )
}
