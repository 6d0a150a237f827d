// Carries out the plans of `trivet deploy` for one node. The release check runs the whole guide.

import { expect, it } from 'vitest'
import { fakeMachines } from './fake-machines.ts'

it('trivet deploy turns off the bootstrap once the cluster serves, and can hold an upgrade', async () => {
  await using machines = await fakeMachines()
  const { shell, http } = machines
  await shell('npm pack ~/trivet; trivet init n1=admin@127.0.0.1 --tls; trivet deploy')
  // Otherwise a later run would create an empty cluster on machines whose disks are not mounted.
  expect(await shell('cat cluster/deploy.yml')).toMatch(/^bootstrap: false/m)

  await shell('trivet deploy --hold')
  const access = `TRIVET_ENDPOINTS=https://127.0.0.1:${http} TRIVET_CA=ca.crt TRIVET_TOKEN=$(cat cluster/admin.token)`
  expect(await shell(`${access} trivet status`)).toContain('--hold-upgrade on')
})
