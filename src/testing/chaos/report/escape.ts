// Text that goes into a page: escaped, wherever it came from.

const entities: Readonly<Record<string, string>> = {
  '&': '&amp;',
  '<': '&lt;',
  '>': '&gt;',
  '"': '&quot;',
  "'": '&#39;',
}

/** Escapes text for HTML content and attributes. */
export function escapeText(text: string): string {
  return text.replace(/[&<>"']/g, (character) => entities[character] ?? character)
}

/** Escapes a value for a script element, where entities are not decoded. */
export function asScript(value: unknown): string {
  return JSON.stringify(value).replaceAll('<', '\\u003c')
}
