// Converts keys to environment variables for `trivet run`. It refuses names such as `LD_PRELOAD`, because
// anyone who can write keys could run code through them.

import { isUtf8 } from 'node:buffer'
import { isLockKey } from '../../sdk/keys/lock-keys.ts'
import { textOf } from '../../sdk/model/entry.ts'
import type { Entry } from '../../sdk/model/types.ts'
import { bytesText } from '../progress-bar.ts'
import { printable } from '../terminal-text.ts'

/** Linux's size limit for one environment variable, including its name, `=` and the final null byte. */
const maxVariableBytes = 128 * 1024
/**
 * The size limit for all variables together: half of what macOS allows for arguments and variables.
 * `trivet run` checks the size itself, so that it never stops a running command for a restart that the system
 * would refuse.
 */
const maxTotalBytes = 512 * 1024
const pointerBytes = 8

/**
 * The variables that tell loaders, shells and runtimes where to find code, or that divert an application's
 * connections. `*` matches any text.
 */
const riskyNames = [
  // Variables of the dynamic loader and the C library.
  'LD_* DYLD_* GCONV_PATH GLIBC_TUNABLES LOCPATH NLSPATH MALLOC_* HOSTALIASES LOCALDOMAIN RES_OPTIONS',
  // Shells, and the paths in which tools look for executables and for their own settings.
  'PATH PATHEXT COMSPEC SHELL IFS ENV BASH* SHELLOPTS PS0 PS1 PS2 PS4 PROMPT_COMMAND CDPATH FPATH ZDOTDIR',
  'HOME USERPROFILE APPDATA XDG_* TMPDIR TMP TEMP TERMINFO* KUBECONFIG AWS_CONFIG_FILE DOCKER_CONFIG DOCKER_HOST',
  'EDITOR VISUAL PAGER MANPAGER BROWSER LESSOPEN LESSCLOSE *_ASKPASS RSYNC_RSH TAR_OPTIONS MAKEFLAGS MAKEFILES',
  'GIT_SSH* GIT_CONFIG* GIT_EXEC_PATH GIT_EXTERNAL_DIFF GIT_PROXY_COMMAND GIT_PAGER GIT_*EDITOR GIT_*DIR GIT_SSL_*',
  // Runtimes and their package managers.
  'NODE_OPTIONS NODE_PATH NODE_REPL_* NODE_COMPILE_CACHE NPM_CONFIG_* YARN_* PNPM_* COREPACK_* BUN_* DENO_*',
  'PYTHON* PIP_* UV_* GUNICORN_CMD_ARGS PERL* RUBY* GEM_* BUNDLE_* PHPRC PHP_INI_SCAN_DIR LUA_* TCLLIBPATH R_PROFILE* R_LIBS*',
  '*JAVA_OPTIONS *JAVA_OPTS JAVA_TOOL_OPTIONS JAVA_HOME JVM_OPTS CATALINA_OPTS MAVEN_OPTS GRADLE_OPTS CLASSPATH',
  'DOTNET_* CORECLR_* COR_* COMPLUS_* ASPNETCORE_HOSTINGSTARTUPASSEMBLIES ERL_* ELIXIR_ERL_OPTIONS GOFLAGS RUSTC*',
  // The proxies that an application connects through, and the certificates that it trusts.
  'HTTP_PROXY HTTPS_PROXY ALL_PROXY OPENSSL_* SSL_CERT_* SSLKEYLOGFILE *_CA_BUNDLE NODE_EXTRA_CA_CERTS NODE_TLS_* TRIVET_*',
]
/**
 * Matches the risky names case-insensitively, because Windows and some tools ignore the case of variable
 * names.
 */
const riskyNamePattern = new RegExp(
  `^(${riskyNames.join(' ').replaceAll(' ', '|').replaceAll('*', '.*')})$`,
  'i',
)

type StoredEntry = Pick<Entry, 'key' | 'contentType'> & { readonly value: Uint8Array }

export type Variables = {
  readonly valueByName: ReadonlyMap<string, string>
  /** The keys that were skipped because their names are not valid variable names. */
  readonly skippedKeys: readonly string[]
  /** The keys whose JSON is null. Their variables are the text `null`. */
  readonly nullKeys: readonly string[]
  /** Why the command must not start with these keys, as one clause for each cause. */
  readonly refusalReasons: readonly string[]
}

export function isVariableName(name: string): boolean {
  return /^[A-Za-z_]\w*$/.test(name)
}

/** Whether `trivet run` refuses a key with this name, unless the user allows it. */
export function isRiskyName(name: string): boolean {
  return isVariableName(name) && riskyNamePattern.test(name)
}

/** Joins the first five refusals for a message, and counts the rest. */
export function refusalsText(refusalReasons: readonly string[]): string {
  const firstRefusals = refusalReasons.slice(0, 5).join('; ')
  return refusalReasons.length > 5 ? `${firstRefusals}; and ${refusalReasons.length - 5} more` : firstRefusals
}

/**
 * Converts entries to environment variables. `entries` are pairs of a key without its prefix and its entry.
 * `allowedRiskyNames` has the risky names that the user permits.
 */
export function variablesOf(
  entries: Iterable<readonly [string, StoredEntry]>,
  allowedRiskyNames: readonly string[],
): Variables {
  const valueByName = new Map<string, string>()
  const skippedKeys: string[] = []
  const refusalReasons: string[] = []
  const nullKeys: string[] = []
  let totalBytes = 0
  for (const [name, entry] of entries) {
    if (!isVariableName(name)) {
      if (!isLockKey(entry.key)) skippedKeys.push(entry.key)
      continue
    }
    const text = variableText(entry)
    const variableBytes = name.length + Buffer.byteLength(text ?? '') + 2
    const refuse = (problem: string) => refusalReasons.push(`${printable(entry.key)} ${problem}`)
    if (isRiskyName(name) && !allowedRiskyNames.includes(name))
      refuse(`could run code or divert connections, so delete it or pass --allow ${name}`)
    else if (text === undefined) refuse('must be UTF-8 without a null byte')
    else if (variableBytes > maxVariableBytes)
      refuse(`exceeds the ${bytesText(maxVariableBytes)} of one variable`)
    else {
      valueByName.set(name, text)
      if (isJson(entry) && textOf(entry).trim() === 'null') nullKeys.push(entry.key)
      totalBytes += variableBytes + pointerBytes
    }
  }
  if (totalBytes > maxTotalBytes)
    refusalReasons.push(`the variables together exceed ${bytesText(maxTotalBytes)}`)
  return { valueByName, skippedKeys, nullKeys, refusalReasons }
}

function isJson({ contentType }: StoredEntry): boolean {
  return /^application\/json\s*(;|$)/i.test(contentType)
}

/**
 * Returns a value as the text of a variable, or undefined if no environment variable can contain the value.
 */
function variableText(entry: StoredEntry): string | undefined {
  if (!isUtf8(entry.value)) return undefined
  const text = isJson(entry) ? unquoteJsonString(textOf(entry)) : textOf(entry)
  return text.isWellFormed() && !text.includes('\0') ? text : undefined
}

/**
 * Removes the quotes of a JSON string, because `host: db` in a YAML file must not become `"db"`. All other
 * JSON stays unchanged.
 */
function unquoteJsonString(json: string): string {
  try {
    return /^\s*"/.test(json) ? JSON.parse(json) : json
  } catch {
    // The content type does not guarantee valid JSON.
    return json
  }
}
