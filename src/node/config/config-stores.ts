// Reads the stores and tokens of the configuration file, with which a new cluster is bootstrapped. Secrets
// are hashed as soon as they are read.

import { createHash } from 'node:crypto'
import { secretDescription, secretOf } from '../../protocol/secret.ts'
import { parseSize } from '../../protocol/size.ts'
import { maxKeyBytes, maxValueBytes } from '../../store/model/bounds.ts'
import { isDisplayName, isHolderId, isName } from '../../store/model/names.ts'
import {
  type SettingName,
  type StoreSettings,
  settingMaximums,
  settingNames,
} from '../../store/model/settings.ts'
import type { StoreDefinition } from '../../store/model/stores.ts'
import type { Grant, Principal, Token } from '../../store/model/tokens.ts'
import {
  type ConfigReader,
  type ConfigValue,
  type Fields,
  pathOfEarlierDuplicate,
  type TextRule,
  truePattern,
  valueIfWithinBounds,
} from './config-reader.ts'
import type { ListedToken } from './listed-tokens.ts'

const minSecretLength = 32
const maxStoresOrTokens = 10_000

const storeRule: TextRule = {
  expected: 'a store name of lower-case letters, digits, - and _, at most 63 characters',
  test: isName,
}

const tokenNameRule: TextRule = {
  expected: 'a name of 1 to 63 printable ASCII characters',
  test: isDisplayName,
}

const secretRule: TextRule = {
  expected: `a secret of at least ${minSecretLength} characters`,
  test: (text) => [...text].length >= minSecretLength && text.length <= 1_024,
  isSecret: true,
}

const prefixRule: TextRule = {
  expected: `a prefix of at most ${maxKeyBytes} bytes`,
  test: (text) => text.isWellFormed() && Buffer.byteLength(text) <= maxKeyBytes,
}

const holderIdRule: TextRule = { expected: 'an id of 1 to 128 visible ASCII characters', test: isHolderId }

const accessRule: TextRule = { expected: 'read or read-write', test: (text) => /^read(-write)?$/.test(text) }

/** Returns all stores of the file. The store `default` comes first, even if the file does not list it. */
export function readStores(
  reader: ConfigReader,
  field: ConfigValue,
  valueBytes: number,
): readonly StoreDefinition[] {
  const stores = new Map<string, StoreDefinition>([['default', { name: 'default' }]])
  const entries = reader.isPresent(field) ? reader.entries(field) : []
  for (const [name, entryField] of entries ?? []) {
    if (!isName(name))
      reader.addError(entryField, `expected ${storeRule.expected}, found ${JSON.stringify(name)}`)
    stores.set(name, readStore(reader, name, entryField, valueBytes))
  }
  if (stores.size > maxStoresOrTokens)
    reader.addError(field, `expected at most ${maxStoresOrTokens} stores, found ${stores.size}`)
  return [...stores.values()]
}

function readStore(
  reader: ConfigReader,
  name: string,
  field: ConfigValue,
  valueBytes: number,
): StoreDefinition {
  const fields = reader.section(field, [...settingNames, 'maxValueBytes'])
  const givenSettings = settingNames.filter((setting) => reader.isPresent(fields[setting]))
  const settings: StoreSettings = Object.fromEntries(
    givenSettings.map((setting) => [setting, readSetting(reader, setting, fields[setting])]),
  )
  const maxBytes = reader.integer(fields.maxValueBytes, { min: 1, max: maxValueBytes })
  if (maxBytes === undefined) return { name, ...settings }
  if (maxBytes > valueBytes) {
    reader.addError(
      fields.maxValueBytes,
      `expected at most limits.valueBytes, ${valueBytes}, found ${maxBytes}`,
    )
  }
  return { name, ...settings, maxValueBytes: maxBytes }
}

/** Reads one setting of a store. If it is invalid, reports an error to `reader` and returns any number. */
export function readSetting(reader: ConfigReader, name: SettingName, field: ConfigValue): number {
  const bounds = { min: 1, max: settingMaximums[name] }
  if (name === 'ttl' || name === 'history') return reader.duration(field, bounds) ?? bounds.max
  if (name === 'maxKeys') return reader.integer(field, bounds) ?? bounds.max
  const expected = 'a size from 1 byte to 255TiB, written like 4096, 64MiB or 2GiB'
  return reader.optional(field, expected, (text) => valueIfWithinBounds(parseSize(text), bounds)) ?? 0
}

