// Keeps calls to nodes on this machine away from a company's HTTP proxy, which cannot reach them.

/** Adds the hosts of these URLs to `no_proxy`, for this process and its later children. Does nothing without a proxy. */
export function bypassProxyFor(urls: readonly string[], environment = process.env): void {
  if (!Object.keys(environment).some((name) => /^(https?|all)_proxy$/i.test(name))) return
  const listed = environment['no_proxy'] || environment['NO_PROXY'] || ''
  // An asterisk means all hosts only while it stands alone.
  if (listed === '*') return
  const hosts = new Set([...listed.split(','), ...urls.map((url) => URL.parse(url)?.hostname)])
  environment['no_proxy'] = [...hosts].filter(Boolean).join(',')
  environment['NO_PROXY'] = environment['no_proxy']
}
