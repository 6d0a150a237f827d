// `npm run reference`: writes docs/reference/sdk.md from the SDK's types and their comments. It uses the compiler's own API,
// because TypeDoc does not support TypeScript 7.

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Node, SyntaxKind } from 'typescript/ast'
import { API, type Checker, SymbolFlags, TypeFormatFlags, type Symbol as TypeSymbol } from 'typescript/sync'

const root = join(import.meta.dirname, '..')
export const referencePath = join(root, 'docs/reference/sdk.md')

/** These exports come first, because they lead to all others. The rest follows in alphabetical order. */
const mainNames = ['connect', 'Client', 'Store', 'TypedStore', 'Transaction', 'Mirror', 'Lock', 'TrivetError']

const introduction = `# SDK reference

Everything that \`trivet/sdk\` and \`trivet-sdk\` export. [SDK](../sdk.md) is the guide.
\`npm run reference\` generates this page from the comments in the source, so edit those.`

/** A declaration as TypeScript, and the node in whose scope its names are valid. */
type Code = { readonly text: string; readonly scope: Node | undefined }

type Member = { readonly codes: readonly Code[]; readonly comment: string }

/** The declarations of a symbol in our source. Those of Node and the language are left out. */
function declarationsOf(symbol: TypeSymbol): readonly Node[] {
  const nodes = symbol.declarations.flatMap((handle) => handle.resolve() ?? [])
  return nodes.filter((node) => node.getSourceFile().fileName.startsWith(join(root, 'src/')))
}

function bodyOf(node: Node): Node | undefined {
  return Reflect.get(node, 'body')
}

function isTypedProperty(node: Node): boolean {
  const isProperty =
    node.kind === SyntaxKind.PropertySignature || node.kind === SyntaxKind.PropertyDeclaration
  return isProperty && Reflect.get(node, 'initializer') === undefined
}

/** The source of the declarations without bodies. Of an overloaded function, callers see only the overloads. */
function signaturesOf(nodes: readonly Node[]): readonly Code[] {
  const shown = nodes.length > 1 ? nodes.filter((node) => bodyOf(node) === undefined) : nodes
  return shown.map((node) => ({
    text: node
      .getSourceFile()
      .text.slice(node.getStart(), bodyOf(node)?.getStart() ?? node.end)
      .replace(/^(export |declare |async |readonly )+/, '')
      .trim(),
    scope: node,
  }))
}

