// The life of a cluster: its first day, changes, upgrades and its end.

import assert from 'node:assert/strict'
import { lastRelease } from '../../compatibility/versions.ts'
import {
  besideWriter,
  deploy,
  fails,
  follow,
  healthy,
  installRelease,
  logIn,
  manual,
  prepareCloud,
  run,
  threeNodes,
  untilReady,
  withoutRestart,
} from './operator.ts'

/** Returns the output of `trivet deploy`. */
async function followReadme(npm: number): Promise<string> {
  process.env['PATH'] = `/srv/npm${npm}/bin:${process.env['PATH']}`
  await run('npm --version', new RegExp(`^${npm}\\.`))
  await run('machine cloud 1 2 3 && rm /usr/bin/trivet')
  await fails('ssh root@10.0.0.1 true', /Permission denied/)
  await fails('machine on 1 node --version', /not found/)
  let output = ''
  for (const line of manual('README.md', 'Run it on three machines').trim().split('\n'))
    output = await run(line)
  await run(output.replace(/^.*To reach the cluster:/s, ''), /All is well/)
  // The archive of build.sh is from npm 11.
  await run(`mkdir ../built && tar -xzf /srv/new.tar.gz -C ../built trivet/node_modules
    diff -r -x .cache -x .package-lock.json ../built/trivet/node_modules /machines/1/opt/trivet/*/node_modules`)
  return output
}

async function readme(): Promise<void> {
  const output = await followReadme(12)
  const token = logIn()
  await fails(
    `grep -aF -f cluster/admin.token $(pgrep -f 'main[.]js start' | sed 's|.*|/proc/&/environ|')`,
    /^$/,
  )
  assert(!output.includes(token))
  await fails(
    'grep -rlF -D skip -f cluster/admin.token /machines/?/etc /machines/?/var/{log,lib/trivet}',
    /^$/,
  )
  await run('ls cluster', /^admin.token\ncluster.yml\ndeploy.yml\n$/)
  await withoutRestart(() => run('trivet deploy', /nothing to do/))
  await run('machine on 1 ls /var/lib/trivet-backups', /\.backup/)
  await run(manual('docs/deploying.md', '7. Back up'))
  await run('machine cut 1 2 3 && machine boot 1 2 3')
  await untilReady(1, 2, 3)
  const warnings = await run('machine on 1 journalctl -t trivet -p warning', /trivet\[\d+\]: \S+ warn /)
  assert.doesNotMatch(warnings, / info /)
  await run(`ssh admin@10.0.0.1 sudo sh -e << 'END'\n${manual('docs/deploying.md', 'Uninstall')}END`)
  await run(`find /machines/1/{etc,opt,usr/local,var/lib} -name 'trivet*'`, /^$/)
}

/** Adds a token to the file and takes it out again. Each edit needs its command first. */
async function editTokens(): Promise<void> {
  const line = '  - { name: watcher, monitor: true }'
  await fails(`sed -i '/^tokens:/a\\${line}' cluster/cluster.yml && ${deploy}`, /trivet token create watcher/)
  await run(`trivet token create watcher --monitor > /dev/null && ${deploy}`, /reload n1/)
  await fails(`sed -i /watcher/d cluster/cluster.yml && ${deploy}`, /trivet token revoke watcher/)
  await run(`trivet token revoke watcher && ${deploy}`, /reload n1/)
}

async function changes(): Promise<void> {
  await prepareCloud()
  await run(`${deploy} --backup n2`, healthy)
  await besideWriter(async () => {
    await run(`echo 'limits: { keyBytes: 100 }' >> cluster/cluster.yml && trivet leader n1`)
    await withoutRestart(() => run(`${deploy} --dry-run`))
    await run(deploy, /restart n2.*\n.*\n.*restart n3.*\n.*\n.*restart n1/)
    await fails(`trivet set ${'k'.repeat(101)} value`, /100/)
    await withoutRestart(async () => {
      await fails(`echo 'log: { levl: warn }' >> cluster/cluster.yml && ${deploy}`, /levl/)
      await run(`sed -i s/levl/level/ cluster/cluster.yml && ${deploy}`, /reload n1/)
      await editTokens()
      const serial = () =>
        run('openssl s_client -connect 10.0.0.3:7001 2> /dev/null | openssl x509 -noout -serial')
      const before = await serial()
      await follow('deploying', 'Renew the certificates')
      assert.notEqual(await serial(), before)
      await run('machine cloud 4')
      await follow('deploying', 'Add a machine', /4 of 4/)
    })
    await fails(`machine scrap 2 && machine cloud 2 && ${deploy}`, /mount its disk, or .* replace/)
    await follow('recovery', 'Replace a machine', /No machine takes the daily backup.*4 of 4/s)
    await run(`${deploy} --backup n2`, /daily backup on n2/)
    await fails(`trivet member remove n4 && ${deploy}`, /n4 is not a member/)
    await run(`machine scrap 4 && machine cloud 4 && trivet init n4=10.0.0.4 --join --read-only && ${deploy}`)
    await run('trivet member list', /n4 .* read replica/)
  })
}

/** Takes over a cluster that the `install.sh` of 0.8.0 has set up. */
async function takeOver(): Promise<void> {
  await installRelease('0.8.0')
  await run('rm -r cluster/n? tls')
  const back = 'trivet deploy --package /srv/0.8.0.tgz'
  await besideWriter(async () => {
    await run(`${deploy} n1=root@10.0.0.1 n2=root@10.0.0.2 n3=root@10.0.0.3`, healthy)
    await run('trivet status', /way back to 0.8.0 is open/)
    await run(back, /restart n\d.*Upgrades are held/s)
    await run('machine on 1 trivet deploy --help', /--install-only/)
    await run(deploy, /restart n\d.*Upgrades are held/s)
    await follow('deploying', 'Finish an upgrade')
    assert.doesNotMatch(await run('trivet status'), /is open|--hold-upgrade/)
    await fails(back, /way back to 0.8.0 is closed/)
  })
}

