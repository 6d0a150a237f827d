// One installation of Trivet in its own Kubernetes namespace, with the actions that an operator performs on
// it.

import assert from 'node:assert/strict'
import { type Client, connect } from '../../../src/sdk/index.ts'
import { $, say, until, words } from './commands.ts'
import { create, localVolume, network, volumePath } from './kubernetes.ts'
import { Load } from './load.ts'
import { chart, type Release } from './places.ts'

type Command = Parameters<typeof words>

/** The value that the chart needs without a certificate. The charts of earlier releases refuse it. */
export const withoutTls = 'tls.insecure=true'

export class Installation {
  readonly namespace: string
  scheme: 'http' | 'https' = 'http'
  #load: Load | undefined

  private constructor(namespace: string) {
    this.namespace = namespace
  }

  static async inNamespace(name: string): Promise<Installation> {
    await $`kubectl create namespace ${name}`
    await $`kubectl label namespace ${name} pod-security.kubernetes.io/enforce=restricted`
    return new Installation(name)
  }

  kubectl(...command: Command): Promise<string> {
    return $`kubectl --namespace ${this.namespace} ${words(...command)}`
  }

  helm(...command: Command): Promise<string> {
    return $`helm --namespace ${this.namespace} ${words(...command)}`
  }

  /** Installs the chart with these values, and resolves with the chart's notes. */
  install(...values: readonly string[]): Promise<string> {
    say(`helm install ${values.join(' ')}`)
    return this.helm`install trivet ${chart} --wait --timeout 10m ${firstFlags([withoutTls, ...values])}`
  }

  async installRelease(release: Release, ...values: readonly string[]): Promise<void> {
    say(`helm install of ${release.version} ${values.join(' ')}`)
    const image = release.tag === release.version ? [] : [`image.tag=${release.tag}`]
    await this.helm`install trivet ${release.chart} --wait --timeout 10m ${firstFlags([...image, ...values])}`
  }

  render(...values: readonly string[]): Promise<string> {
    return this.helm`template trivet ${chart} --skip-tests ${firstFlags([withoutTls, ...values])}`
  }

  async upgrade(...values: readonly string[]): Promise<void> {
    say(`helm upgrade ${values.join(' ')}`)
    await this.helm`upgrade trivet ${chart} --reuse-values --wait --timeout 10m ${flagsOf(values)}`
  }

  /** Deletes the mark that the cluster has run, so that empty pods begin a new cluster. */
  async deleteMark(): Promise<void> {
    await this.kubectl`patch configmap trivet-bootstrapped -p ${'{"data":null}'}`
  }

  async rollout(): Promise<void> {
    await this.kubectl`rollout status statefulset/trivet --timeout 10m`
  }

  /** Runs the backup CronJob now, as a job with the name `job`. */
  async backUp(job: string, name = 'trivet'): Promise<void> {
    await this.kubectl`create job ${job} --from cronjob/${name}-backup`
    await this.kubectl`wait --for condition=Complete job/${job} --timeout 5m`
    say(await this.kubectl`logs job/${job} --tail 2`)
    // Deletes the job, because its pod would block the deletion of the backup volume claim.
    await this.kubectl`delete job ${job}`
  }

  /** Runs a shell command in a pod, with the admin token. */
  exec(pod: string, line: string): Promise<string> {
    const script = `export TRIVET_TOKEN=$TRIVET_ADMIN_TOKEN; ${line}`
    return this.kubectl`exec ${pod} -- sh -ec ${script}`
  }

  async secret(key: string): Promise<string> {
    return atob(await this.kubectl`get secret trivet -o jsonpath={.data.${key}}`)
  }

  url(service = 'trivet-client'): string {
    return `${this.scheme}://${service}.${this.namespace}.svc:7001`
  }

  /** The HTTP status of a request that authenticates with this secret. */
  async statusOf(secret: string): Promise<number> {
    return (await fetch(`${this.url()}/v1/me`, { headers: { authorization: `Bearer ${secret}` } })).status
  }

  async admin(): Promise<Client> {
    return connect({ endpoints: [this.url()], token: await this.secret('admin'), timeout: '2m' })
  }

  /** Starts the write load. The writers have their own token, as an application would. */
  async startLoad(service?: string): Promise<Load> {
    await using admin = await this.admin()
    const { secret } = await admin.mintToken({ name: `load-${Date.now()}`, stores: ['default'] })
    this.#load = await Load.start({ url: this.url(service), token: secret, nodeUrls: () => this.#nodeUrls() })
    return this.#load
  }