function oneLine(text: string): string {
  return text
    .replace(/\/\*\*.*?\*\//gs, '')
    .replace(/([^\s{(<[,|&:])\n\s*(?=readonly )/g, '$1; ')
    .replace(/\breadonly (?=\w+\??:)/g, '')
    .replace(/\s+/g, ' ')
    .replace(/([(<]) |,? ([)>])(?!=)/g, '$1$2')
    .replace(/: \| /g, ': ')
}

/** A member as it is written. A type that is computed, as from a JSON schema, is spelled out by the compiler. */
function memberOf(checker: Checker, symbol: TypeSymbol): Member {
  const nodes = declarationsOf(symbol)
  const comment = symbol.getDocumentationComment(checker)
  const isOptional = (symbol.flags & SymbolFlags.Optional) !== 0
  const isMethod = (symbol.flags & SymbolFlags.Method) !== 0
  const isWritten = isMethod || (nodes.length === 1 && nodes.every(isTypedProperty))
  const type = checker.typeToString(checker.getTypeOfSymbol(symbol), undefined, TypeFormatFlags.NoTruncation)
  const codes = isWritten
    ? signaturesOf(nodes)
    : [{ text: `${symbol.name}${isOptional ? '?' : ''}: ${type}`, scope: nodes[0] }]
  const shorten = (text: string) => (isOptional ? text.replace(/ \| undefined$/, '') : text)
  return { codes: codes.map(({ text, scope }) => ({ text: shorten(oneLine(text)), scope })), comment }
}

/** An object is shown as the list of its members, inherited ones included. Anything else is shown as its declaration. */
function shapeOf(
  checker: Checker,
  symbol: TypeSymbol,
): { codes: readonly Code[]; members: readonly Member[] } {
  const nodes = declarationsOf(symbol)
  const isType = (symbol.flags & SymbolFlags.Type) !== 0
  const type = isType ? checker.getDeclaredTypeOfSymbol(symbol) : checker.getTypeOfSymbol(symbol)
  const properties = type.isObjectType() || type.isIntersectionType() ? type.getProperties() : []
  const members = properties
    .filter((one) => /^[a-z]/i.test(one.name) && declarationsOf(one).length > 0)
    .map((one) => memberOf(checker, one))
  if (members.length > 0) {
    const generic = /^\w+ \w+<.*?>(?= (=|\{|extends))/.exec(signaturesOf(nodes).at(-1)?.text ?? '')
    return { codes: generic === null ? [] : [{ text: generic[0], scope: nodes[0] }], members }
  }
  const codes = signaturesOf(nodes.filter(({ kind }) => kind !== SyntaxKind.VariableDeclaration))
  if (!codes.some(({ text }) => text.includes('typeof '))) return { codes, members }
  const flags = TypeFormatFlags.NoTruncation | TypeFormatFlags.InTypeAlias
  const text = `type ${symbol.name} = ${checker.typeToString(type, undefined, flags)}`
  return { codes: [{ text, scope: nodes[0] }], members }
}

/** Our own types that the code names. */
function typesIn(checker: Checker, { text, scope }: Code): readonly TypeSymbol[] {
  const names = text.replace(/\/\*\*.*?\*\//gs, '').match(/(?<![.\w])[A-Z]\w+/g) ?? []
  return names.flatMap((name) => {
    const found = checker.resolveName(name, SymbolFlags.Type | SymbolFlags.Alias, scope)
    const symbol = found && withoutAlias(checker, found)
    const isOurs = symbol !== undefined && declarationsOf(symbol).length > 0
    return isOurs && (symbol.flags & SymbolFlags.TypeParameter) === 0 ? [symbol] : []
  })
}

function withoutAlias(checker: Checker, symbol: TypeSymbol): TypeSymbol {
  return (symbol.flags & SymbolFlags.Alias) === 0 ? symbol : checker.getAliasedSymbol(symbol)
}

function links(names: readonly string[]): string {
  return names.map((name) => `[${name}](#${name.toLowerCase()})`).join(', ')
}

function itemOf({ codes, comment }: Member): string {
  const signatures = codes.map(({ text }) => (text.includes('`') ? `\`\` ${text} \`\`` : `\`${text}\``))
  const text = [...signatures, ...(comment === '' ? [] : [comment])].join('<br>\n')
  return `- ${text.replace(/\n(?=.)/g, '\n  ')}`
}

/** The text of the page. */
export function reference(): string {
  using api = new API({ cwd: root })
  const index = join(root, 'src/sdk/index.ts')
  const { options } = api.parseConfigFile(join(root, 'tsconfig.json'))
  const program = api.createProgram([index], options)
  const { checker } = program.getProject()
  const file = program.getSourceFile(index)
  const module = file && checker.getSymbolAtLocation(file)
  if (module === undefined) throw new Error(`${index} is no module.`)
  const exported = checker.getExportsOfModule(module).map((symbol) => withoutAlias(checker, symbol))
  const symbols = new Map(exported.map((symbol) => [symbol.name, symbol]))
  const sections = new Map<string, string>()
  for (const [name, symbol] of symbols) {
    const { codes, members } = shapeOf(checker, symbol)
    const used = [...codes, ...members.flatMap((one) => one.codes)].flatMap((code) => typesIn(checker, code))
    const others = [...new Set(used.map((one) => one.name))]
      .filter((one) => one !== name && symbols.has(one))
      .sort()
    const parts = [
      `## ${name}`,
      codes.length === 0 ? '' : `\`\`\`ts\n${codes.map(({ text }) => text).join('\n')}\n\`\`\``,
      symbol.getDocumentationComment(checker),
      members.map(itemOf).join('\n'),
      others.length === 0 ? '' : `See ${links(others)}.`,
    ]
    sections.set(name, parts.filter((part) => part !== '').join('\n\n'))
  }
  const names = new Set([...mainNames, ...[...sections.keys()].sort(new Intl.Collator('en').compare)])
  const texts = [...names].map((name) => sections.get(name))
  return `${[introduction, `Begin with ${links(mainNames)}.`, ...texts].join('\n\n')}\n`
}

if (process.argv[1] === import.meta.filename) writeFileSync(referencePath, reference())
