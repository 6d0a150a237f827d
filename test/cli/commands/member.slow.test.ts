// Tests the `trivet member` commands: their requests, their progress output, and their exit status.

import { Writable } from 'node:stream'
import { beforeEach, describe, expect, it } from 'vitest'
import { learnerProgress } from '../../../src/cli/commands/member.ts'
import { ProgressBar } from '../../../src/cli/progress-bar.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { trivet } from '../../support/cli-process.ts'
import { fakeStore } from '../../support/fake-cluster.ts'

const { api, server } = await fakeStore()
const { node } = api
const peer = '12D3KooWJ6ghkpSQ5Gjy38sLbtBqSSFSM9yhYJKN6G9qEFRXXP4U'

beforeEach(() => {
  node.members = [1, 2, 3].map((number) => ({
    id: `n${number}`,
    peer: `12D3KooWn${number}`,
    http: `http://127.0.0.1:700${number}`,
    p2p: `/ip4/127.0.0.1/tcp/710${number}`,
    role: 'voter',
  }))
})

// In this fake, a new learner is four entries behind at the first status request, and a voter at the second.
const describeCluster = node.cluster.bind(node)
node.cluster = () => {
  const { members, ...cluster } = describeCluster()
  const requests = server.seen.slice(server.seen.findLastIndex(({ method }) => method === 'POST') + 1)
  const promoted = requests.length > 1 ? ({ voter: true, role: 'follower' } as const) : {}
  return {
    ...cluster,
    members: members.map((member) => ({ ...member, commitIndex: 90, lastApplied: 86, ...promoted })),
  }
}

const address = ['--http', 'http://10.0.0.4:7001', '--p2p', '/ip4/10.0.0.4/tcp/7101', '--peer', peer]

async function run(...args: string[]) {
  const env = { TRIVET_ENDPOINTS: server.url, TRIVET_TOKEN: 'secret' }
  const { status, stdout, stderr } = await trivet(['member', ...args], { env })
  return { status, stdout: stdout.toString(), stderr }
}

describe('trivet member', () => {
  it('adds a learner, shows its progress, and exits when it is a voter', async () => {
    expect(await run('add', 'n4', ...address)).toEqual({
      status: 0,
      stdout: 'n4 is a voter\n',
      stderr: 'n4: disk-low\nn4 is 4 entries behind, 95 %\n',
    })
    expect(node.members.map(({ id }) => id)).toEqual(['n1', 'n2', 'n3', 'n4'])
  })

  it('does not wait for the new member with --no-wait, and prints the response with --json', async () => {
    expect(await run('add', 'n4', ...address, '--no-wait', '--json')).toEqual({
      status: 0,
      stdout: `{"id":"n4","peer":"${peer}"}\n`,
      stderr: '',
    })
  })

  it('replaces a member with a new node of the same name', async () => {
    expect(await run('replace', 'n2', ...address, '--no-wait')).toMatchObject({
      status: 0,
      stdout: 'n2 is a learner\n',
    })
    expect(node.members.find(({ id }) => id === 'n2')?.peer).toBe(peer)
  })

  it('adds a read replica, lists it, and promotes it', async () => {
    expect((await run('add', 'r1', ...address, '--read-only', '--no-wait')).stdout).toBe(
      'r1 is a read replica\n',
    )
    expect((await run('list')).stdout).toMatch(/^r1 .* read replica /m)
    expect(await run('promote', 'r1')).toMatchObject({ status: 0, stdout: 'r1 is a voter\n' })
    expect(node.members.at(-1)).not.toHaveProperty('readOnly')
  })

  it('removes a member', async () => {
    expect(await run('remove', 'n2')).toEqual({ status: 0, stdout: 'n2 is removed\n', stderr: '' })
    expect(server.seen.at(-1)?.path).toBe('/v1/cluster/members/n2')
  })

  it('prints the error code and message, and exits with 1, if the cluster refuses a membership change', async () => {
    expect(await run('remove', 'n9')).toEqual({
      status: 1,
      stdout: '',
      stderr: expect.stringMatching(/^not-found: .+\n$/),
    })
    expect(await run('add', 'n3', ...address)).toMatchObject({
      status: 1,
      stderr: expect.stringMatching(/^member-exists: .+\n$/),
    })
  })

  it('names a missing required flag, and exits with 2', async () => {
    const { status, stderr } = await run('add', 'n4')
    expect({ status, stderr }).toMatchObject({ status: 2, stderr: expect.stringContaining('--http') })
  })

  it.each(['add', 'replace', 'remove'])(
    'prints help with an example for each subcommand: %s',
    async (command) => {
      const { stdout } = await run(command, '--help')
      expect(stdout).toContain(`Example:\n  trivet member ${command} n`)
    },
  )
})

