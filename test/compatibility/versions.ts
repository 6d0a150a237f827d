// The released versions and their commits. All other tests, and the manual, name a release by its version.

/** Oldest first. Two releases called themselves 0.1.0, so the earlier one has a suffix here. */
const commits: Readonly<Record<string, string>> = {
  '0.1.0-first': '7472c3cfdb7f26369bae327c504258f2aee3521b',
  '0.1.0': 'ea19eacd0a3e39d8e06bfa16c112c6323088160b',
  '0.2.0': 'fb09df3ecd9f5e0a94bdd0ca5f2e13e8ec3db0df',
  '0.3.0': '4f6db1e7263c32c3885d6bc224f111497abcaef3',
  '0.4.0': 'c5e7614211fe64df4c6e33d1c641917bcc5b5803',
  '0.5.0': '9b263ad3de47d38e3be279bcf047b73fb247ba36',
  '0.6.0': 'f1b04c2387e3cf7674a5068aab6f6cb0cfae7698',
  '0.7.0': '9f47d6ee85827f27482552311886abb13c6ffc1c',
  '0.7.1': '1b79cd846a6cbb33662fe66dc6a517d80a77f2cc',
  '0.7.2': '8ce1707648f64d70201801320ff96ee6d7f5632f',
  '0.7.3': '0758a89e08857c00b17d57be6d880a871394cb43',
  '0.7.4': 'ffc111e71108f5fb0b7cba71fbf2aa40db4190e4',
  '0.7.5': '9ade8a8dba2a1f43724d5ad9ceda3a821cd7d12e',
  '0.7.6': '9d7c447f803c9d86d128dcbe2c5851a23f109d26',
  '0.7.7': '22332afdecdfca467c005f295afedf0b0d50dacb',
  '0.8.0': 'b307c29a38eb0597d110bfee4971b14bb95062c6',
}

/** The release whose surface and formats the tests pin. */
export const lastRelease = '0.8.0'

/** Throws if the version was not released. */
export function commitOf(version: string): string {
  const commit = commits[version]
  if (commit === undefined) {
    throw new Error(`${version} is not a released version: use one of ${Object.keys(commits).join(', ')}.`)
  }
  return commit
}

/** This version and all later ones. */
export function releasesSince(version: string): string[] {
  return Object.keys(commits).slice(Object.values(commits).indexOf(commitOf(version)))
}
