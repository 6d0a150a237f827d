// Formats numbers, durations and errors as text for the dashboard.

import { messageOf } from '../protocol/errors.ts'
import { TrivetError } from '../sdk/index.ts'

const byteUnits = ['B', 'KiB', 'MiB', 'GiB', 'TiB'] as const

export function formatBytes(bytes: number): string {
  let value = bytes
  let unitIndex = 0
  while (value >= 1024 && unitIndex < byteUnits.length - 1) {
    value /= 1024
    unitIndex += 1
  }
  return `${unitIndex === 0 || value >= 100 ? Math.round(value) : value.toFixed(1)} ${byteUnits[unitIndex]}`
}

const integerFormat = new Intl.NumberFormat('en', { maximumFractionDigits: 0 })

export function formatNumber(value: number): string {
  return integerFormat.format(value)
}

export function formatCount(count: number, singular: string, plural = `${singular}s`): string {
  return `${formatNumber(count)} ${count === 1 ? singular : plural}`
}

/** Formats a duration in milliseconds compactly, as in `3.2 ms` or `1.5 s`. */
export function formatMilliseconds(value: number | undefined): string {
  if (value === undefined) return '–'
  if (value >= 1000) return `${(value / 1000).toFixed(1)} s`
  return `${value < 10 ? value.toFixed(1) : Math.round(value)} ms`
}

/** Formats the time left until `until` in its two largest units, as in `2 h 5 min`. */
export function formatTimeLeft(until: Date, now: number): string {
  const seconds = Math.ceil((until.getTime() - now) / 1000)
  if (seconds <= 0) return 'expired'
  const parts = (
    [
      ['d', Math.floor(seconds / 86_400)],
      ['h', Math.floor(seconds / 3600) % 24],
      ['min', Math.floor(seconds / 60) % 60],
      ['s', seconds % 60],
    ] as const
  ).filter(([, count]) => count > 0)
  return parts
    .slice(0, 2)
    .map(([unit, count]) => `${count} ${unit}`)
    .join(' ')
}

/** Formats the time since `time` in its largest unit, as in `5 min ago`. */
export function formatTimeAgo(time: Date, now: number): string {
  const seconds = Math.floor((now - time.getTime()) / 1000)
  if (seconds < 2) return 'just now'
  if (seconds < 60) return `${seconds} s ago`
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min ago`
  return seconds < 86_400 ? `${Math.floor(seconds / 3600)} h ago` : `${Math.floor(seconds / 86_400)} d ago`
}

export function formatClockTime(time: number): string {
  return new Date(time).toLocaleTimeString('en-GB')
}

/**
 * Formats an error as a sentence, and appends advice for the error codes whose message has none. An action that
 * is safe to repeat needs no advice about an unknown outcome.
 */
export function errorMessage(error: unknown, { isSafeToRepeat = false } = {}): string {
  if (!(error instanceof TrivetError)) return messageOf(error)
  const adviceText = isSafeToRepeat && error.outcome === 'unknown' ? undefined : adviceByCode[error.code]
  return `${error.detail.replace(/\.$/, '')}.${adviceText === undefined ? '' : ` ${adviceText}`}`
}

const adviceByCode: { readonly [Code in TrivetError['code']]?: string } = {
  'no-leader': 'Open the page at another member, or start the members that are down.',
  'not-ready': 'Try again, or open the page at another member.',
  'outcome-unknown': 'The change may still take effect. Check before you retry.',
  'storage-full': 'Free disk space or delete keys; deleting still works.',
  'quorum-at-risk': 'First start the members that are down.',
}
