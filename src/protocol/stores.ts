// The responses about stores and apps.

import * as Type from './json-schema.ts'
import { type SettingsDescription, settingsFields, UserQuota } from './settings.ts'

export const StoreDescription = Type.Object(
  {
    name: Type.String(),
    ...settingsFields,
    /** The largest value that the store accepts, in bytes. */
    maxValueBytes: Type.Integer(),
    /**
     * The number of keys, and in `bytes` the size of all keys and values. Present only for admins and for
     * tokens with a grant for the whole store.
     */
    keys: Type.Optional(Type.Integer({ description: 'Only for admins and grants of the whole store' })),
    bytes: Type.Optional(
      Type.Integer({ description: 'The size of keys and values; present whenever `keys` is' }),
    ),
    /**
     * The oldest revision and time (ISO 8601) at which the store can be read. Absent if the store keeps no
     * history.
     */
    historyFrom: Type.Optional(
      Type.Object(
        { revision: Type.Integer(), time: Type.String({ format: 'date-time' }) },
        { title: 'HistoryStart', description: 'The oldest point at which the store can be read' },
      ),
    ),
    /** The size of the history, in bytes. Visible to the same tokens as `bytes`. */
    historyUsedBytes: Type.Optional(Type.Integer({ description: 'The size of its history' })),
  },
  { title: 'StoreDescription', description: 'A store' },
)

export type StoreDescription = SettingsDescription & Type.Static<typeof StoreDescription>

export const StoreList = Type.Object(
  { stores: Type.Array(StoreDescription) },
  { title: 'StoreList', description: 'The stores this token may open' },
)

export const StoreCreated = Type.Object(
  { name: Type.String(), ...settingsFields, maxValueBytes: Type.Integer() },
  { title: 'StoreCreated', description: 'The store was created' },
)

export const StoreUpdated = Type.Object(
  {
    name: Type.String(),
    ...settingsFields,
    maxValueBytes: Type.Optional(Type.Integer({ description: 'Only if the request has changed it' })),
  },
  { title: 'StoreUpdated', description: 'The settings after the change' },
)

export const StoreDropped = Type.Object(
  { name: Type.String() },
  { title: 'StoreDropped', description: 'The store and its keys were deleted' },
)

const AppDescription = Type.Object(
  {
    id: Type.String(),
    keys: Type.Integer({ minimum: 0 }),
    bytes: Type.Integer({ minimum: 0, description: 'The size of keys and values' }),
    ...settingsFields,
    /** The quota of each user and bot. */
    userQuota: Type.Optional(UserQuota),
  },
  { title: 'AppDescription' },
)

export type AppDescription = SettingsDescription & Type.Static<typeof AppDescription>

export const AppList = Type.Object(
  {
    apps: Type.Array(AppDescription),
  },
  { title: 'AppList', description: 'The Mattermost apps that have tokens, by id' },
)

export const AppUpdated = Type.Object(
  { id: Type.String(), ...settingsFields, userQuota: Type.Optional(UserQuota) },
  { title: 'AppUpdated', description: 'The settings after the change' },
)

export const AppRemoved = Type.Object(
  { id: Type.String() },
  { title: 'AppRemoved', description: 'The app was removed with the keys and tokens of all its users' },
)
