// Compares how inline commands are split with a real redis-server. Each character of a string is one byte.

import { once } from 'node:events'
import { expect, it, onTestFinished } from 'vitest'
import { CommandReader } from '../../../src/redis/resp/command-reader.ts'
import { startRedis } from '../../support/resp-client.ts'

function split(line: string): string[] {
  const reader = new CommandReader(1024)
  reader.add(Buffer.from(`${line}\n`, 'latin1'))
  return reader.nextCommand()?.args.map((arg) => arg.toString('latin1')) ?? []
}

/** Without the line feed, which ends the line, and without NUL, after which Redis never finds that end. */
const bytes = Array.from({ length: 256 }, (_, byte) => String.fromCharCode(byte)).filter(
  (byte) => byte !== '\n' && byte !== '\0',
)

it.each(['a % a%b %a a% %%', 'a%\r', '"a%b" "%a"', '"a\\%b"', '"\\x4%a"', "'a%b' 'a\\%b'"])(
  'splits %j as Redis does, with any byte in place of the percent sign',
  async (template) => {
    const redis = await startRedis()
    onTestFinished(redis.close)
    const refusedBytes: string[] = []
    for (const byte of bytes) {
      const line = template.replaceAll('%', () => byte)
      const client = await redis.open()
      client.socket.write(`EVAL "return ARGV" 0 ${line}\nQUIT\n`, 'latin1')
      await once(client.socket, 'close')
      const [reply] = client.messages
      if (reply?.[0] === '-') refusedBytes.push(byte)
      else expect(['*', ...split(line).map((arg) => `$${arg}`)], JSON.stringify(line)).toEqual(reply)
    }
    expect(refusedBytes.join('')).toMatch(/^"?'?$/)
  },
)

it.each(['{"a":"b"}', "it's", '"open', 'a"b"', 'a\0b', 'Città', '你好', 'Рим'])(
  'keeps every byte of the word %j',
  (text) => {
    const word = Buffer.from(text).toString('latin1')
    expect(split(`SET k ${word}\r`)).toEqual(['SET', 'k', word])
  },
)
