// Reads CSV with a header, as RFC 4180 defines it and as spreadsheets write it.

import { isUtf8 } from 'node:buffer'
import { finished } from 'node:stream/promises'
import { CsvError, Parser } from 'csv-parse'

import { maxExportLineBytes } from '../../store/model/bounds.ts'
import { encodingError, type ImportLosses, type ImportRow, parseExpiry, rowError, textType } from './rows.ts'

/** The allowed column titles, which are matched case-insensitively. */
const allowedColumns = ['key', 'value', 'contentType', 'ttl', 'expires'] as const

type Column = (typeof allowedColumns)[number]

/** The meaning of each column. It is undefined for a column without a title, whose cells must be empty. */
type CsvHeader = readonly (Column | 'ignored' | undefined)[]

type CsvDialect = {
  /** The delimiter. It includes a trailing space if the header has one, as in `key, value`. */
  readonly delimiter: string
  /** Whether the first line declares the delimiter, like Excel's `sep=;`. */
  readonly hasDelimiterDeclaration: boolean
  /** The title or notes above the header. The parser never gets them, because they need not be valid CSV. */
  readonly skipped: { readonly bytes: number; readonly lines: number }
  /** Whether a lone carriage return ends a line. Otherwise it counts as data. */
  readonly endsLinesWithCr: boolean
}

type CsvRecord = { readonly cells: readonly string[]; readonly line: number }

const maxRowsAboveHeader = 10

/**
 * Yields the rows of a CSV file, which must be UTF-8 without a byte order mark. `firstBytes` is the beginning
 * of the same file, in which the header, the delimiter and the line ends are detected.
 */
export async function* csvRows(
  chunks: AsyncIterable<Buffer>,
  firstBytes: Buffer,
  losses: ImportLosses,
  ignoredTitles: readonly string[] = [],
): AsyncGenerator<readonly ImportRow[]> {
  const dialect = detectDialect(firstBytes)
  const { lines } = dialect.skipped
  if (lines > 0)
    losses.warnings.push(`Skipped ${lines > 1 ? `lines 1 to ${lines}` : 'line 1'} above the header.`)
  let header: CsvHeader | undefined
  for await (const records of csvRecords(chunks, dialect)) {
    const rows: ImportRow[] = []
    for (const record of records) {
      if (isBlank(record) || (dialect.hasDelimiterDeclaration && record.line === 1)) continue
      if (header === undefined) header = readHeader(record, ignoredTitles)
      else rows.push(readRow(record, header, dialect))
    }
    yield rows
  }
}

function detectDialect(firstBytes: Buffer): CsvDialect {
  // Latin1 has one character for each byte, so the length of a row is its size in bytes.
  const rows = splitRows(firstBytes.toString('latin1'))
  const texts = rows.slice(0, maxRowsAboveHeader + 1).map((row) => Buffer.from(row, 'latin1').toString())
  const declaredDelimiter = /^"?sep=([ !#-~\t])"?[,;\t]*[\r\n]/i.exec(texts[0] ?? '')?.[1]
  const headerIndex = texts.findIndex((text) => isHeader(text, declaredDelimiter ?? ',;\t|'))
  const above = texts.slice(declaredDelimiter === undefined ? 0 : 1, Math.max(0, headerIndex)).join('')
  const title = /[^\s,;|"]/.test(above.replaceAll(declaredDelimiter ?? ',', ''))
    ? rows.slice(0, headerIndex).join('')
    : ''
  const leadingText = firstBytes.toString('utf8', title.length)
  return {
    delimiter: declaredDelimiter ?? /[,;\t|] ?/.exec(leadingText.replace(/^[\s,;]*[\r\n]/, ''))?.[0] ?? ',',
    hasDelimiterDeclaration: declaredDelimiter !== undefined,
    skipped: { bytes: title.length, lines: title.match(/\r\n?|\n/g)?.length ?? 0 },
    endsLinesWithCr: firstLineEndsInCr(leadingText),
  }
}

/**
 * Returns the rows with their line ends. A quoted cell may span lines. Among rows that end in a line feed, a
 * lone carriage return is data, as it is for the parser. Otherwise half of a header could pass for a title.
 */
function splitRows(text: string): readonly string[] {
  const hasLfOutsideQuotes = text.replace(/"[^"]*"?/g, '').includes('\n')
  const rowPattern =
    hasLfOutsideQuotes && !firstLineEndsInCr(text)
      ? /(?:(?<=^|[,;\t|] ?)"(?:[^"]|"")*"|[^\n])*(?:\n|$)/gmy
      : /(?:(?<=^|[,;\t|] ?)"(?:[^"]|"")*"|[^\r\n])*(?:\r\n?|\n|$)/gmy
  return text.match(rowPattern) ?? []
}

function firstLineEndsInCr(text: string): boolean {
  return /^[^\r\n]*\r(?!\n)/.test(text)
}

function isHeader(row: string, delimiters: string): boolean {
  return [...delimiters].some((delimiter) => {
    const titles = row.split(delimiter).map((title) => title.replaceAll('"', '').trim().toLowerCase())
    return titles.includes('key') && titles.includes('value')
  })
}