async function expectTooOld(version: string): Promise<void> {
  await installRelease(version)
  const refusal = new RegExp(`runs Trivet ${version}.* 0\\.8\\.0.*systemctl stop trivet.*--finish`)
  await withoutRestart(() => fails(deploy, refusal))
}

/** Follows the first step that the refusal names. */
async function tooOld(): Promise<void> {
  await expectTooOld('0.6.0')
  const throughStep = '/srv/0.8.0/bin/trivet deploy --package /srv/0.8.0.tar.gz'
  await besideWriter(async () => {
    await run(throughStep, healthy)
    await run(`${throughStep} --finish`, healthy)
    await run(deploy, healthy)
    await fails('trivet deploy --package /srv/0.6.0.tgz', /only 0.8.0 or later/)
  })
}

/** Follows the second step, with formats that no hold can keep. One machine comes late, and still runs 0.4.0. */
async function tooOldStopped(): Promise<void> {
  await expectTooOld('0.4.0')
  const checkWrites = await besideWriter(() => run('sleep 3'))
  await run('machine cut 3 && for n in 1 2; do machine on $n systemctl stop trivet; done')
  await run(`${deploy} --finish n1 n2`, /Healthy members: 2 of 3/)
  await run('machine boot 3')
  await fails(deploy, /cannot hold .*--finish/)
  await run(`${deploy} --finish`, /restart n3.*3 of 3/s)
  await checkWrites()
}

/** Upgrades a cluster that the `trivet deploy` of the last release has set up, with its daily backup. */
async function upgradeDeployed(): Promise<void> {
  const oldDeploy = `/srv/${lastRelease}/bin/trivet deploy --package /srv/${lastRelease}.tar.gz`
  await run(`machine cloud 1 2 3
    /srv/${lastRelease}/bin/trivet init ${threeNodes.replaceAll('=', '=admin@')} --tls > /dev/null
    echo 'threads: 2' >> cluster/cluster.yml
    ${oldDeploy} --backup n1`)
  const backUp = 'machine on 1 systemctl start trivet-backup'
  const compareUnit = `machine on 1 cat /etc/systemd/system/trivet-backup.service | grep -v '^# Sent by' |
    diff -q - ~/trivet/deploy/trivet-backup.service`
  await besideWriter(async () => {
    await follow(
      'deploying',
      'Upgrade with systemd',
      /Trivet [\d.]+-\w+ with Node [\d.]+ is replaced by Trivet \S+ with Node \d.*3 of 3/s,
    )
    await run(`${backUp} && machine on 1 systemctl show trivet-backup -P StandardInput`, /^data/)
    await run(compareUnit)
    await run(`${oldDeploy} && ${backUp}`, /restart n\d.*3 of 3/s)
    await run(deploy, /restart n\d.*3 of 3/s)
    await follow('deploying', 'Finish an upgrade')
    await withoutRestart(() => follow('deploying', 'Renew the certificates'))
  })
  await run(`${backUp} && ${deploy} --backup n1`, /nothing to do/)
  await run(
    `for file in /machines/1/var/lib/trivet-backups/*; do
    trivet restore $file --store default --dry-run; done 2>&1 | grep -c '^backup of'`,
    /^4$/m,
  )
}

/** Follows the steps for Ansible and cloud-init, and lets `trivet deploy` take that machine over. */
async function byHand(): Promise<void> {
  await run(`machine cloud 1 && trivet init n1=admin@10.0.0.1 --tls && sh ~/trivet/deploy/certificates.sh n1=10.0.0.1
    cp /srv/new.tar.gz trivet-$(trivet --version)-linux-x64.tar.gz
    scp -pr trivet-*.tar.gz cluster/{cluster.yml,admin.token,n1} tls/n1/* admin@10.0.0.1:`)
  const steps = manual('docs/deploying.md', 'Use Ansible or cloud-init').replace(/^trivet archive.*\n/, '')
  await run(`ssh admin@10.0.0.1 sudo sh -e << 'END'\n${steps}END`)
  await untilReady(1)
  await run(deploy, /Outage: .* n1 restarts/)
}

/** Uses each native part of the arm64 archive. */
async function arm64(): Promise<void> {
  const node = '/srv/qemu-aarch64-static -L /srv/aarch64-linux-gnu trivet/node'
  await run(
    `tar -xzf /srv/arm64.tar.gz && trivet init n1=127.0.0.1
    export TRIVET_ADMIN_TOKEN=$(cat cluster/admin.token) TRIVET_ENDPOINTS=http://127.0.0.1:7001
    export TRIVET_TOKEN=$TRIVET_ADMIN_TOKEN
    # With this variable the node does not execute itself again, which would leave qemu.
    MALLOC_MMAP_THRESHOLD_=1048576 ${node} trivet/dist/cli/main.js start --config cluster/cluster.yml --node n1 > node.out 2>&1 &
    trivet set greeting hello --timeout 4m || cat node.out
    trivet get greeting
    ${node} -p 'require("./trivet/node_modules/koffi"), [process.arch, require("./trivet/node_modules/msgpackr/dist/node.cjs").isNativeAccelerationEnabled].join()'`,
    /helloarm64,true/,
  )
}

export const lifeCases = {
  readme,
  'npm-10': () => followReadme(10),
  'npm-11': () => followReadme(11),
  changes,
  'too-old': tooOld,
  'too-old-stopped': tooOldStopped,
  'from-install-script': takeOver,
  'from-0.8.0': upgradeDeployed,
  'by-hand': byHand,
  arm64,
}
