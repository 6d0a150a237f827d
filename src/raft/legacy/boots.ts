// Orders the lives of a member by boot numbers that follow the clock, as nodes before command version 9 do. It decides only about members
// whose logs the configuration does not name. It can fail if a clock is set back, or if a data directory is replaced by an older copy.

import type { Member } from '../types.ts'

/** So many boots are skipped after the loss of a log, because the last boot may be in the part that cannot be read. This is a day. */
const margin = 86_400

/** The boot of a start at `now`, in milliseconds since the epoch. It follows the clock, so that it grows even if the last one is lost. */
export function nextBoot(previous: number, now: number): number {
  return Math.max(previous + 1, Math.floor(now / 1000))
}

/** A boot above all those of a lost log, of which `known` is the highest that can be read. */
export function bootAfterLoss(known: number, now: number): number {
  return Math.max(known, Math.floor(now / 1000)) + margin
}

/** Whether a message under `boot` comes from an earlier life of the member than its demotion, or than the `latest` boot that was heard. */
export function isEarlierLife(member: Member | undefined, boots: { boot: number; latest: number }): boolean {
  return member?.log === undefined && boots.boot < Math.max(boots.latest, member?.since ?? 0)
}

/** Whether the member was demoted after it had lost its log at the boot `lostAt`. */
export function isDemotedSince(member: Member, lostAt: number): boolean {
  return member.log === undefined && member.since >= lostAt
}

/** A replica that lost its log may contradict its earlier promises. So it answers only a leader that counts nothing before `since`. */
export function mayAnswer(lostAt: number | undefined, since: number): boolean {
  return lostAt === undefined || since >= lostAt
}

/** An empty node joins only as a learner, because nobody could tell its new votes from those that it has forgotten. */
export function mayJoinEmpty(member: Member | undefined): boolean {
  return member?.voter === false
}