  async #nodeUrls(): Promise<readonly string[]> {
    const pods = [...(await this.processes()).keys()]
    return pods.map((pod) => this.url(`${pod}.${pod.replace(/-\d+$/, '')}`))
  }

  /**
   * Waits until the cluster has exactly these numbers of voters and read replicas, all are healthy, and no
   * other node pod is left.
   */
  async expectMembers(voters: number, readers = 0): Promise<void> {
    const names = (prefix: string, length: number) => Array.from({ length }, (_, at) => `${prefix}-${at}`)
    const voting = names('trivet', voters)
    const reading = names('trivet-read', readers)
    await using admin = await this.admin()
    await until(`${voters} voters and ${readers} read replicas`, async () => {
      const { members } = await admin.cluster()
      assert.deepEqual(
        members.map(({ id, voter, readOnly = false, healthy }) => [id, voter, readOnly, healthy]).sort(),
        [...voting.map((id) => [id, true, false, true]), ...reading.map((id) => [id, false, true, true])],
      )
      assert.deepEqual([...(await this.processes()).keys()], [...voting, ...reading])
    })
    say(`members: ${[...voting, ...reading].join(' ')}`)
  }

  /** The id of each node's container, by pod. A restart changes it. */
  async processes(): Promise<ReadonlyMap<string, string>> {
    const columns = 'custom-columns=:.metadata.name,:.status.containerStatuses[0].containerID'
    const table = await this.kubectl`get pods -l ${'app in (trivet,trivet-read)'} --no-headers -o ${columns}`
    return new Map([...table.matchAll(/^(\S+) +(\S+)$/gm)].map(([, pod = '', id = '']) => [pod, id]))
  }

  /** The pods of `before` that have been restarted since. */
  async restartedSince(before: ReadonlyMap<string, string>): Promise<readonly string[]> {
    const now = await this.processes()
    return [...before].flatMap(([pod, id]) => (now.get(pod) === id ? [] : [pod]))
  }

  /** The directory on this machine that backs a volume claim. */
  async directoryOf(claim: string): Promise<string> {
    return volumePath(await this.kubectl`get pvc ${claim} -o jsonpath={.spec.volumeName}`)
  }

  /**
   * Creates a volume claim with the files of a directory under `volumePath`, like a claim that is created
   * from a snapshot.
   */
  async claimDirectory(claim: string, directory: string): Promise<void> {
    const spec = {
      volumeName: directory,
      storageClassName: 'local',
      accessModes: ['ReadWriteOnce'],
      resources: { requests: { storage: '10Gi' } },
    }
    const metadata = { name: claim, namespace: this.namespace }
    await create(localVolume(directory), { apiVersion: 'v1', kind: 'PersistentVolumeClaim', metadata, spec })
  }

  /** Waits for a line in a pod's log, and resolves with the match. */
  logged(pod: string, pattern: RegExp): Promise<string> {
    return until(`${pattern} in the log of ${pod}`, async () => {
      const [match] = pattern.exec(await this.kubectl`logs ${pod}`) ?? []
      assert(match !== undefined)
      return match
    })
  }

  /**
   * Waits until all node pods have ended. No pod may wait for its quorum when the whole cluster shuts down.
   */
  async untilNoPods(): Promise<void> {
    await until('the pods to end', async () => assert.equal((await this.processes()).size, 0))
  }

  async remove(): Promise<void> {
    await $`kubectl delete namespace ${this.namespace} --wait=false`
    await this.untilNoPods()
  }

  /** After a failure, collects the status and logs of the pods for the report, and then ends the pods. */
  async abandon(): Promise<string> {
    const load = await this.#load?.stop()
    const pods = await this.kubectl`get pods,pvc,jobs -o wide`
    const events = await this.kubectl`get events --field-selector type=Warning`
    const logs = await this.kubectl`logs -l app --tail 25 --prefix --ignore-errors`.catch(String)
    const crashes = await this.kubectl`logs -l app --tail 25 --prefix --ignore-errors --previous`.catch(
      String,
    )
    await $`kubectl delete namespace ${this.namespace} --wait=false`
    await this.kubectl`delete pods --all --now --wait=false`
    return [load, pods, events, logs, 'Before a restart:', crashes].join('\n')
  }
}

/**
 * The Helm flags for a first installation. They lower the CPU request, because five pods must fit on a
 * machine with two cores.
 */
function firstFlags(values: readonly string[]): readonly string[] {
  // `ipFamily` is set only for IPv6, because the chart of 0.3.0 has no such value.
  const family = network.family === 'IPv6' ? ['ipFamily=IPv6'] : []
  return flagsOf(['resources.requests.cpu=250m', ...family, ...values])
}

/** Converts values to Helm flags. A value that begins with a bracket is passed as JSON. */
function flagsOf(values: readonly string[]): readonly string[] {
  return values.flatMap((value) => [value.includes('=[') ? '--set-json' : '--set', value])
}
