// Formats JSON without parsing its numbers, because they may have more digits than JavaScript can represent.

/**
 * Pretty-printing gives up above this many characters. Indentation grows with the square of the depth, so
 * deeply nested JSON would exhaust the memory.
 */
const maxPrettyLength = 8 * 1024 * 1024

/**
 * Pretty-prints JSON with one line for each field and item. Returns the text unchanged if the result would be
 * too long. Throws a `SyntaxError` if the text is not JSON.
 */
export function prettyPrintJson(text: string): string {
  JSON.parse(text)
  let output = ''
  let depth = 0
  const newLine = (): string => `\n${'  '.repeat(depth)}`
  const tokens = tokensOf(text)
  for (const [index, token] of tokens.entries()) {
    if (output.length > maxPrettyLength) return text
    if (token === '{' || token === '[') {
      const isEmpty = tokens[index + 1] === (token === '{' ? '}' : ']')
      depth += 1
      output += isEmpty ? token : token + newLine()
    } else if (token === '}' || token === ']') {
      depth -= 1
      const wasEmpty = tokens[index - 1] === (token === '}' ? '{' : '[')
      output += wasEmpty ? token : newLine() + token
    } else if (token === ',') output += token + newLine()
    else output += token === ':' ? ': ' : token
  }
  return output
}

/**
 * Removes all whitespace between the tokens of a JSON text. Throws a `SyntaxError` if the text is not JSON.
 */
export function compactJson(text: string): string {
  JSON.parse(text)
  return tokensOf(text).join('')
}

function tokensOf(text: string): readonly string[] {
  return text.match(/"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g) ?? []
}
