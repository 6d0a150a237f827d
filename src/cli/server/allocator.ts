// Makes the C library give back memory that a node no longer needs.
//
// glibc maps large blocks one by one and unmaps them when they are freed. But when the first one is freed, glibc raises
// its threshold: from then on it takes blocks of that size from its heap, where they leave holes. After 50 values of 4
// MB a node held 200 MB that it did not need. glibc keeps its thresholds when the environment sets them. It reads the
// environment once, when the process begins.
//
// The number of arenas is not limited to 2, because that saves hardly anything and makes a lone PUT 7 % slower.

const mebibyte = 1024 * 1024

/** Environment variables for a process that runs a node. Other C libraries ignore them. */
export const allocatorSettings = {
  MALLOC_MMAP_THRESHOLD_: String(mebibyte),
  // The heap may keep this much free memory at its end, because giving back less at a time would cost more than it saves.
  MALLOC_TRIM_THRESHOLD_: String(16 * mebibyte),
} as const

/**
 * Restarts the program with these settings, within the same process, if the platform permits it and the user has chosen
 * no others. Must be called before anything is open.
 */
export function configureAllocator(): void {
  const isSettled = Object.keys(allocatorSettings).some((name) => process.env[name] !== undefined)
  // A process with a channel to its parent is not restarted, because the channel would be lost.
  if (isSettled || process.platform !== 'linux' || process.channel !== undefined) return
  const { execPath, execArgv, argv, env } = process
  process.execve?.(execPath, [execPath, ...execArgv, ...argv.slice(1)], { ...env, ...allocatorSettings })
}
