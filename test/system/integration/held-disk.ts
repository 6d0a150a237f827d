// Preloaded into a node: delays the opening of files while the file `held` in the data directory names a part
// of their path.

import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'

const holdFile = join(process.argv[process.argv.indexOf('--data') + 1] ?? '', 'held')
const { open } = fs

function openUnlessHeld(...args: Parameters<typeof open>): void {
  const heldPart = fs.existsSync(holdFile) ? fs.readFileSync(holdFile, 'utf8') : undefined
  if (heldPart !== undefined && String(args[0]).includes(heldPart)) setTimeout(openUnlessHeld, 10, ...args)
  else open(...args)
}

Object.assign(fs, { open: openUnlessHeld })
syncBuiltinESMExports()
