// Formats the head of an HTTP/1.1 response, for the responses that `node:http` does not write.

import { http } from './node-http.ts'

/**
 * Returns the status line, the headers and `Date`, without the empty line after them. `headerList` has
 * alternating header names and values.
 */
export function formatResponseHead(status: number, headerList: readonly string[]): string {
  let head = `HTTP/1.1 ${status} ${http.STATUS_CODES[status] ?? 'Error'}\r\n`
  for (let index = 0; index < headerList.length; index += 2)
    head += `${headerList[index]}: ${headerList[index + 1]}\r\n`
  return `${head}Date: ${dateText()}\r\n`
}

let cachedEpochSecond = 0
let cachedDateText = ''

/** Returns the current time for the `Date` header. The text is cached for one second. */
function dateText(): string {
  const epochSecond = Math.floor(Date.now() / 1000)
  if (epochSecond !== cachedEpochSecond) {
    cachedEpochSecond = epochSecond
    cachedDateText = new Date(epochSecond * 1000).toUTCString()
  }
  return cachedDateText
}
