// The certificate of nodes that serve TLS. It is self-signed, and valid for 127.0.0.1.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const directory = join(import.meta.dirname, '../../test/support/tls')

export const tlsFiles = { cert: join(directory, 'first.crt'), key: join(directory, 'first.key') }

/** The certificate's name. gRPC for Node needs it, because it cannot use TLS with an IP address. */
export const serverName = 'first.trivet.test'

/** The certificate in PEM, for clients to trust. */
export const ca = readFileSync(tlsFiles.cert, 'utf8')
