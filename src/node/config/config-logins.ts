// The rules of a configuration file by which a JWT logs in.

import { loginLimits } from '../../protocol/login.ts'
import { maxKeyBytes } from '../../store/model/bounds.ts'
import { isName } from '../../store/model/names.ts'
import type { Grant } from '../../store/model/types.ts'
import { isLoopback } from '../model/addresses.ts'
import type { ConfigReader, ConfigValue, Environment, TextRule } from './config-reader.ts'
import { readGrant } from './config-stores.ts'

export type Issuer =
  | { readonly type: 'openid'; readonly url: string }
  /** `apiServer` is undefined outside a pod. `account` is the directory with the pod's token and CA. */
  | { readonly type: 'kubernetes'; readonly apiServer: string | undefined; readonly account: string }

/** Times are in milliseconds. */
export type LoginRule = {
  /** Also the name of the token that mints for the rule. */
  readonly name: string
  readonly issuer: Issuer
  readonly audience: string
  /** Each of these claims must have one of its values. */
  readonly require: readonly (readonly [claim: string, values: readonly string[]])[]
  /** Their prefixes may contain `subjectMark`. */
  readonly grants: readonly Grant[]
  /** The life of a secret. */
  readonly ttl: number
  /** A subject's token ends so long after its last login. */
  readonly forget: number | undefined
}

export const subjectMark = '{sub}'

const minute = 60_000
const defaultTtl = 15 * minute
const maxGrants = 100

const nameRule: TextRule = {
  expected: `a name of lower-case letters, digits, - and _, at most ${loginLimits.ruleLength} characters`,
  test: (text) => isName(text) && text.length <= loginLimits.ruleLength,
}

const issuerRule: TextRule = {
  expected: 'kubernetes, or an https URL without a user or query (http only on loopback)',
  test: (text) => {
    const url = /^https?:\/\/[^\s?#@\\]+$/.test(text) ? URL.parse(text) : null
    if (url === null) return text === 'kubernetes'
    return url.protocol === 'https:' || isLoopback(url.hostname.replace(/^\[|\]$/g, ''))
  },
}

const valueRule: TextRule = { expected: 'a text that is not empty', test: (text) => text !== '' }

/** Where a pod finds the API server of its Kubernetes, and its credentials for it. */
export function kubernetesOf(env: Environment): Extract<Issuer, { type: 'kubernetes' }> {
  const { KUBERNETES_SERVICE_HOST: host = '', KUBERNETES_SERVICE_PORT: port = '443' } = env
  const apiServer = host === '' ? undefined : `https://${host.includes(':') ? `[${host}]` : host}:${port}`
  return { type: 'kubernetes', apiServer, account: '/var/run/secrets/kubernetes.io/serviceaccount' }
}

/** Returns the rules that are valid. For every other one an error is noted. */
export function readLogins(reader: ConfigReader, field: ConfigValue, env: Environment): readonly LoginRule[] {
  const items = reader.isPresent(field) ? (reader.items(field) ?? []) : []
  if (items.length > loginLimits.rules)
    reader.addError(field, `expected at most ${loginLimits.rules} rules, found ${items.length}`)
  const rules = new Map<string, LoginRule>()
  for (const item of items) {
    const rule = readRule(reader, item, env)
    if (rule === undefined) continue
    if (rules.has(rule.name)) reader.addError(item, `expected a name of its own, found ${rule.name} again`)
    rules.set(rule.name, rule)
  }
  return [...rules.values()]
}

function readRule(reader: ConfigReader, item: ConfigValue, env: Environment): LoginRule | undefined {
  const fields = reader.fields(item, ['name', 'issuer', 'audience', 'require', 'stores', 'ttl', 'forget'])
  if (fields === undefined) return undefined
  const name = reader.text(fields.name, nameRule)
  const url = reader.text(fields.issuer, issuerRule)
  const audience = reader.text(fields.audience, valueRule)
  const require = readRequired(reader, fields.require)
  const grants = readGrants(reader, fields.stores)
  const ttl = reader.duration(fields.ttl, { min: 1000, max: 60 * minute }) ?? defaultTtl
  const forget = reader.duration(fields.forget, { min: ttl, max: 365 * 24 * 60 * minute })
  // These two claims are the same for all whom the issuer knows, and a public provider knows everybody.
  const isForAll = require.every(([claim]) => claim === 'iss' || claim === 'aud')
  if (isForAll && !grants.every(hasSubject)) {
    reader.addError(
      fields.require,
      `expected claims that say who may log in, such as sub, unless every grant has ${subjectMark} in its prefix`,
    )
  }
  if (name === undefined || url === undefined || audience === undefined) return undefined
  const issuer = url === 'kubernetes' ? kubernetesOf(env) : ({ type: 'openid', url } as const)
  return { name, issuer, audience, require, grants, ttl, forget }
}

function readRequired(reader: ConfigReader, field: ConfigValue): LoginRule['require'] {
  const entries = reader.isPresent(field) ? (reader.entries(field) ?? []) : []
  return entries.map(([claim, at]) => {
    const items = reader.isList(at) ? (reader.items(at) ?? []) : [at]
    if (items.length === 0) reader.addError(at, 'expected at least one value, found none')
    return [claim, items.flatMap((item) => reader.text(item, valueRule) ?? [])]
  })
}

function readGrants(reader: ConfigReader, field: ConfigValue): readonly Grant[] {
  const items = reader.items(field)
  if (items === undefined) return []
  if (items.length === 0 || items.length > maxGrants)
    reader.addError(field, `expected 1 to ${maxGrants} grants, found ${items.length}`)
  return items.flatMap((item) => {
    const grant = readGrant(reader, item)
    const longest =
      grant?.prefix?.replaceAll(`${subjectMark}/`, `${'x'.repeat(loginLimits.subjectBytes)}/`) ?? ''
    // Without the slash, the prefix of `ann` would contain that of `anna`.
    if (/[{}]/.test(longest))
      reader.addError(item, `expected no other placeholder than ${subjectMark}, and a slash right after it`)
    else if (Buffer.byteLength(longest) > maxKeyBytes)
      reader.addError(item, `expected a prefix of at most ${maxKeyBytes} bytes with the longest subject`)
    return grant ?? []
  })
}

export function hasSubject({ prefix = '' }: Grant): boolean {
  return prefix.includes(subjectMark)
}
