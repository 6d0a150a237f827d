// Finds the parent, the group and the command line of a process.

import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'

type ProcessDescription = Readonly<Record<'pid' | 'parent' | 'group' | 'foregroundGroup', number>> & {
  readonly command: string
}

/** Throws if the process has ended or is hidden. */
export function describeProcess(pid: number): ProcessDescription {
  const [parent, group, foregroundGroup, ...words] = existsSync('/proc/self/stat')
    ? fieldsFromProc(pid)
    : fieldsFromPs(pid)
  return {
    pid,
    parent: Number(parent),
    group: Number(group),
    foregroundGroup: Number(foregroundGroup),
    command: words.join(' '),
  }
}

function fieldsFromProc(pid: number): readonly (string | undefined)[] {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
  const [_state, parent, group, _session, _terminal, foregroundGroup] = stat
    .slice(stat.lastIndexOf(')') + 2)
    .split(' ')
  return [parent, group, foregroundGroup, ...readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0')]
}

function fieldsFromPs(pid: number): readonly string[] {
  const columns = ['ppid=', 'pgid=', 'tpgid=', 'args='].flatMap((name) => ['-o', name])
  return execFileSync('ps', [...columns, '-p', String(pid)], { encoding: 'utf8' })
    .trim()
    .split(/\s+/)
}
