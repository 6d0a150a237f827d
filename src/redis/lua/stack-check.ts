// Patches Lua's WebAssembly module to have a larger C stack, and an overflow check after each change of the
// stack pointer.
//
// The module is built with 64 KiB of stack and no check, so deep recursion would overwrite the constants
// below the stack.

import assert from 'node:assert/strict'

/**
 * The addresses of Lua's enlarged C stack in the WebAssembly memory. The stack grows down from `top` to
 * `bottom`. This range lies in the heap, so the engine must reserve it with its first allocation.
 *
 * `overflowFlag` is the address of a byte in the original, now unused stack. A stack overflow sets this byte
 * and then traps. The flag reveals the overflow even if some caller catches the trap.
 */
export const stackAddresses = { top: 640 * 1024, bottom: 128 * 1024, overflowFlag: 64 * 1024 } as const

const sectionIds = { global: 6, code: 10 } as const
const opcodes = {
  unreachable: 0x00,
  if: 0x04,
  end: 0x0b,
  branchTable: 0x0e,
  globalGet: 0x23,
  globalSet: 0x24,
  store8: 0x3a,
  i32Const: 0x41,
  f32Const: 0x43,
  f64Const: 0x44,
  i32LessThanUnsigned: 0x49,
  extendedPrefix: 0xfc,
} as const
const emptyBlockType = 0x40

/**
 * The instructions that set the overflow flag and trap if the stack pointer, which is global 0, is below
 * `stackAddresses.bottom`.
 */
const overflowCheck = Buffer.from([
  ...[
    opcodes.globalGet,
    0,
    opcodes.i32Const,
    ...leb128(stackAddresses.bottom),
    opcodes.i32LessThanUnsigned,
    opcodes.if,
    emptyBlockType,
  ],
  ...[opcodes.i32Const, ...leb128(stackAddresses.overflowFlag), opcodes.i32Const, 1, opcodes.store8, 0, 0],
  ...[opcodes.unreachable, opcodes.end],
])

/**
 * For each range of WebAssembly opcodes, the number of integer operands that follow the opcode. The patcher
 * needs these numbers to skip from one instruction to the next. An opcode that is not listed fails an
 * assertion.
 */
const operandCounts: readonly (readonly [first: number, last: number, count: number])[] = [
  [0x00, 0x01, 0], // WebAssembly's unreachable and nop
  [0x02, 0x04, 1], // WebAssembly's block, loop and if
  [0x05, 0x05, 0], // WebAssembly's else
  [0x0b, 0x0b, 0], // WebAssembly's end
  [0x0c, 0x0d, 1], // the branches br and br_if
  [0x0f, 0x0f, 0], // WebAssembly's return
  [0x10, 0x10, 1], // a direct function call
  [0x11, 0x11, 2], // an indirect function call
  [0x1a, 0x1b, 0], // WebAssembly's drop and select
  [0x20, 0x24, 1], // reads and writes of locals and globals
  [0x28, 0x3e, 2], // loads from and stores to memory
  [0x3f, 0x42, 1], // memory.size, memory.grow and integer constants
  [0x45, 0xc4, 0], // comparisons, arithmetic and conversions
]
/**
 * The number of integer operands of each instruction with the prefix `opcodes.extendedPrefix`: eight conversions,
 * then the bulk memory instructions.
 */
const extendedOperandCounts = [0, 0, 0, 0, 0, 0, 0, 0, 2, 1, 2, 1]

export function withStackCheck(module: Buffer): Buffer {
  const reader = new WasmReader(module)
  const parts = [reader.readBytes(8)]
  while (!reader.isAtEnd) {
    const sectionId = reader.readByte()
    let content = reader.readBytes(reader.readInteger())
    if (sectionId === sectionIds.global) content = moveStack(content)
    if (sectionId === sectionIds.code) content = addChecksToFunctions(content)
    parts.push(Buffer.from([sectionId, ...leb128(content.length)]), content)
  }
  return Buffer.concat(parts)
}

function moveStack(globals: Buffer): Buffer {
  const reader = new WasmReader(globals)
  const header = reader.readBytes(4)
  assert.equal(header.toString('hex'), '027f0141', 'The first of two globals must be the stack pointer')
  const originalTop = reader.readInteger()
  assert(originalTop > stackAddresses.overflowFlag && originalTop - 64 * 1024 < stackAddresses.overflowFlag)
  return Buffer.concat([header, Buffer.from(leb128(stackAddresses.top)), globals.subarray(reader.offset)])
}

function addChecksToFunctions(code: Buffer): Buffer {
  const reader = new WasmReader(code)
  const parts: Buffer[] = [Buffer.from(leb128(reader.readInteger()))]
  while (!reader.isAtEnd) {
    const body = addChecksToFunction(reader.readBytes(reader.readInteger()))
    parts.push(Buffer.from(leb128(body.length)), body)
  }
  return Buffer.concat(parts)
}

function addChecksToFunction(body: Buffer): Buffer {
  const reader = new WasmReader(body)
  // Skip the declarations of the function's local variables. Each group of locals has a count and a type.
  reader.skipIntegers(2 * reader.readInteger())
  const parts: Buffer[] = []
  let copiedUpTo = 0
  while (!reader.isAtEnd) {
    const opcode = reader.readByte()
    if (opcode === opcodes.f32Const || opcode === opcodes.f64Const)
      reader.readBytes(opcode === opcodes.f32Const ? 4 : 8)
    else if (opcode === opcodes.branchTable) reader.skipIntegers(reader.readInteger() + 1)
    else if (opcode === opcodes.extendedPrefix)
      reader.skipIntegers(extendedOperandCounts[reader.readInteger()])
    else if (opcode !== opcodes.globalSet)
      reader.skipIntegers(operandCounts.find(([first, last]) => first <= opcode && opcode <= last)?.[2])
    else if (reader.readInteger() === 0) {
      parts.push(body.subarray(copiedUpTo, reader.offset), overflowCheck)
      copiedUpTo = reader.offset
    }
  }
  return Buffer.concat([...parts, body.subarray(copiedUpTo)])
}

/**
 * Encodes a non-negative integer as LEB128, WebAssembly's variable-length format. The sign bit of the last
 * byte is always 0, so the result is valid both as a signed and as an unsigned number.
 */
function leb128(value: number): number[] {
  return value < 0x40 ? [value] : [(value & 0x7f) | 0x80, ...leb128(value >>> 7)]
}

class WasmReader {
  readonly #bytes: Buffer
  offset = 0

  constructor(bytes: Buffer) {
    this.#bytes = bytes
  }

  get isAtEnd(): boolean {
    return this.offset >= this.#bytes.length
  }

  readByte(): number {
    return this.#bytes.readUInt8(this.offset++)
  }

  readBytes(length: number): Buffer {
    this.offset += length
    return this.#bytes.subarray(this.offset - length, this.offset)
  }

  readInteger(): number {
    const byte = this.readByte()
    return byte < 0x80 ? byte : byte - 0x80 + 0x80 * this.readInteger()
  }

  skipIntegers(count: number | undefined): void {
    assert(count !== undefined, 'The module must have only known instructions')
    for (let remaining = count; remaining > 0; remaining--) this.readInteger()
  }
}
