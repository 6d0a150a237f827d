// Matches names against the text that a user has typed into a search field or a filter.

/**
 * Creates a predicate for names. A text without `*` matches anywhere in a name, ignoring case. A text with
 * `*` must match the whole name, and each `*` matches any characters. The matcher uses no regular expression,
 * because several `.*` can take minutes on a long key.
 */
export function createNameMatcher(text: string): (name: string) => boolean {
  const [firstPart = '', ...middleParts] = text.split('*')
  const lastPart = middleParts.pop()
  if (lastPart === undefined) {
    const lowerCaseText = text.toLowerCase()
    return (name) => name.toLowerCase().includes(lowerCaseText)
  }
  return (name) => {
    if (!name.startsWith(firstPart) || !name.endsWith(lastPart)) return false
    let position = firstPart.length
    for (const part of middleParts) {
      const matchIndex = name.indexOf(part, position)
      if (matchIndex === -1) return false
      position = matchIndex + part.length
    }
    return position <= name.length - lastPart.length
  }
}
