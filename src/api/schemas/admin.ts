// The schemas of administration: stores, tokens and apps, and whom a token belongs to.

import {
  holderPattern,
  maxKeyBytes,
  maxNameLength,
  maxValueBytes,
  namePattern,
} from '../../node/model/names.ts'
import * as Type from '../../protocol/json-schema.ts'
import { Duration, settings } from './settings.ts'

const closed = { additionalProperties: false } as const

const StoreName = Type.String({
  pattern: namePattern,
  maxLength: maxNameLength,
  description: 'Lower-case letters and digits, beginning with a letter, in words joined by - or _',
})

/** Printable, without blanks at its ends. `.` and `..` are excluded, because a path cannot contain them as names. */
const TokenName = Type.String({
  pattern: '^(?!\\.{1,2}$)[!-~](?:[ -~]{0,61}[!-~])?$',
  description: 'Its name: 1 to 63 printable characters',
})

export const HolderId = Type.String({
  pattern: holderPattern,
  description: '1 to 128 visible ASCII characters',
})

export const NewStore = Type.Object(
  {
    name: StoreName,
    ...settings,
    maxValueBytes: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: maxValueBytes,
        description: "The largest value it takes; at most the cluster's limit",
      }),
    ),
  },
  { title: 'NewStore', ...closed },
)

export const StoreCreated = Type.Object(
  { name: Type.String(), ...settings, maxValueBytes: Type.Integer() },
  { title: 'StoreCreated', description: 'The store was created' },
)

export const StoreDropped = Type.Object(
  { name: Type.String() },
  { title: 'StoreDropped', description: 'The store and its keys were deleted' },
)

const Grant = Type.Object(
  {
    store: Type.String(),
    access: Type.Enum(['read', 'read-write'], { title: 'Access' }),
    prefix: Type.Optional(Type.String()),
  },
  { title: 'Grant' },
)

const principalFields = {
  type: Type.Enum(['admin', 'monitor', 'component', 'app'], { title: 'PrincipalType' }),
  mint: Type.Optional(
    Type.Boolean({ description: 'Whether a service token may mint tokens within its own grants' }),
  ),
  backup: Type.Optional(Type.Boolean({ description: 'Set for a token that may only download backups' })),
  app: Type.Optional(Type.String({ description: 'For an app token, the id of the app' })),
  holder: Type.Optional(
    Type.Object(
      { type: Type.Enum(['user', 'bot'], { title: 'HolderType' }), id: Type.String() },
      {
        title: 'Holder',
        description: 'For an app token, the user or bot whose keys it opens, as the store `self`',
      },
    ),
  ),
}

const Expires = Type.String({ format: 'date-time', description: 'Absent when it does not expire' })

export const Me = Type.Object(
  {
    principal: Type.Object({ ...principalFields, name: Type.String() }, { title: 'NamedPrincipal' }),
    grants: Type.Array(Grant),
    expires: Type.Optional(Expires),
    time: Type.Optional(
      Type.String({ format: 'date-time', description: "The cluster's time, by which keys expire" }),
    ),
    clockJump: Type.Optional(
      Type.Object(
        { at: Type.String({ format: 'date-time' }), ms: Type.Integer() },
        {
          title: 'ClockJump',
          description:
            "Most clocks jumped forward by so many milliseconds after this time, and the cluster's time has not followed",
        },
      ),
    ),
  },
  { title: 'Me', description: 'The principal and grants of the token. An admin needs no grants' },
)

export const TokenList = Type.Object(
  {
    tokens: Type.Array(
      Type.Object(
        {
          name: Type.String(),
          principal: Type.Object(principalFields, { title: 'Principal' }),
          grants: Type.Array(Grant),
          expires: Type.Optional(Expires),
          mintedBy: Type.Optional(Type.String({ description: 'The service token that minted it' })),
          replaced: Type.Optional(
            Type.Boolean({ description: 'A secret that a rotation has replaced, until it expires' }),
          ),
        },
        { title: 'TokenDescription' },
      ),
    ),
  },
  { title: 'TokenList', description: 'The tokens, by name. A service token sees those that it has minted' },
)

/** The route checks which fields go together, because it can name the field that does not. */
export const NewToken = Type.Object(
  {
    name: TokenName,
    admin: Type.Optional(Type.Literal(true, { description: 'It may do everything' })),
    monitor: Type.Optional(
      Type.Literal(true, { description: 'It may see /metrics and /v1/cluster, nothing else' }),
    ),
    backup: Type.Optional(Type.Literal(true, { description: 'The token may only download backups' })),
    stores: Type.Optional(
      Type.Array(
        Type.Union([
          StoreName,
          Type.Object(
            {
              store: StoreName,
              access: Type.Optional(Type.Enum(['read', 'read-write'], { title: 'Access' })),
              prefix: Type.Optional(
                Type.String({ maxLength: maxKeyBytes, description: 'Only keys that begin with this' }),
              ),
            },
            { title: 'NewGrant', ...closed },
          ),
        ]),
        { minItems: 1, maxItems: 1000, description: 'The stores it may open; `read-write` by default' },
      ),
    ),
    mint: Type.Optional(
      Type.Boolean({ description: 'With `stores`: it may mint and revoke tokens within its own grants' }),
    ),
    app: Type.Optional(HolderId),
    user: Type.Optional(HolderId),
    bot: Type.Optional(HolderId),
    ttl: Type.Optional(Duration),
    secret: Type.Optional(
      Type.String({
        description: 'An existing secret of at least 20 visible ASCII characters; generated by default',
      }),
    ),
  },
  {
    title: 'NewToken',
    ...closed,
    examples: [{ name: 'cart', stores: ['carts'], ttl: '90d' }],
    description:
      'One of `admin`, `monitor`, `backup`, `stores` (with `mint`), or `app` with `user` or `bot`; each with `ttl` and `secret`',
  },
)

const Secret = Type.String({ description: 'Returned only once, and not to a retry' })

export const Minted = Type.Object(
  { name: Type.String(), secret: Type.Optional(Secret) },
  { title: 'Minted', description: 'Every node accepts the token from now on' },
)

export const NewRotation = Type.Object(
  { overlap: Type.Optional(Duration) },
  {
    title: 'NewRotation',
    ...closed,
    description: '`overlap`: how long the old secret stays valid; 0 by default',
  },
)

export const Rotated = Type.Object(
  {
    name: Type.String(),
    secret: Type.Optional(Secret),
    expires: Type.Optional(Type.String({ format: 'date-time', description: 'When the old secret expires' })),
  },
  { title: 'Rotated', description: 'The token has a new secret' },
)

export const TokenRevoked = Type.Object(
  { name: Type.String() },
  { title: 'TokenRevoked', description: 'No node accepts the token any more, and its open streams end' },
)

export const TokenParams = Type.Object({
  name: Type.String({ maxLength: 63, description: 'The name of a token' }),
})

export const AppParams = Type.Object({
  id: Type.String({ maxLength: 128, description: 'The id of an app' }),
})

export const AppList = Type.Object(
  {
    apps: Type.Array(
      Type.Object(
        {
          id: Type.String(),
          keys: Type.Integer({ minimum: 0 }),
          bytes: Type.Integer({ minimum: 0, description: 'The size of keys and values' }),
          ...settings,
        },
        { title: 'AppDescription' },
      ),
    ),
  },
  { title: 'AppList', description: 'The Mattermost apps that have tokens, by id' },
)

export const AppRemoved = Type.Object(
  { id: Type.String() },
  { title: 'AppRemoved', description: 'The app was removed with the keys and tokens of all its users' },
)
