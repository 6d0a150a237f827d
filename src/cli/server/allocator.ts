// Configures glibc's allocator to return the memory that a node no longer needs.
//
// glibc maps each block above a size threshold separately, and unmaps the block when it is freed. But when
// the first such block is freed, glibc raises the threshold. Later blocks of that size come from the heap,
// where they leave holes. After 50 values of 4 MB, a node retained 200 MB that it did not need. glibc keeps
// its thresholds fixed if environment variables set them. It reads the environment only once, when the
// process starts.
//
// A common further tuning, limiting glibc to 2 arenas, is not used. It saves hardly any memory, and makes a
// single PUT 7 % slower.

const mebibyte = 1024 * 1024

/** Environment variables for a process that runs a node. Other C libraries ignore them. */
export const allocatorSettings = {
  MALLOC_MMAP_THRESHOLD_: String(mebibyte),
  // glibc returns the free end of its heap to the system only when that end exceeds this many bytes.
  // Returning smaller amounts would cost more than it saves.
  MALLOC_TRIM_THRESHOLD_: String(16 * mebibyte),
} as const

/**
 * Re-executes this process with `allocatorSettings`, if the platform allows it and the user has not set these
 * variables. Must be called before any file or socket is opened.
 */
export function configureAllocator(): void {
  const isConfigured = Object.keys(allocatorSettings).some((name) => process.env[name] !== undefined)
  // A process with an IPC channel to its parent is not re-executed, because the channel would be lost.
  if (isConfigured || process.platform !== 'linux' || process.channel !== undefined) return
  const { execPath, execArgv, argv, env } = process
  process.execve?.(execPath, [execPath, ...execArgv, ...argv.slice(1)], { ...env, ...allocatorSettings })
}
