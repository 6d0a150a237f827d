// The CLUSTER commands, which tell clients where the other nodes are. The leader is reported as the master of
// all hash slots, and the other nodes as its replicas. Cluster clients then send their writes straight to the
// leader, which saves forwarding them.

import { hash } from 'node:crypto'
import type { ClusterStatus, MemberStatus } from '../../node/status-api.ts'
import { RedisError } from '../resp/errors.ts'
import type { RedisReply } from '../resp/reply.ts'

const slotCount = 16_384

/** A cluster member, with the address at which Redis clients reach it. */
type RedisMember = {
  readonly id: string
  readonly host: string
  readonly port: number
  readonly isSelf: boolean
}

/**
 * Returns the members that serve Redis. Clients will treat the first member as the master, so the leader
 * comes first. If the leader is unknown or does not serve Redis, this node comes first instead, because it
 * can forward writes.
 */
function redisMembers({ members, leader }: ClusterStatus): readonly [RedisMember, ...RedisMember[]] {
  const toRedisMember = (member: MemberStatus): readonly RedisMember[] => {
    const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(member.redis ?? '') ?? []
    if (host === undefined) return []
    return [{ id: nodeIdOf(member), host, port: Number(port), isSelf: member.self }]
  }
  const isLeader = ({ id }: MemberStatus) => id === leader
  const [slotOwner, ...otherMembers] = [
    ...members.filter(isLeader).flatMap(toRedisMember),
    ...members.filter((member) => !isLeader(member) && member.self).flatMap(toRedisMember),
    ...members.filter((member) => !isLeader(member) && !member.self && member.healthy).flatMap(toRedisMember),
  ]
  if (slotOwner === undefined)
    throw new RedisError('ERR This node does not know its Redis address yet: try again')
  return [slotOwner, ...otherMembers]
}

/** The id of a node, 40 hex digits as in Redis. */
function nodeIdOf({ peer }: MemberStatus): string {
  return hash('sha1', peer)
}

export function clusterShards(status: ClusterStatus): RedisReply {
  const nodes = redisMembers(status).map(
    ({ id, host, port }, at) =>
      new Map<string, RedisReply>([
        ['id', id],
        ['port', port],
        ['ip', host],
        ['endpoint', host],
        ['role', at === 0 ? 'master' : 'replica'],
        ['replication-offset', status.revision],
        ['health', 'online'],
      ]),
  )
  return [
    new Map<string, RedisReply>([
      ['slots', [0, slotCount - 1]],
      ['nodes', nodes],
    ]),
  ]
}

export function clusterNodes(status: ClusterStatus): string {
  const [slotOwner, ...replicas] = redisMembers(status)
  const nodeLine = ({ id, host, port, isSelf }: RedisMember, role: string, rest: string) =>
    `${id} ${host}:${port}@0 ${isSelf ? 'myself,' : ''}${role} 0 0 ${status.term} connected${rest}\n`
  return [
    nodeLine(slotOwner, 'master -', ` 0-${slotCount - 1}`),
    ...replicas.map((otherMember) => nodeLine(otherMember, `slave ${slotOwner.id}`, '')),
  ].join('')
}

export function clusterInfo({ leader, members, term }: ClusterStatus): string {
  const hasLeader = leader !== undefined
  return [
    `cluster_state:${hasLeader ? 'ok' : 'fail'}`,
    `cluster_slots_assigned:${slotCount}`,
    `cluster_slots_ok:${hasLeader ? slotCount : 0}`,
    'cluster_slots_pfail:0',
    `cluster_slots_fail:${hasLeader ? 0 : slotCount}`,
    `cluster_known_nodes:${members.length}`,
    'cluster_size:1',
    `cluster_current_epoch:${term}`,
    `cluster_my_epoch:${term}`,
    '',
  ].join('\r\n')
}

export function clusterSlots(status: ClusterStatus): RedisReply {
  return [
    [0, slotCount - 1, ...redisMembers(status).map(({ host, port, id }) => [host, port, id, new Map()])],
  ]
}

/**
 * Builds the push message that this node sends at shutdown. The message tells a node-redis cluster client to
 * move to another node once its pending replies have arrived. Returns undefined if there is no other node.
 *
 * The usual `MOVED` reply would not work: node-redis then drops the commands that are in flight, and
 * non-cluster clients treat it as an error.
 */
export function migrationNotice(status: ClusterStatus): RedisReply | undefined {
  if (!status.members.some(({ self, redis }) => self && redis !== undefined)) return undefined
  // node-redis cannot parse an IPv6 address in this message.
  const members = redisMembers(status).filter(({ host }) => !host.includes(':'))
  const thisMember = members.find(({ isSelf }) => isSelf)
  const otherMember = members.find(({ isSelf }) => !isSelf)
  if (thisMember === undefined || otherMember === undefined) return undefined
  const ownAddress = `${thisMember.host}:${thisMember.port}`
  const targetAddress = `${otherMember.host}:${otherMember.port}`
  // The message's id depends only on the node and the process, so every thread sends the same id. A client
  // with several connections then recognizes the duplicates, and moves only once.
  const id = hash('sha1', `${thisMember.id} ${process.pid} ${performance.timeOrigin}`, 'buffer').readUIntBE(
    0,
    6,
  )
  // The goal is to move all hash slots to the target node. But node-redis ignores a move to a node that it
  // knows as a replica. So a dummy move from the target to this node comes first, which makes node-redis
  // forget that the target is a replica. If node-redis does not know the target as a replica, it skips the
  // dummy move.
  const slotMoves = [
    [targetAddress, ownAddress, '0'],
    [ownAddress, targetAddress, `0-${slotCount - 1}`],
  ]
  return { messages: [['SMIGRATED', id, slotMoves]] }
}

export function ownNodeId({ members }: ClusterStatus): RedisReply {
  const ownMember = members.find(({ self }) => self)
  return ownMember === undefined ? null : nodeIdOf(ownMember)
}

/**
 * Returns the Redis Cluster hash slot of a key. If the key contains text in braces (a hash tag), only that
 * text is hashed. Clients use hash tags to give related keys the same slot.
 */
export function slotOf(key: Buffer): number {
  const openBraceIndex = key.indexOf('{')
  const closeBraceIndex = key.indexOf('}', openBraceIndex + 1)
  const hasHashTag = openBraceIndex !== -1 && closeBraceIndex > openBraceIndex + 1
  let crc = 0
  // CRC-16 with the polynomial 0x1021, as the Redis Cluster specification defines it.
  for (const byte of hasHashTag ? key.subarray(openBraceIndex + 1, closeBraceIndex) : key) {
    crc ^= byte << 8
    for (let bit = 0; bit < 8; bit++) crc = (crc & 0x8000) === 0 ? crc << 1 : (crc << 1) ^ 0x1021
    crc &= 0xffff
  }
  return crc % slotCount
}
