// The size limits of everything that carries a value. Each limit is computed from the limits of its content.
//
// A value arrives in a request body. It then becomes part of a command, a log entry, a message to a peer and
// a row. A row is sent to other members, and is written to a backup or to a line of an export. So a larger
// `maxValueBytes` raises all these limits. `test/store/model/bounds.test.ts` builds the largest instance of
// each and compares it with the limit.

const mebibyte = 1024 * 1024

/** The longest key, in bytes. */
export const maxKeyBytes = 4096

/** The largest value that any configuration may allow, in bytes. */
export const maxValueBytes = 64 * mebibyte

/**
 * The largest request body of a batch or transaction that any configuration may allow, in bytes.
 *
 * @alias
 */
export const maxBodyBytes = maxValueBytes

/**
 * An upper bound for the bytes that are stored or sent together with one value: its key, content type, token,
 * conditions and fixed-size fields.
 */
export const valueOverheadBytes = 64 * 1024

/** The largest row of LevelDB, and of a backup. */
export const maxRowBytes = maxValueBytes + valueOverheadBytes

/**
 * The largest encoded command, in bytes. The limit is above the limit of a request body, because a
 * transaction grows when the server fills in the fields that the client has omitted.
 */
export const maxCommandBytes = maxBodyBytes + mebibyte

/**
 * A node collects commands into one log entry, and entries into one message, until they total this many
 * bytes. So a very large command shares its entry or message with at most this many bytes of other commands.
 */
export const maxBatchedBytes = mebibyte

/** The largest message between nodes, in bytes: a full batch, followed by the largest command. */
export const maxMessageBytes = maxBatchedBytes + maxCommandBytes + valueOverheadBytes

/**
 * The longest line of an export file, in bytes. A line contains one value as text. Base64 makes the value a
 * third larger, and JSON escapes can add more, so the limit is 1.5 times the largest row.
 */
export const maxExportLineBytes = Math.ceil(maxRowBytes * 1.5)

// The following limits decide the outcomes of commands in the log, so they must never change.

/** The latest time at which a record can expire, in milliseconds since the epoch. */
export const maxExpiryTime = 2 ** 48 - 2

/**
 * The most bytes of values that the gets and touches in one branch of a transaction may read, and that the
 * transaction's response may contain.
 */
export const maxReadBytes = 128 * mebibyte

/**
 * A script may read at most this many keys. The same limit applies to the keys that it writes, and to the
 * keys in all its listings together.
 */
export const maxScriptKeys = 50_000

/** The most prefixes that a script may list. */
export const maxScriptListings = 64

/** The longest time to live in milliseconds: 3,650 days. */
export const maxTtlMs = 3650 * 24 * 60 * 60 * 1000

/** The most tokens that one `expireLogins` command may name. */
export const maxExpiredLogins = 1000