/** The setting `secret` of the configuration file, which may be valid, absent or invalid. */
export type ClusterSecret =
  { readonly type: 'valid'; readonly text: string } | { readonly type: 'absent' | 'invalid' }

const tokenFields = ['name', 'admin', 'monitor', 'stores', 'mint', 'app', 'user', 'bot', 'secret'] as const

/**
 * Returns the valid tokens, and in `listedTokens` every token that has a name. Reports an error to `reader` for
 * each invalid token.
 */
export function readTokens(
  reader: ConfigReader,
  field: ConfigValue,
  stores: readonly StoreDefinition[],
): { readonly tokens: readonly Token[]; readonly listedTokens: readonly ListedToken[] } {
  const items = reader.isPresent(field) ? (reader.items(field) ?? []) : []
  if (items.length > maxStoresOrTokens)
    reader.addError(field, `expected at most ${maxStoresOrTokens} tokens, found ${items.length}`)
  const definedStores = new Set(stores.map(({ name }) => name))
  const pathsByName = new Map<string, string>()
  const pathsByHash = new Map<string, string>()
  const tokens: Token[] = []
  const listedTokens: ListedToken[] = []
  for (const item of items) {
    const fields = reader.fields(item, tokenFields)
    if (fields === undefined) continue
    const name = reader.text(fields.name, tokenNameRule)
    const hash = readSecret(reader, fields.secret)
    const principal = readPrincipal(reader, item, {
      ...fields,
      tokenName: name ?? item.path,
      definedStores,
    })
    reportDuplicate(reader, fields.name, 'name', pathOfEarlierDuplicate(pathsByName, name, item))
    reportDuplicate(reader, fields.secret, 'secret', pathOfEarlierDuplicate(pathsByHash, hash, item))
    if (name === undefined) continue
    listedTokens.push({ name, hash, principal })
    if (hash !== undefined && principal !== undefined) tokens.push({ name, hash, principal })
  }
  return { tokens, listedTokens }
}

/** Reads the cluster's own secret, from which node keys are derived. It is never stored. */
export function readClusterSecret(reader: ConfigReader, field: ConfigValue): ClusterSecret {
  if (!reader.isPresent(field)) return { type: 'absent' }
  const text = reader.text(field, {
    expected: `a secret of at least ${minSecretLength} ${secretDescription}`,
    test: (value) => value.length >= minSecretLength && secretOf(value) === value,
    isSecret: true,
  })
  return text === undefined ? { type: 'invalid' } : { type: 'valid', text }
}

/**
 * Reads a token's secret, and returns its hash. An unusable secret blocks the bootstrap of a new cluster, but
 * a node of an existing cluster still starts.
 */
function readSecret(reader: ConfigReader, field: ConfigValue): string | undefined {
  const text = reader.text(field, secretRule)
  if (text === undefined) return undefined
  const secret = secretOf(text)
  if (secret === undefined || secret.length < minSecretLength) {
    const foundText = secret === undefined ? 'other characters' : `one of ${secret.length}`
    reader.addError(
      field,
      `expected a secret of at least ${minSecretLength} ${secretDescription}, found ${foundText}`,
    )
  }
  return createHash('sha256')
    .update(secret ?? text)
    .digest('base64url')
}

function reportDuplicate(
  reader: ConfigReader,
  field: ConfigValue,
  valueDescription: string,
  earlierPath: string | undefined,
): void {
  if (earlierPath !== undefined)
    reader.addError(field, `expected a unique ${valueDescription}, found that of ${earlierPath}`)
}

type PrincipalFields = Fields<(typeof tokenFields)[number]>

