// The part of the Kubernetes test that runs inside the sandbox: builds the images, starts Kubernetes, and
// runs each case in its own namespace.

import { writeFile } from 'node:fs/promises'
import { inspect } from 'node:util'
import { version } from '../../../src/runtime/version.ts'
import { type CaseName, cases, releasesOfCase } from './cases.ts'
import { $, say } from './commands.ts'
import { buildBases, buildImage, imageName } from './images.ts'
import { Installation } from './installation.ts'
import { addVolumes, startKubernetes } from './kubernetes.ts'
import { readOptions } from './options.ts'
import { root } from './places.ts'

const { keep, build, ipv6, names } = readOptions()
const checkouts = new Map<string, string>([[version, root]])
for (const release of names.flatMap((name) => releasesOfCase[name] ?? []))
  checkouts.set(release.tag, release.checkout)

// Overrides two defaults of buildah. A container's default limits may exceed those of this machine, and the
// default directory for networks is on the host, where buildah would leave a lock file.
process.env['CONTAINERS_CONF'] = '/run/containers.conf'
await writeFile(
  '/run/containers.conf',
  `[containers]
  default_ulimits = []
  [engine]
  cgroup_manager = "cgroupfs"
  runtime = "runc"
  [network]
  network_config_dir = "/run/cni"`,
)
if (build) {
  await buildBases()
  await Promise.all([...checkouts].map(([tag, checkout]) => buildImage(checkout, tag, keep)))
}
say('starting Kubernetes')
await startKubernetes([...checkouts.keys()].map(imageName), ipv6 ? 'IPv6' : 'IPv4')
say(`${await $`kubectl version`}Helm ${await $`helm version --short`}`)

const failed: CaseName[] = []
for (const name of names) if (!(await passes(name))) failed.push(name)
say(failed.length === 0 ? `passed: ${names.join(', ')}` : `FAILED: ${failed.join(', ')}`)
process.exit(failed.length === 0 ? 0 : 1)

async function passes(name: CaseName): Promise<boolean> {
  say(`== ${name}`)
  const began = performance.now()
  await addVolumes(name)
  const installation = await Installation.inNamespace(name)
  try {
    await cases[name](installation)
    await installation.remove()
    say(`== ${name} passed in ${Math.round((performance.now() - began) / 1000)} s`)
    return true
  } catch (error) {
    say(`== ${name} FAILED: ${inspect(error)}\n${await installation.abandon()}`)
    return false
  }
}
