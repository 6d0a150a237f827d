// Sizes as people write them in flags, forms and `cluster.yml`. REST and the SDK take bytes.

const sizeUnits = ['', 'KiB', 'MiB', 'GiB', 'TiB']

/** The bytes of `4096`, `64KiB` or `10 GiB`; undefined for anything else. */
export function parseSize(text: string): number | undefined {
  const [, digits, unit = ''] = /^(\d{1,15}) ?([KMGT]iB)?$/.exec(text) ?? []
  const bytes = Number(digits) * 1024 ** sizeUnits.indexOf(unit)
  return Number.isSafeInteger(bytes) ? bytes : undefined
}

/** Formats bytes in the largest unit that expresses them exactly. */
export function formatSize(bytes: number): string {
  const unitIndex = sizeUnits.findLastIndex((_, power) => bytes % 1024 ** power === 0)
  return `${bytes / 1024 ** unitIndex}${sizeUnits[unitIndex]}`
}
