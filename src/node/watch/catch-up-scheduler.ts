// Decides which watch stream reads the next page of past changes (`safety.md`, rule 24).
//
// A node reads one page at a time for all its streams, because after a large revision they would otherwise
// fill every turn of the event loop. A stream passes two queues for each page:
//
// 1. It waits for one of its team's few slots, and only then reserves memory for the page. The memory budget
//    counts per token, so without slots the waiting streams of a team with many tokens would reserve the
//    whole budget. Within a team, streams are grouped by the revision at which they began to read, and the
//    groups are served round-robin. So the watchers of one large revision form a single group.
// 2. It waits for the read itself. Teams are served round-robin.

import type { Clock } from '../../runtime/clock.ts'
import { FairQueue } from '../../runtime/fair-queue.ts'

/**
 * How many watch streams of one team (a tenant) may work on a page of past changes at a time. With two, one
 * stream can reserve memory while the other reads.
 */
const pageSlotsPerTeam = 2

/**
 * A watch stream that has waited this many milliseconds for memory lets the next stream of its team go ahead.
 * Memory is limited per token, and the next stream's token may still have some.
 */
const maxMemoryWaitInSlotMs = 1000

/**
 * While more watch streams are waiting, the scheduler pauses after each page so that other work can run. The
 * pause lasts this many turns of the event loop or this many milliseconds, whichever ends first. On an idle
 * node the turns take almost no time.
 */
const pauseAfterPage = { turns: 8, ms: 20 } as const

/** If reading a page or flushing the state takes this many milliseconds, the disk counts as hanging. */
const diskStallMs = 5000

/** A stream's position in the scheduler's queues, for one page. */
export type PageReadTicket = {
  readonly team: string
  readonly token: string
  /**
   * Resolves when this stream may begin its page. Only a few streams of one team (a tenant) may do so at a
   * time. The stream then reserves memory, and calls `read`.
   */
  readonly mayReserveMemory: PromiseWithResolvers<void>
}

type TeamQueue = {
  readonly waitingTickets: FairQueue<PageReadTicket>
  /**
   * The team's streams that may now reserve memory for a page, each with the time at which it got that slot.
   */
  readonly slotGrantedAtByTicket: Map<PageReadTicket, number>
}

/** Reads a page, and resolves with true if the page was small. Never rejects. */
type PageReader = () => Promise<boolean>

type CatchUpSchedulerOptions = {
  readonly clock: Clock
  /**
   * Returns a promise that resolves when the state machine has applied the large command in progress, or
   * undefined if there is none. All writes wait for that command, so catch-up reads pause. Never rejects.
   */
  readonly waitForApply: () => Promise<void> | undefined
}

export class CatchUpScheduler {
  readonly #options: CatchUpSchedulerOptions
  /** The teams that have a slot or wait for one, by name. */
  readonly #teams = new Map<string, TeamQueue>()
  readonly #readQueue = new FairQueue<PageReadTicket>()
  /** The read function of each ticket whose read waits or runs. */
  readonly #pageReaders = new Map<PageReadTicket, PageReader>()
  #isRunning = false
  /**
   * The ticket of the watch stream that is reading a page. The ticket stays at the head of `#readQueue` until
   * the pause after that page ends. So another team that arrives during the pause is served before this
   * team's next stream.
   */
  #currentTicket: PageReadTicket | undefined
  /** Resolves when the latest flush of the state to disk that a stream waits for has finished. */
  #latestFlush: Promise<unknown> = Promise.resolve()
  /** The flushes that streams wait for, with the time at which each wait began. The oldest is first. */
  readonly #pendingFlushes = new Map<Promise<unknown>, number>()
  /** When the current read began. Undefined between reads. */
  #readingSince: number | undefined

  constructor(options: CatchUpSchedulerOptions) {
    this.#options = options
  }

  /**
   * Whether the current read or a flush has taken so long that the waiting streams should resume on another
   * node.
   */
  get isStalled(): boolean {
    const now = this.#options.clock.monotonic()
    // A slow flush normally means that the disk hangs. Ignore flushes while a large command is being applied,
    // because they then wait for that command and not for the disk.
    const [flushingSince = now] =
      this.#options.waitForApply() === undefined ? this.#pendingFlushes.values() : []
    return now - Math.min(this.#readingSince ?? now, flushingSince) >= diskStallMs
  }

  /**
   * Registers a flush of applied changes to disk, which a watch stream needs before it can read. The
   * scheduler then pauses between pages until the flush has finished. Otherwise the pages of other streams
   * would delay each step of the flush.
   */
  pauseForFlush(flush: Promise<unknown>): void {
    this.#pendingFlushes.set(flush, this.#options.clock.monotonic())
    // Ignore a failed flush here, because the waiting stream gets the error.
    this.#latestFlush = Promise.allSettled([flush]).then(() => this.#pendingFlushes.delete(flush))
  }

  /**
   * Queues a watch stream for one of its team's slots, which allows the stream to reserve memory for a page.
   * `revision` is the first revision that the stream needs. The caller must call `releaseTicket` afterwards.
   */
  requestSlot({ team, token }: Pick<PageReadTicket, 'team' | 'token'>, revision: number): PageReadTicket {
    const ticket = { team, token, mayReserveMemory: Promise.withResolvers<void>() }
    const teamQueue = this.#teams.get(team) ?? {
      waitingTickets: new FairQueue<PageReadTicket>(),
      slotGrantedAtByTicket: new Map(),
    }
    this.#teams.set(team, teamQueue)
    teamQueue.waitingTickets.push(String(revision), ticket)
    this.#grantSlots(team, teamQueue)
    return ticket
  }

