// Sends the pages of a revert or a partial restore over REST.

import { msgpackType } from '../../protocol/rest.ts'
import { skipReasons, type UndoPage, undoActions } from '../../protocol/undo.ts'
import { pack } from '../transport/codec.ts'
import { queryString, storePath } from '../transport/paths.ts'
import type { Requester } from '../transport/requester.ts'
import {
  clusterTimeAgo,
  type Fields,
  list,
  number,
  oneOf,
  optional,
  read,
  readMe,
  string,
} from '../transport/responses.ts'
import type { UndoBackend } from './types.ts'

export function restUndo(requester: Requester): UndoBackend {
  return {
    async timeAgo(_store, ms, { signal }) {
      return clusterTimeAgo(
        readMe(await requester.send({ method: 'GET', path: '/v1/me', effect: 'none', signal })),
        ms,
      )
    },
    async revert(store, query, { signal }) {
      const response = await requester.send({ ...post(`${storePath(store)}/revert`, query), signal })
      return read(response, !query.dryRun, (body) => ({
        to: number(body, 'to'),
        asOf: number(body, 'asOf'),
        ...readPage(body),
      }))
    },
    async restore(store, { keys, ...query }, { signal }) {
      const content = { headers: { 'Content-Type': msgpackType }, body: pack({ keys }) }
      const response = await requester.send({
        ...post(`${storePath(store)}/restore`, query),
        ...content,
        signal,
      })
      return read(response, !query.dryRun, readPage)
    },
  }
}

function post(path: string, query: Readonly<Record<string, string | number | boolean | undefined>>) {
  const texts = Object.entries(query).map(([name, value]) => [name, value?.toString()])
  return {
    method: 'POST',
    path: path + queryString(Object.fromEntries(texts)),
    effect: query['dryRun'] ? 'none' : 'idempotent',
  } as const
}

function readPage(body: Fields): UndoPage {
  return {
    keys: list(body, 'keys').map((row) => ({
      key: string(row, 'key'),
      action: oneOf(row, 'action', undoActions),
      ...optional(row, 'reason', (from, name) => oneOf(from, name, skipReasons)),
      ...optional(row, 'by', string),
    })),
    unchanged: number(body, 'unchanged'),
    ...optional(body, 'cursor', string),
  }
}
