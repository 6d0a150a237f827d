// The SDK, which applications import to use a cluster. Runs wherever there is `fetch`, including browsers.

export type { AuditAction, AuditEntry, AuditPage } from '../protocol/audit.ts'
export type { ClusterDescription, MemberDescription } from '../protocol/cluster.ts'
export { type ErrorCode, TrivetError } from '../protocol/errors.ts'
export type { Deleted, Written } from '../protocol/keys.ts'
export type { LeaseDescription, LeaseDetails } from '../protocol/leases.ts'
export type { KeyCount, PrefixCount } from '../protocol/levels.ts'
export type { LoginExplanation } from '../protocol/login.ts'
export type { NewMember } from '../protocol/rest.ts'
export type { AppDescription, StoreDescription } from '../protocol/stores.ts'
export type { GrantDescription, Me, PrincipalDescription, TokenDescription } from '../protocol/tokens.ts'
export type { KeyAction, SkipCause, SkipReason } from '../protocol/undo.ts'
export type { ClusterUsage, TokenUsage } from '../protocol/usage.ts'
export { type Client, type ConnectOptions, connect } from './client.ts'
export type { Cas, SwapOptions, Swapped } from './keys/cas.ts'
export type { Updated, UpdateOptions, Updater } from './keys/update.ts'
export type { Lease } from './leases/lease.ts'
export type { RegisterOptions, Registration } from './leases/register.ts'
export type { CampaignOptions } from './locks/campaign.ts'
export type { Election, Leader } from './locks/election.ts'
export type { Lock, LockOptions } from './locks/lock.ts'
export type { Mirror, MirrorChange, MirrorOptions } from './mirror/types.ts'
export type {
  ChangedKey,
  ChangedKeysOptions,
  ChangeInfo,
  HistoryChange,
  HistoryOptions,
  Version,
} from './model/history-types.ts'
export type { Child, CountOptions, LevelOptions } from './model/levels.ts'
export {
  check,
  type ListedRange,
  type Operation,
  op,
  type RangeCondition,
  type StoreName,
  type TransactionCondition,
} from './model/operations.ts'
export type { OperationResult } from './model/results.ts'
export type {
  CallOptions,
  ContentOptions,
  DeleteManyOptions,
  DeleteOptions,
  DeleteRangeOptions,
  Entry,
  EntryHead,
  Increment,
  IncrementOptions,
  KeysOptions,
  ListOptions,
  ManyOptions,
  Moment,
  NewEntry,
  Page,
  PastOptions,
  PointInTime,
  Range,
  ReadOptions,
  SetManyOptions,
  SetOptions,
  StalenessOptions,
  TouchOptions,
  Ttl,
  Value,
  WatchEvent,
  WatchOptions,
  WriteOptions,
} from './model/types.ts'
export type {
  BackupSource,
  RestoreOptions,
  RestoreResult,
  RevertOptions,
  RevertResult,
  UndoCounts,
} from './model/undo-types.ts'
export type { Watch } from './model/watch.ts'
export type {
  AppKey,
  ChangeMemberOptions,
  GrantChanges,
  MintedToken,
  NewGrant,
  NewPrincipal,
  NewStore,
  NewToken,
  RotatedToken,
  RotateOptions,
  TokenChanges,
  TokenQuota,
  UpdatedToken,
} from './rest/administration.ts'
export type { AuditOptions, UsageOptions } from './rest/audit.ts'
export type { AppChanges, StoreChanges, StoreSettings } from './rest/settings.ts'
export type { Store } from './store.ts'
export type { Duration, DurationText, TemporalDuration, TemporalInstant } from './support/duration.ts'
export type { GetRangeOptions, Transacted, Transaction, TransactOptions } from './transactions/transact.ts'
export type { Results, TransactionBuilder, TransactionResult } from './transactions/transaction.ts'
export type { TokenSource } from './transport/credentials.ts'
export type { Fetch } from './transport/exchange.ts'
export type { Login } from './transport/login.ts'
export type { ExpiringSecret } from './transport/secrets.ts'
export { SchemaError, type SchemaIssue, type StandardSchema } from './typed/schema.ts'
export type { TypedChange, TypedEntry, TypedOptions, TypedStore } from './typed/typed.ts'
export type { TypedWatchEvent } from './typed/typed-watch.ts'