describe('the catch-up progress of a new member', () => {
  function stream(isTTY: boolean) {
    const written: string[] = []
    const writable = new Writable({
      decodeStrings: false,
      write(text, _encoding, done) {
        written.push(String(text))
        done()
      },
    })
    return Object.assign(writable, { written, isTTY, columns: 50 })
  }

  it('is shown as a bar on a terminal, and the bar is erased at the end', () => {
    const to = stream(true)
    const progress = new ProgressBar({ stream: to, now: () => 0 })
    progress.show('n4 is 10 entries behind', 0.5)
    expect(to.written.join('')).toContain(`[${'#'.repeat(15)}${'-'.repeat(15)}] 50 % n4 is 10 en`)
    progress.end()
    const after = to.written.join('')
    // These escape sequences move to the beginning of the line, and erase it.
    expect(after.endsWith('\u001b[1G\u001b[2K')).toBe(true)
    expect(after).not.toContain('\n')
  })

  it('draws only the last of many quick changes, also if no other change follows', async () => {
    const to = stream(true)
    const progress = new ProgressBar({ stream: to, now: () => 0 })
    const drawn = () => to.written.flatMap((text) => /at \d+/.exec(text) ?? [])
    for (let at = 0; at <= 100; at++) progress.show(`at ${at}`, at / 100)
    await eventually(() => expect(drawn()).toEqual(['at 0', 'at 100']))
    progress.end()
  })

  it("leaves the terminal's line wrapping on, because Ctrl-C may end the command at any time", () => {
    const to = stream(true)
    const progress = new ProgressBar({ stream: to, now: () => 0 })
    progress.show('n4 is 10 entries behind', 0.5)
    progress.end()
    expect(to.written.join('')).not.toContain('\u001b[?7l')
  })

  it('is narrower than the terminal, because a line that wraps could not be erased', () => {
    const to = Object.assign(stream(true), { columns: 40 })
    const progress = new ProgressBar({ stream: to, now: () => 0 })
    progress.show('n4 is 10 entries behind', 0.5)
    progress.end()
    expect(to.written.find((text) => text.startsWith('[#'))).toHaveLength(39)
  })

  it('is shown as one line every few seconds if the output is not a terminal', () => {
    const to = stream(false)
    let now = 0
    const progress = new ProgressBar({ stream: to, now: () => now })
    for (now = 0; now <= 6000; now += 500) progress.show(`at ${now}`, now / 10_000)
    expect(to.written).toEqual(['at 0, 0 %\n', 'at 3000, 30 %\n', 'at 6000, 60 %\n'])
    progress.show('all', 1)
    progress.finish()
    progress.finish()
    expect(to.written.slice(3)).toEqual(['all, 100 %\n'])
  })

  it.each([
    [{ totalBytes: 2 ** 32 }, 'n4 receives a snapshot: 1.0 GiB of 4.0 GiB', 0.25],
    [{}, 'n4 receives a snapshot: 1.0 GiB', undefined],
    [{ isVerifying: true }, 'n4 is verifying its snapshot', undefined],
  ])('follows a snapshot with %o', (fields, message, completedFraction) => {
    const snapshot = { index: 190, receivedBytes: 2 ** 30, isVerifying: false, ...fields }
    const learner = { id: 'n4', role: 'learner', lastApplied: 0, snapshot } as const
    expect(learnerProgress({ members: [{ commitIndex: 200 }] }, learner)).toEqual({
      message,
      completedFraction,
    })
  })

  it('distinguishes an unreachable learner from a lagging one', () => {
    const members = [{ commitIndex: 200 }, { commitIndex: 150 }]
    expect(learnerProgress({ members }, { id: 'n4', role: 'unknown' })).toEqual({
      message: 'waiting for n4 to connect: is it running?',
      completedFraction: undefined,
    })
    expect(learnerProgress({ members }, { id: 'n4', role: 'learner', lastApplied: 50 })).toEqual({
      message: 'n4 is 150 entries behind',
      completedFraction: 0.25,
    })
  })
})
