// Generates clients with OpenAPI Generator, as docs/rest.md describes, and runs each against three nodes. The
// cluster is restored from a backup, so its revisions need more than 32 bits.

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { beforeAll, expect, it } from 'vitest'
import { examplesFor } from '../../support/manual-blocks.ts'
import { type ProcessCluster, startProcessCluster } from '../../support/process-cluster.ts'

let cluster: ProcessCluster

async function shell(script: string, url = cluster.url('n1')): Promise<string> {
  const env = {
    ...process.env,
    URL: url,
    TOKEN: cluster.token,
    PROGRAMS: join(import.meta.dirname, 'generated'),
  }
  const options = { cwd: cluster.directory, env, maxBuffer: 1e8 }
  return (await promisify(execFile)('bash', ['-ec', script], options)).stdout
}

beforeAll(async () => {
  cluster = await startProcessCluster()
  return () => cluster[Symbol.asyncDispose]()
})

beforeAll(async () => {
  await shell(`curl -fsS -H "Authorization: Bearer $TOKEN" "$URL/v1/backup" -o backup
    curl -fsS -H "Authorization: Bearer $TOKEN" -H 'Content-Type: application/octet-stream' "$URL/v1/restore" --data-binary @backup
    mvn -q dependency:copy -Dartifact=org.openapitools:openapi-generator-cli:7.27.0 -DoutputDirectory=.
    openapi-generator-cli() { java -XX:TieredStopAtLevel=1 -jar openapi-generator-cli-*.jar "$@"; }
    ${examplesFor(import.meta.filename)
      .map(({ text }) => text)
      .join('')}`)
})

it.each([
  {
    language: 'Go',
    build: 'cd go; mkdir user; cp "$PROGRAMS/user.go" user; go mod tidy; go build -o program ./user',
    program: 'go/program',
  },
  {
    language: 'Python',
    build: 'python3 -m venv venv; venv/bin/pip install ./python',
    program: 'venv/bin/python "$PROGRAMS/user.py"',
  },
  {
    language: 'TypeScript',
    build: 'cp "$PROGRAMS/user.ts.txt" typescript/user.ts; tsc --strict --module node20 typescript/user.ts',
    program: 'node typescript/user.js',
  },
])(
  'the $language client sets, gets, lists, batches and runs a transaction at each node',
  async ({ build, program }) => {
    await shell(`exec >&2; ${build}`)
    for (const url of cluster.urls) {
      const [revision, ...lines] = (await shell(program, url)).trimEnd().toLowerCase().split('\n')
      expect(Number(revision)).toBeGreaterThan(2 ** 32)
      expect(lines).toEqual([
        'get münchen',
        `list city/å ${revision}`,
        'batch 201 412 5',
        'transaction true',
        'transaction false',
        'members 3',
      ])
    }
  },
)
