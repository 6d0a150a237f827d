// Starts Chromium, Firefox or WebKit under WebDriver, with a home directory of its own.
//
// This file starts the drivers itself. Selenium would run its "manager" for that, which downloads drivers and
// reports statistics.

import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, mkdtemp, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Builder, type WebDriver } from 'selenium-webdriver'
import { raceWithAbort } from '../../../../src/runtime/abort.ts'
import { eventually } from '../../../../src/testing/eventually.ts'
import { freePorts } from '../../../support/ports.ts'

export type Engine = 'Chromium' | 'Firefox' | 'WebKit'

export type Browser = AsyncDisposable & {
  readonly driver: WebDriver
  /** The directory in which the browser saves files. */
  readonly downloads: string
}

/** `blocksStorage` blocks cookies and site data, as a user can in the settings. WebKit ignores it. */
export type BrowserOptions = { readonly blocksStorage?: boolean }

/** These turn off what Firefox fetches by itself, beyond what geckodriver turns off. */
const quietFirefox = {
  'app.normandy.enabled': false,
  'browser.region.network.url': '',
  'browser.safebrowsing.downloads.enabled': false,
  'browser.topsites.contile.enabled': false,
  'dom.push.connection.enabled': false,
  'extensions.systemAddon.update.enabled': false,
  'media.gmp-manager.updateEnabled': false,
  'network.captive-portal-service.enabled': false,
  'network.connectivity-service.enabled': false,
  'network.dns.disabled': true,
  'network.proxy.allow_bypass': false,
  'network.proxy.failover_direct': false,
  'network.trr.mode': 5,
  'services.settings.server': 'data:,#remote-settings-dummy/v1',
}

const chromiumFlags = [
  '--headless',
  '--disable-gpu',
  '--disable-quic',
  '--disable-background-networking',
  '--disable-component-update',
  '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
  ...(process.getuid?.() === 0 ? ['--no-sandbox'] : []),
]

/** WebKit's MiniBrowser crashes in about one of a hundred starts, before any page. Its driver then waits for ever. */
export function startBrowser(engine: Engine, options: BrowserOptions = {}): Promise<Browser> {
  if (engine !== 'WebKit') return startOnce(engine, options, 90_000)
  return startOnce(engine, options, 15_000).catch(() => startOnce(engine, options, 60_000))
}

async function startOnce(engine: Engine, options: BrowserOptions, timeoutMs: number): Promise<Browser> {
  await using stack = new AsyncDisposableStack()
  const home = await mkdtemp(join(tmpdir(), 'home-'))
  const downloads = join(home, 'downloads')
  await mkdir(downloads)
  // WebKit has no other setting for this directory.
  await writeFile(join(home, 'user-dirs.dirs'), `XDG_DOWNLOAD_DIR="${downloads}"\n`)
  const env = {
    PATH: process.env['PATH'],
    HOME: home,
    XDG_CONFIG_HOME: home,
    TMPDIR: tmpdir(),
    // Chromium needs UTF-8 for file names. WebKitGTK would make an invalid language tag of that locale.
    LC_ALL: engine === 'WebKit' ? 'C' : 'C.UTF-8',
    DBUS_SESSION_BUS_ADDRESS: 'disabled:',
    DBUS_SYSTEM_BUS_ADDRESS: 'disabled:',
    NO_AT_BRIDGE: '1',
    // Without this variable, Firefox ignores `services.settings.server`.
    MOZ_REMOTE_SETTINGS_DEVTOOLS: '1',
    ...(engine === 'WebKit' && { DISPLAY: await startDisplay(stack) }),
  }
  const port = await freePorts(2)
  const { program, flags, capabilities } = driverOf(engine, { ...options, downloads, sparePort: port + 1 })
  await launch(stack, program, [`--port=${port}`, ...flags], { env, stdio: 'ignore' })
  const url = `http://127.0.0.1:${port}`
  await eventually(async () => void (await (await fetch(`${url}/status`)).text()))
  const session = new Builder()
    .disableEnvironmentOverrides()
    .usingServer(url)
    .withCapabilities({ ...capabilities, acceptInsecureCerts: true, proxy: await startRefusingProxy(stack) })
    .build()
  const driver = await raceWithAbort(Promise.resolve(session), AbortSignal.timeout(timeoutMs))
  stack.defer(() => driver.quit())
  await driver.manage().setTimeouts({ script: 60_000, pageLoad: 30_000 })
  const started = stack.move()
  return { driver, downloads, [Symbol.asyncDispose]: () => started.disposeAsync() }
}

function driverOf(
  engine: Engine,
  { downloads, sparePort, blocksStorage = false }: BrowserOptions & { downloads: string; sparePort: number },
) {
  switch (engine) {
    case 'Chromium': {
      const binary = process.env['TRIVET_CHROMIUM'] ?? '/usr/bin/chromium'
      const prefs = {
        'download.default_directory': downloads,
        ...(blocksStorage && { 'profile.default_content_setting_values.cookies': 2 }),
      }
      const options = { binary, args: chromiumFlags, prefs }
      const capabilities = { browserName: 'chrome', 'goog:chromeOptions': options }
      return { program: 'chromedriver', flags: [], capabilities }
    }
    case 'Firefox': {
      const prefs = {
        ...quietFirefox,
        'browser.download.folderList': 2,
        'browser.download.dir': downloads,
        'browser.download.alwaysOpenPanel': false,
        ...(blocksStorage && { 'network.cookie.cookieBehavior': 2 }),
      }
      const capabilities = { browserName: 'firefox', 'moz:firefoxOptions': { args: ['-headless'], prefs } }
      return { program: 'geckodriver', flags: [`--websocket-port=${sparePort}`], capabilities }
    }
    case 'WebKit':
      return { program: 'WebKitWebDriver', flags: [], capabilities: { browserName: 'MiniBrowser' } }
  }
}

/** Keeps the browser on loopback: its requests for any other host go to this proxy, which forwards none. */
async function startRefusingProxy(stack: AsyncDisposableStack): Promise<object> {
  const port = await freePorts(1)
  const server = createServer((_, response) => response.writeHead(403).end())
  await once(server.listen(port, '127.0.0.1'), 'listening')
  stack.defer(() => server.close().closeAllConnections())
  const address = `127.0.0.1:${port}`
  return { proxyType: 'manual', httpProxy: address, sslProxy: address, noProxy: ['127.0.0.1'] }
}

/** WebKitGTK has no headless mode, so it gets a virtual screen. Xvfb picks a free display, and prints its number. */
async function startDisplay(stack: AsyncDisposableStack): Promise<string> {
  const flags = ['-displayfd', '1', '-nolisten', 'tcp', '-screen', '0', '1400x1100x24']
  const { stdout } = await launch(stack, 'Xvfb', flags, { stdio: ['ignore', 'pipe', 'ignore'] })
  const number = await eventually('Xvfb to start', () => stdout?.read() ?? undefined)
  return `:${String(number).trim()}`
}

async function launch(
  stack: AsyncDisposableStack,
  program: string,
  flags: readonly string[],
  options: SpawnOptions,
): Promise<ChildProcess> {
  const child = spawn(program, flags, options)
  await once(child, 'spawn').catch((cause: unknown) => {
    throw new Error(`${program} cannot be started: run .ci/install --browsers`, { cause })
  })
  const exited = once(child, 'exit')
  stack.defer(async () => {
    child.kill()
    await exited
  })
  return child
}
