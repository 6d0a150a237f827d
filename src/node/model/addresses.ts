// Parses and checks the addresses that operators configure: HTTP URLs, `host:port` pairs, and TCP multiaddrs.

import { isIP, isIPv4, isIPv6 } from 'node:net'

export type HostAndPort = { readonly host: string; readonly port: number }

/** The longest address that a message between nodes can carry, in characters. */
const maxAddressLength = 2048

/** The host of a TCP multiaddr. Undefined if the text is not a valid TCP multiaddr. */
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

/**
 * Whether the text is a DNS name. A last label of only digits is rejected, because that is probably a
 * mistyped IP address.
 */
function isHostName(text: string): boolean {
  return text.length <= 253 && /^([A-Za-z0-9_-]{1,63}\.)*[A-Za-z0-9_-]*[A-Za-z][A-Za-z0-9_-]*\.?$/.test(text)
}

export function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || (isIPv4(host) && host.startsWith('127.'))
}

/**
 * Whether a host is a wildcard, multicast or reserved address. A node may listen on such an address, but
 * other nodes cannot connect to it.
 */
function isWildcardOrMulticast(host: string): boolean {
  if (isIPv4(host)) return /^(0|22[4-9]|23\d|24\d|25\d)\./.test(host)
  if (!isIPv6(host)) return false
  // `URL` normalizes the address, for example `0:0::0` to `::`.
  const canonicalHost = new URL(`http://[${host}]`).hostname
  return canonicalHost === '[::]' || canonicalHost === '[::ffff:0:0]' || canonicalHost.startsWith('[ff')
}

/**
 * Whether nodes at the `otherAddresses` can reach `address`, which is an HTTP URL or a multiaddr. A wildcard
 * address such as `0.0.0.0` connects each node to its own machine. So it is reachable only if all nodes run
 * on the same machine.
 */
export function isReachableFrom(otherAddresses: readonly string[], address: string): boolean {
  const hostOf = (text: string) => parseAddress(text)?.host ?? multiaddrHost(text) ?? ''
  return (
    !isWildcardOrMulticast(hostOf(address)) ||
    otherAddresses.map(hostOf).every((host) => isWildcardOrMulticast(host) || isLoopback(host))
  )
}

/**
 * The address at which clients reach another listener of a node, such as its Redis port. The listener's own
 * host is often `0.0.0.0`, which is useless to clients, so the host of the node's HTTP address replaces it. A
 * loopback host is kept, because the listener is not reachable at any other address.
 */
export function clientAddressOf(http: string, { host, port }: HostAndPort): HostAndPort {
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
