// Lets a chaos run control a node's disk: how much space is free, and how slow its syncs are.

import { execFile } from 'node:child_process'
import { rmSync } from 'node:fs'
import { type FileHandle, mkdtemp, open } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'

/**
 * Controls a node's disk faults through a small file with three numbers: the free bytes, the delay of syncs,
 * and whether syncs of the state hang. The library `assets/disk-hook.c` runs inside the node, intercepts its
 * disk calls, and reads these numbers.
 */
export class DiskControl {
  readonly path: string

  private constructor(path: string) {
    this.path = path
  }

  static async create(path: string): Promise<DiskControl> {
    const control = new DiskControl(path)
    await using file = await open(path, 'w+')
    await writeNumber(file, 0, -1)
    await writeNumber(file, 8, 0)
    await writeNumber(file, 16, 0)
    return control
  }

  /** Lets the node write only this many more bytes. Undefined removes the limit. */
  async setFreeBytes(bytes: number | undefined): Promise<void> {
    await using file = await open(this.path, 'r+')
    await writeNumber(file, 0, bytes ?? -1)
  }

  /** Adds this many milliseconds to every sync from now on. */
  async setSyncDelay(ms: number): Promise<void> {
    await using file = await open(this.path, 'r+')
    await writeNumber(file, 8, ms * 1000)
  }

  /**
   * Makes the syncs of the node's state (its LevelDB) hang, or lets them finish. Syncs of the Raft log are
   * not affected.
   */
  async hangStateSyncs(isHanging: boolean): Promise<void> {
    await using file = await open(this.path, 'r+')
    await writeNumber(file, 16, isHanging ? 1 : 0)
  }
}

async function writeNumber(file: FileHandle, position: number, value: number): Promise<void> {
  const bytes = Buffer.alloc(8)
  bytes.writeBigInt64LE(BigInt(Math.round(value)))
  await file.write(bytes, 0, 8, position)
}

/**
 * The compiled library that intercepts a node's disk calls: either its path, or the reason why it is
 * unavailable. Disposing this object deletes the library.
 */
export type DiskHook = Disposable & { readonly path?: string; readonly unavailableReason?: string }

/** Builds the library that intercepts the disk calls of nodes. */
export async function buildDiskHook(): Promise<DiskHook> {
  const directory = await mkdtemp(join(tmpdir(), 'trivet-chaos-hook-'))
  const directoryCleanup = { [Symbol.dispose]: () => rmSync(directory, { recursive: true, force: true }) }
  if (process.platform !== 'linux') return { ...directoryCleanup, unavailableReason: 'they need Linux' }
  const path = join(directory, 'disk-hook.so')
  const sourcePath = join(import.meta.dirname, '../assets/disk-hook.c')
  try {
    await promisify(execFile)('cc', ['-shared', '-fPIC', '-O2', '-o', path, sourcePath, '-ldl'])
    // Check that the library can be loaded, which fails for example in a directory that is mounted with
    // noexec. The dynamic loader then only prints a warning, so the nodes would run without disk faults.
    const { stderr } = await promisify(execFile)(process.execPath, ['--version'], {
      env: { ...process.env, LD_PRELOAD: path },
    })
    return stderr === ''
      ? { ...directoryCleanup, path }
      : { ...directoryCleanup, unavailableReason: stderr.trim() }
  } catch (error) {
    const isCompilerMissing = error instanceof Error && 'code' in error && error.code === 'ENOENT'
    return {
      ...directoryCleanup,
      unavailableReason: isCompilerMissing ? 'they need a C compiler (cc)' : `cc failed: ${String(error)}`,
    }
  }
}
