// The clone's Node, as the README and docs/deploying.md put it on the PATH.

import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { temporaryDirectory } from '../support/cli-process.ts'

const root = join(import.meta.dirname, '../..')

const pathLineOf = (page: string) => /export PATH=[^`\n]+/.exec(readFileSync(join(root, page), 'utf8'))?.[0]

it("a command that npm installs with its default prefix is on the manual's PATH, also after the next npm ci", async () => {
  const home = await temporaryDirectory()
  onTestFinished(() => rmSync(home, { recursive: true }))
  const folder = join(home, 'trivet/scripts/node')
  const binaryPackage = `node-${process.platform}-${process.arch}`
  cpSync(join(root, 'scripts/node/link.js'), join(folder, 'link.js'))
  cpSync(process.execPath, join(folder, 'node_modules', binaryPackage, 'bin/node'))
  writeFileSync(
    join(folder, 'package.json'),
    JSON.stringify({ type: 'module', optionalDependencies: { [binaryPackage]: '*' } }),
  )
  mkdirSync(join(home, 'trivet/node_modules'))
  symlinkSync(folder, join(home, 'trivet/node_modules/node'))
  mkdirSync(join(home, 'greet'))
  writeFileSync(join(home, 'greet/package.json'), '{ "name": "greet", "version": "1.0.0", "bin": "greet" }')
  writeFileSync(join(home, 'greet/greet'), '#!/bin/sh\necho hello\n')

  const script = `node link.js
    ${pathLineOf('docs/deploying.md')}
    # An npm that is built with a fixed prefix must not install outside this test.
    [[ $(npm prefix --global) == "$(pwd -P)"* ]]
    npm install --global --offline --silent ~/greet
    node link.js
    greet`
  const env = { PATH: process.env['PATH'], HOME: home, npm_config_update_notifier: 'false' }
  expect(execFileSync('bash', ['--norc', '-ec', script], { cwd: folder, env, encoding: 'utf8' })).toBe(
    'hello\n',
  )
  expect(pathLineOf('README.md')).toBe(pathLineOf('docs/deploying.md'))
})