  /**
   * Calls `readPage` when the ticket's team is next, and settles with its result. The promise never settles
   * if the ticket is released before that call. After a page for which `isSmall` is true, the scheduler
   * pauses for only one turn of the event loop.
   */
  read<Page>(
    ticket: PageReadTicket,
    readPage: () => Promise<Page>,
    isSmall: (page: Page) => boolean,
  ): Promise<Page> {
    const { promise, resolve } = Promise.withResolvers<Page>()
    this.#readQueue.push(ticket.team, ticket)
    this.#pageReaders.set(ticket, () => {
      const page = readPage()
      // The stream gets the error through `promise`.
      resolve(page)
      return page.then(isSmall, () => true)
    })
    if (!this.#isRunning) void this.#serveReads()
    return promise
  }

  /** Removes a ticket from the queues, and frees its slot. It may be called more than once. */
  releaseTicket(ticket: PageReadTicket): void {
    if (ticket !== this.#currentTicket) this.#readQueue.delete(ticket)
    this.#pageReaders.delete(ticket)
    const teamQueue = this.#teams.get(ticket.team)
    if (teamQueue === undefined) return
    teamQueue.waitingTickets.delete(ticket)
    teamQueue.slotGrantedAtByTicket.delete(ticket)
    this.#grantSlots(ticket.team, teamQueue)
  }

  /**
   * Frees the slots of streams that have waited too long for memory. Such streams may still call `read`. Call
   * this about every second.
   */
  tick(): void {
    const now = this.#options.clock.monotonic()
    const slots = [...this.#teams.values()].flatMap((team) => [...team.slotGrantedAtByTicket])
    for (const [ticket, slotGrantedAt] of slots) {
      if (this.#pageReaders.has(ticket) || now - slotGrantedAt < maxMemoryWaitInSlotMs) continue
      this.#grantWithoutSlots(ticket)
      this.releaseTicket(ticket)
    }
  }

  /**
   * Lets all waiting streams of this token go on without one of their team's slots. The token has no memory
   * left, so each of its streams would block a slot while it waits for memory, and delay the team's other
   * tokens.
   */
  #grantWithoutSlots({ team, token }: PageReadTicket): void {
    const waitingTickets = this.#teams.get(team)?.waitingTickets
    for (const ticket of waitingTickets ?? []) {
      if (ticket.token !== token) continue
      waitingTickets?.delete(ticket)
      ticket.mayReserveMemory.resolve()
    }
  }

  #grantSlots(team: string, { waitingTickets, slotGrantedAtByTicket }: TeamQueue): void {
    while (slotGrantedAtByTicket.size < pageSlotsPerTeam) {
      const ticket = waitingTickets.shift()
      if (ticket === undefined) break
      slotGrantedAtByTicket.set(ticket, this.#options.clock.monotonic())
      ticket.mayReserveMemory.resolve()
    }
    if (slotGrantedAtByTicket.size === 0) this.#teams.delete(team)
  }

  async #serveReads(): Promise<void> {
    this.#isRunning = true
    while (this.#readQueue.size > 0) {
      await this.#options.waitForApply()
      const ticket = this.#readQueue.peek()
      const read = ticket && this.#pageReaders.get(ticket)
      if (ticket === undefined || read === undefined) break
      this.#currentTicket = ticket
      this.#readingSince = this.#options.clock.monotonic()
      const wasSmallPage = await read()
      this.#readingSince = undefined
      this.releaseTicket(ticket)
      // Pause only if other streams are waiting. A single stream already lets other work run while it waits
      // for the disk and for its client.
      if (this.#teams.size > 0 || this.#pageReaders.size > 0) await this.#pause(wasSmallPage)
      this.#readQueue.shift()
      this.#currentTicket = undefined
    }
    this.#isRunning = false
  }

  async #pause(wasSmallPage: boolean): Promise<void> {
    const { clock } = this.#options
    // Always yield for one turn of the event loop, in which the stream sends its page.
    await clock.turn()
    if (wasSmallPage) return
    const pauseEndsAt = clock.monotonic() + pauseAfterPage.ms
    for (let turns = 0; turns < pauseAfterPage.turns && clock.monotonic() < pauseEndsAt; turns++)
      await clock.turn()
    await this.#latestFlush
    // One more turn lets the streams that waited for the flush join the queue.
    await clock.turn()
  }
}
