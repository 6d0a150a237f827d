// Addresses as people write them: HTTP addresses, host and port, and TCP multiaddrs.

import { isIP, isIPv4, isIPv6 } from 'node:net'

export type HostAndPort = { readonly host: string; readonly port: number }

/** Messages between nodes carry no longer address. */
const maxAddressLength = 2048

/** The host of a TCP multiaddr; undefined for anything else. */
export function multiaddrHost(text: string): string | undefined {
  const match = /^\/(ip4|ip6|dns|dns4|dns6)\/([^/]+)\/tcp\/(\d{1,5})$/.exec(text)
  if (match === null) return undefined
  const [, protocol, host = '', port] = match
  if (!isPort(Number(port))) return undefined
  if (protocol === 'ip4') return isIPv4(host) ? host : undefined
  if (protocol === 'ip6') return isIPv6(host) ? host : undefined
  return isHostName(host) ? host : undefined
}

/** The host and port of a multiaddr that `multiaddrHost` accepts. */
export function multiaddrTarget(text: string): string {
  const [, , host = '', , port = ''] = text.split('/')
  return `${host}:${port}`
}

export function parseAddress(
  text: string,
): (HostAndPort & { readonly origin: string; readonly isHttps: boolean }) | undefined {
  if (text.length > maxAddressLength) return undefined
  if (!/^https?:\/\/[^/?#@\s]+\/?$/.test(text) || !URL.canParse(text)) return undefined
  const url = new URL(text)
  const isHttps = url.protocol === 'https:'
  const port = url.port === '' ? (isHttps ? 443 : 80) : Number(url.port)
  const host = url.hostname.replace(/^\[(.*)\]$/, '$1')
  return isPort(port) ? { host, port, origin: url.origin, isHttps } : undefined
}

export function parseHostAndPort(text: string): HostAndPort | undefined {
  const match = /^(?:\[([^\]]+)\]|([^:[\]\s]+)):(\d{1,5})$/.exec(text)
  if (match === null) return undefined
  const [, ip6, name, digits] = match
  const port = Number(digits)
  if (!isPort(port)) return undefined
  if (ip6 !== undefined) return isIPv6(ip6) ? { host: ip6, port } : undefined
  return name !== undefined && (isIP(name) === 4 || isHostName(name)) ? { host: name, port } : undefined
}

function isPort(port: number): boolean {
  return Number.isInteger(port) && port >= 1 && port <= 65_535
}

/** A name that ends in a part of digits only would be an address with a typing error. */
function isHostName(text: string): boolean {
  return text.length <= 253 && /^([A-Za-z0-9_-]{1,63}\.)*[A-Za-z0-9_-]*[A-Za-z][A-Za-z0-9_-]*\.?$/.test(text)
}

export function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || (isIPv4(host) && host.startsWith('127.'))
}

/** Whether an address means any address of a machine, or many machines. A node can listen on it, but cannot be reached at it. */
function isAnywhere(host: string): boolean {
  if (isIPv4(host)) return /^(0|22[4-9]|23\d|24\d|25\d)\./.test(host)
  if (!isIPv6(host)) return false
  // The form that browsers use, in which `0:0::0` is `::`.
  const canonical = new URL(`http://[${host}]`).hostname
  return canonical === '[::]' || canonical === '[::ffff:0:0]' || canonical.startsWith('[ff')
}

/**
 * Whether nodes at the other addresses can reach this one. It is an HTTP address or a multiaddr. `0.0.0.0` leads every node to its own
 * machine, which is right only if all are on the same one.
 */
export function isReachedFrom(others: readonly string[], address: string): boolean {
  const hostOf = (text: string) => parseAddress(text)?.host ?? multiaddrHost(text) ?? ''
  return (
    !isAnywhere(hostOf(address)) || others.map(hostOf).every((host) => isAnywhere(host) || isLoopback(host))
  )
}

/**
 * The address where clients reach a listener of a node. It has the host at which they reach the node, because a node often listens at
 * `0.0.0.0`. A listener on loopback keeps its address, because only its own machine reaches it.
 */
export function reachedAt(http: string, { host, port }: HostAndPort): HostAndPort {
  return { host: isLoopback(host) ? host : (parseAddress(http)?.host ?? host), port }
}

export function hostAndPortText({ host, port }: HostAndPort): string {
  return isIPv6(host) ? `[${host}]:${port}` : `${host}:${port}`
}

/** Whether this is an address for clients, such as `http://127.0.0.1:7001`. */
export function isHttpAddress(text: string): boolean {
  return parseAddress(text) !== undefined
}

/** Whether this is an address for peers, such as `/ip4/127.0.0.1/tcp/7101`. */
export function isPeerAddress(text: string): boolean {
  return multiaddrHost(text) !== undefined
}