async function* csvRecords(
  chunks: AsyncIterable<Buffer>,
  { delimiter, skipped, endsLinesWithCr }: CsvDialect,
): AsyncGenerator<readonly CsvRecord[]> {
  const parsedRecords: (readonly string[])[] = []
  const parser = new Parser({
    delimiter: [...new Set([delimiter, delimiter.charAt(0)])],
    record_delimiter: ['\r\n', '\n', ...(endsLinesWithCr ? ['\r'] : [])],
    // Parse as latin1, which gives one character for each byte. Parsing as UTF-8 would silently replace
    // invalid bytes. `decodeCell` later checks each cell and decodes it as UTF-8.
    encoding: 'latin1',
    relax_column_count: true,
    max_record_size: maxExportLineBytes,
    // Collect the records in a callback instead of reading them from the stream. A stream that fails discards
    // its buffered records, and those are needed to count the line of the error.
    on_record: (cells) => void parsedRecords.push(cells),
  })
  const parseFailure = finished(parser.resume()).catch((error: unknown) => error)
  // This module counts lines itself, because the parser counts a CRLF within quotes as two lines.
  const lineEndPattern = endsLinesWithCr ? /\r\n?|\n/g : /\n/g
  let line = 1 + skipped.lines
  let offset = 0
  const takeRecords = (): readonly CsvRecord[] =>
    parsedRecords.splice(0).map((cells) => {
      const record = { line, cells: cells.map((cell) => decodeCell(cell, line)) }
      line += cells.reduce((count, cell) => count + (cell.match(lineEndPattern)?.length ?? 0), 1)
      return record
    })
  for await (const chunk of chunks) {
    const csvBytes = chunk.subarray(Math.max(0, skipped.bytes - offset))
    offset += chunk.length
    if (await new Promise((resolve) => parser.write(csvBytes, resolve))) break
    yield takeRecords()
  }
  parser.end()
  const error = await parseFailure
  yield takeRecords()
  if (error instanceof CsvError) throw rowError(`line ${line}`, describeCsvError(error))
  if (error !== undefined) throw error
}

function describeCsvError({ code }: CsvError): string {
  if (code === 'CSV_QUOTE_NOT_CLOSED')
    return 'opens a quote that is never closed: the file is truncated or malformed'
  if (code === 'CSV_MAX_RECORD_SIZE') return `begins a row that must end within ${maxExportLineBytes} bytes`
  return 'has a stray quote: a field with quotes must be quoted as a whole, with its own quotes doubled'
}

function decodeCell(cell: string, line: number): string {
  if (!/[\x80-\xff]/.test(cell)) return cell
  const bytes = Buffer.from(cell, 'latin1')
  if (!isUtf8(bytes)) throw encodingError(`line ${line}`)
  return bytes.toString()
}

/** Whether a record has only empty cells. Spreadsheets often export such rows. */
function isBlank({ cells }: CsvRecord): boolean {
  return cells.length === 1 ? cells[0]?.trim() === '' : cells.every((cell) => cell === '')
}

function readHeader({ cells, line }: CsvRecord, ignoredTitles: readonly string[]): CsvHeader {
  const header = cells.map((title) => {
    const matchesTitle = (name: string) => name.trim().toLowerCase() === title.trim().toLowerCase()
    return ignoredTitles.some(matchesTitle) ? 'ignored' : allowedColumns.find(matchesTitle)
  })
  if (!header.includes('key') || !header.includes('value'))
    throw rowError(
      `line ${line}`,
      `must be JSON, or a CSV header with the columns key and value, below at most ${maxRowsAboveHeader} lines of titles or notes`,
    )
  const unknownOrRepeatedTitle = cells.find(
    (title, columnIndex) =>
      title.trim() !== '' &&
      header[columnIndex] !== 'ignored' &&
      (header[columnIndex] === undefined || header.indexOf(header[columnIndex]) !== columnIndex),
  )
  if (unknownOrRepeatedTitle === undefined) return header
  throw rowError(
    `line ${line}`,
    `has the column ${JSON.stringify(unknownOrRepeatedTitle)}; columns must be among ${allowedColumns.join(', ')}, each at most once, or be named by --ignore-column`,
  )
}

function readRow({ cells, line }: CsvRecord, header: CsvHeader, { delimiter }: CsvDialect): ImportRow {
  const location = `line ${line}`
  if (cells.some((text, columnIndex) => text !== '' && header[columnIndex] === undefined))
    throw rowError(
      location,
      `has more columns than the header: a field with ${JSON.stringify(delimiter)} must be quoted`,
    )
  const cellOf = (column: Column): string | undefined => cells[header.indexOf(column)]
  const optionalCellOf = (column: Column): string | undefined => cellOf(column)?.trim() || undefined
  const key = cellOf('key') ?? ''
  const value = cellOf('value')
  if (key.trim() === '') throw rowError(location, 'has no key')
  if (value === undefined) throw rowError(location, 'has no value column')
  const expiry = parseExpiry({ ttl: optionalCellOf('ttl'), expires: optionalCellOf('expires') }, location)
  return {
    location,
    entry: {
      key,
      value: Buffer.from(value),
      contentType: optionalCellOf('contentType') ?? textType,
      ...expiry,
    },
  }
}
