// Measures the memory, the open files and the disk usage of a node from outside its process.

import { globSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { join, relative } from 'node:path'
import { residentMegabytesIn } from '../../../bench/systems/proc.ts'
import { descriptorsOf } from '../../../src/testing/chaos/faults/corruption.ts'
import type { FileKind, Values } from './measures.ts'

export const MiB = 2 ** 20

type ThreadReport = { readonly isMainThread: boolean; readonly heap: number; readonly buffers: number }

/**
 * Heap reports older than three rounds of `heap-probe.mjs` are ignored, because a stale report would draw a
 * level curve whatever the heap does.
 */
const maxReportAgeMs = 90_000

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0)
}

/** The heap sizes that `heap-probe.mjs` last wrote into `directory` for this process. */
export function heapOf(pid: number, directory: string): Values {
  const reports = globSync(join(directory, `${pid}-*.json`))
    .filter((file) => Date.now() - statSync(file).mtimeMs < maxReportAgeMs)
    .map((file) => JSON.parse(readFileSync(file, 'utf8')) as ThreadReport)
  const main = reports.find(({ isMainThread }) => isMainThread)
  const clients = reports.filter(({ isMainThread }) => !isMainThread)
  if (main === undefined || clients.length < 2) return {}
  return {
    nodeHeap: main.heap / MiB,
    clientHeap: sum(clients.map(({ heap }) => heap)) / MiB,
    buffers: sum(reports.map(({ buffers }) => buffers)) / MiB,
  }
}

export async function processOf(pid: number): Promise<Values> {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8')
  const descriptors = await descriptorsOf(pid)
  const sockets = descriptors.filter((target) => target.startsWith('socket:')).length
  // A deleted file that is still open counts among the other descriptors, which have the stricter limit,
  // because it takes space that no listing shows.
  const stateDescriptors = descriptors.filter((target) => /\/state-\d+\/[^/ ]+$/.test(target)).length
  return {
    ownMemory: (residentMegabytesIn(status, 'RssAnon') * 1e6) / MiB,
    mappedMemory: (residentMegabytesIn(status, 'RssFile') * 1e6) / MiB,
    threads: Number(/^Threads:\s+(\d+)$/m.exec(status)?.[1]),
    sockets,
    stateDescriptors,
    otherDescriptors: descriptors.length - sockets - stateDescriptors,
  }
}

export function diskOf(data: string): Values {
  const sizes = { log: 0, levelDb: 0, manifest: 0, levelDbLog: 0, valueFiles: 0, nodeLog: 0, otherFiles: 0 }
  for (const entry of readdirSync(data, { recursive: true, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name)
    // Skips checkpoints, which consist of hard links to the files of the state.
    if (!entry.isFile() || path.includes('/frozen/')) continue
    sizes[kindOf(relative(data, path))] += (statSync(path, { throwIfNoEntry: false })?.size ?? 0) / MiB
  }
  return { ...sizes, checkpoints: globSync('state-*/frozen/*', { cwd: data }).length }
}

function kindOf(path: string): FileKind {
  if (path.startsWith('log/')) return 'log'
  if (/^state-\d+\/\d+\.(ldb|log)$/.test(path)) return 'levelDb'
  if (/^state-\d+\/MANIFEST-/.test(path)) return 'manifest'
  if (/^state-\d+\/LOG/.test(path)) return 'levelDbLog'
  if (path.endsWith('.values')) return 'valueFiles'
  return path.startsWith('node.log') ? 'nodeLog' : 'otherFiles'
}