function readPrincipal(
  reader: ConfigReader,
  item: ConfigValue,
  input: PrincipalFields & { readonly tokenName: string; readonly definedStores: ReadonlySet<string> },
): Principal | undefined {
  const givenTokenKinds = (['admin', 'monitor', 'stores', 'app'] as const).filter((kind) =>
    reader.isPresent(input[kind]),
  )
  const [kind] = givenTokenKinds
  if (kind === undefined || givenTokenKinds.length > 1) {
    const foundText = givenTokenKinds.length === 0 ? 'none' : givenTokenKinds.join(' and ')
    reader.addError(item, `expected one of admin: true, monitor: true, stores and app, found ${foundText}`)
    return undefined
  }
  if (kind !== 'stores') reportMisplacedField(reader, input.mint, 'stores')
  if (kind !== 'app') {
    reportMisplacedField(reader, input.user, 'app')
    reportMisplacedField(reader, input.bot, 'app')
  }
  switch (kind) {
    case 'stores': {
      const grants = readGrants(reader, input.stores, input)
      const mint = reader.flag(input.mint)
      return { type: 'component', grants, ...(mint ? { mint } : {}) }
    }
    case 'app':
      return readApp(reader, item, input)
    case 'admin':
    case 'monitor': {
      const isSet = reader.text(input[kind], { expected: 'true', test: (text) => truePattern.test(text) })
      return isSet === undefined ? undefined : { type: kind }
    }
    default:
      return kind satisfies never
  }
}

function reportMisplacedField(reader: ConfigReader, field: ConfigValue, requiredKey: string): void {
  if (reader.isPresent(field)) reader.addError(field, `allowed only together with ${requiredKey}`)
}

function readApp(reader: ConfigReader, item: ConfigValue, fields: PrincipalFields): Principal | undefined {
  const holderTypes = (['user', 'bot'] as const).filter((type) => reader.isPresent(fields[type]))
  const [type] = holderTypes
  if (type === undefined || holderTypes.length > 1) {
    reader.addError(
      item,
      `expected either user or bot together with app, found ${holderTypes.length === 0 ? 'none' : 'both'}`,
    )
    return undefined
  }
  const app = reader.text(fields.app, holderIdRule)
  const id = reader.text(fields[type], holderIdRule)
  return app === undefined || id === undefined ? undefined : { type: 'app', app, holder: { type, id } }
}

function readGrants(
  reader: ConfigReader,
  field: ConfigValue,
  input: { readonly tokenName: string; readonly definedStores: ReadonlySet<string> },
): readonly Grant[] {
  const items = reader.items(field) ?? []
  const grants: Grant[] = []
  const pathsByGrant = new Map<string, string>()
  for (const item of items) {
    const grant = readGrant(reader, item)
    if (grant === undefined) continue
    if (!input.definedStores.has(grant.store)) {
      reader.addError(
        item,
        `token ${JSON.stringify(input.tokenName)} is granted the store ${JSON.stringify(grant.store)}, which is not defined under stores`,
      )
    }
    const grantKey = JSON.stringify([grant.store, grant.prefix])
    reportDuplicate(reader, item, 'store or prefix', pathOfEarlierDuplicate(pathsByGrant, grantKey, item))
    grants.push(grant)
  }
  return grants
}

export function readGrant(reader: ConfigReader, field: ConfigValue): Grant | undefined {
  if (!reader.isMap(field)) {
    const store = reader.text(field, storeRule)
    return store === undefined ? undefined : { store, access: 'read-write' }
  }
  const fields = reader.fields(field, ['store', 'access', 'prefix'])
  if (fields === undefined) return undefined
  const store = reader.text(fields.store, storeRule)
  const access = reader.isPresent(fields.access) ? reader.text(fields.access, accessRule) : 'read-write'
  const prefix = reader.isPresent(fields.prefix) ? reader.text(fields.prefix, prefixRule) : undefined
  if (store === undefined || access === undefined) return undefined
  if (prefix === '' || (fields.prefix.node !== undefined && !reader.isPresent(fields.prefix)))
    reader.addError(
      fields.prefix,
      `expected a prefix that is not empty: leave it out to grant every key of ${store}`,
    )
  const grant = { store, access: access === 'read' ? 'read' : 'read-write' } as const
  return prefix === undefined ? grant : { ...grant, prefix }
}
