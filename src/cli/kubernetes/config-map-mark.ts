// Keeps the mark that a cluster has run in a ConfigMap, which outlasts the volumes of all pods.

import { setTimeout as delay } from 'node:timers/promises'
import type { Logger } from 'pino'
import type { BootstrapMark } from '../../node/members/bootstrap-mark.ts'
import { messageOf } from '../../protocol/errors.ts'
import { type ApiServerAccess, requestConfigMap } from './api-server.ts'

const key = 'bootstrapped'

const retryMs = 5000

type Surroundings = { readonly access?: ApiServerAccess; readonly sleep?: () => Promise<void> }

/** The ConfigMap must exist, because Kubernetes cannot limit the right to create one to a name. */
export function configMapMark(
  name: string,
  { access, sleep = () => delay(retryMs, undefined, { ref: false }) }: Surroundings = {},
): BootstrapMark {
  const writeUntilDone = async (logger: Pick<Logger, 'warn'>): Promise<void> => {
    for (let hasWarned = false; ; hasWarned = true) {
      try {
        await requestConfigMap(name, { changes: { [key]: 'true' }, access })
        return
      } catch (error) {
        if (!hasWarned)
          logger.warn(
            `This node keeps trying to leave the mark that keeps emptied nodes from beginning a new cluster: ${messageOf(error)}`,
          )
      }
      await sleep()
    }
  }
  return {
    place: { type: 'configMap', name },
    exists: async () => key in (await requestConfigMap(name, { access })),
    // Does not wait, because a node must start while the API server is down.
    write: async (logger) => void writeUntilDone(logger),
  }
}
