// The disruptions that hit all clients in the middle of a run, and the errors that the SDK may then report.

import { setTimeout as sleep } from 'node:timers/promises'
import type { ErrorCode } from '../../../src/protocol/errors.ts'
import type { Random } from '../../../src/testing/simulator/random.ts'
import type { Network } from './routes.ts'
import { configuredToken, nodes, type Site } from './site.ts'

export type Event = {
  /** Describes the event and its random choices, for the failure report. */
  readonly description: string
  /** The error codes that a call may fail with, if it overlaps the event. */
  readonly errors: readonly ErrorCode[]
  /** Whether every lock and lease must survive. */
  readonly keepsLeases: boolean
  /** The clients' `token` option. Default: the secret of the service token, as a text. */
  readonly token?: string | (() => string)
  /** Runs the event, and resolves when the disruption is over. */
  readonly happen: () => Promise<void>
}

type Context = {
  readonly site: Site
  readonly network: Network
  readonly random: Random
  readonly secret: string
  /** The network delay between the clients and the cluster, in each direction. */
  readonly delayMs: number
}

export const serviceToken = { name: 'service', stores: ['default'] }

const forever = Number.POSITIVE_INFINITY

const outage: readonly ErrorCode[] = ['deadline-exceeded', 'no-leader', 'not-ready', 'outcome-unknown']

export const events = {
  failover({ site, network, random }) {
    const freezes = random.happens(0.7)
    const noticedMs = random.pick([1000, 1000, 10_000])
    return {
      description: `the leader ${freezes ? 'freezes' : 'is killed'}, which balancers notice after ${noticedMs} ms`,
      errors: outage,
      // A balancer that notices the freeze late may send every new connection to the frozen node again.
      keepsLeases: !freezes || noticedMs === 1000,
      async happen() {
        const leader = await site.cluster.leader()
        if (freezes) site.cluster.pause(leader)
        else await site.cluster.kill(leader)
        await sleep(noticedMs)
        network.healthy = nodes.filter((node) => node !== leader)
        await site.cluster.leader()
        // The resumed node then handles the requests that were waiting at it.
        if (noticedMs > 1000) site.cluster.resume(leader)
      },
    }
  },

  'silent connection'({ network, random, delayMs }) {
    const ms = random.pick([forever, forever, 1400, 2600, 6000])
    return {
      description: `all open connections fall silent ${ms === forever ? 'for good' : `for ${ms} ms`}`,
      // Three silent endpoints leave a call an eighth of its timeout, which is too little to connect from far
      // away.
      errors: delayMs < 100 ? [] : outage,
      keepsLeases: true,
      async happen() {
        network.silence()
        if (ms === forever) return
        await sleep(ms)
        network.endSilence()
      },
    }
  },

  'lost response'({ network, random }) {
    const ms = random.pick([300, 1500, 7000])
    return {
      description: `writes lose their responses for ${ms} ms`,
      errors: ms < 5000 ? [] : outage,
      keepsLeases: ms < 5000,
      async happen() {
        network.loseResponses(ms)
        await sleep(ms)
      },
    }
  },

  'new secret'({ site, network, random, secret, delayMs }) {
    const way = random.pick(['in time', 'late', 'of another token', 'of another token'] as const)
    const revokes = way === 'of another token' && random.happens(0.7)
    return {
      description: `the token function gets a secret ${way} while responses are lost${revokes ? ', and the first is revoked' : ''}`,
      errors: (
        {
          'in time': [],
          late: ['unauthenticated', 'outcome-unknown'],
          'of another token': ['outcome-unknown', 'no-such-lease', 'access-denied'],
        } as const
      )[way],
      // A lease belongs to the token that created it.
      keepsLeases: way === 'in time',
      token: () => secret,
      async happen() {
        const next = await (way === 'of another token'
          ? site.admin.mintToken({ ...serviceToken, name: 'next' })
          : site.admin.rotateToken(serviceToken.name, way === 'late' ? {} : { overlap: '10s' }))
        if (way === 'late') await sleep(random.pick([500, 6000]))
        // The revocation lets first attempts with the old secret arrive, because the SDK asks for a new secret
        // only after a wait or a retry. Their responses stay lost, so their retries meet the revocation.
        const arrivalMs = revokes ? 200 + 6 * delayMs : 0
        network.loseResponses(1500 + arrivalMs)
        await sleep(1000)
        secret = next.secret
        if (revokes) {
          await sleep(arrivalMs)
          await site.admin.revokeToken(serviceToken.name)
        }
        await sleep(500)
      },
    }
  },

  restore({ site, network, random, secret }) {
    const tokens = {
      'only the backup has': secret,
      'a function returns': () => secret,
      'the empty cluster knows': configuredToken,
    }
    const [which, token] = random.pick(Object.entries(tokens))
    return {
      description: `all disks are lost and restored, with a secret that ${which}`,
      errors: [...outage, 'unauthenticated', 'no-such-lease'],
      keepsLeases: false,
      token,
      async happen() {
        const backup = await site.backUp()
        await sleep(2000)
        site.isLost = true
        network.setDown(true)
        await sleep(200)
        await site.loseDisks()
        // Waits until every call has timed out, because a write into the empty cluster would rightly block
        // the restore.
        await sleep(11_000)
        await site.startEmpty()
        network.setDown(false)
        await sleep(6000)
        await site.restore(backup)
      },
    }
  },
} satisfies Record<string, (context: Context) => Event>

export type EventName = keyof typeof events
