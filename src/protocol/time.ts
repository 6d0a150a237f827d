// Parses the times that clients, files and flags give.

const timePattern =
  /^((?:\d{4}|\+\d{6})-\d\d-\d\d)[T ](\d\d:\d\d)(?::(\d\d)(?:[.,](\d+))?)?(?: ?(?:Z|UTC|([+-]\d\d)(?::?(\d\d))?)| (\d\d:\d\d))$/i

/**
 * Returns milliseconds since the epoch, without finer digits. Returns undefined for a time without a zone,
 * and for a date that does not exist. Besides all of RFC 3339, it reads:
 *
 * - a time without seconds, and the zones of PostgreSQL (`+01`), Git (` +0100`) and Ruby (` UTC`);
 * - a space in place of the `+` of `+01:00`, because a query string decodes an unescaped `+` as a space;
 * - a year with a sign and six digits, because a Redis client can set an expiry after the year 9999.
 */
export function parseTime(text: string): number | undefined {
  const match = timePattern.exec(text)
  if (match === null) return undefined
  const [
    ,
    day = '',
    minute,
    second = '00',
    fraction = '',
    zoneHours = '+00',
    zoneMinutes = '00',
    unsignedZone,
  ] = match
  const zone = unsignedZone === undefined ? `${zoneHours}:${zoneMinutes}` : `+${unsignedZone}`
  // `Date` has no leap seconds, so second 60 counts as the first second of the next minute.
  const isLeapSecond = second === '60'
  const milliseconds = fraction.slice(0, 3).padEnd(3, '0')
  const time = Date.parse(`${day}T${minute}:${isLeapSecond ? '59' : second}.${milliseconds}${zone}`)
  // `Date` moves a day that does not exist, such as 30 February, into the next month.
  const isRealDay = new Date(`${day}T00:00:00Z`).getUTCDate() === Number(day.slice(-2))
  const date = new Date(time + (isLeapSecond ? 1000 : 0))
  return isRealDay && !Number.isNaN(date.getTime()) ? date.getTime() : undefined
}

/** Whether a text would be a time if it had a zone, or a time of day and a zone. */
export function lacksZone(text: string): boolean {
  return (parseTime(`${text}Z`) ?? parseTime(`${text}T00:00Z`)) !== undefined
}
