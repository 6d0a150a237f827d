// Shows a value as JSON, text, an image or a hex dump.

import type { ComponentChildren } from 'preact'
import { useEffect, useMemo, useState } from 'preact/hooks'
import { ChoiceButtons } from '../choice.tsx'
import { Code } from './code/code.tsx'
import {
  displayFormatsOf,
  hexLines,
  imageMediaTypeOf,
  prettyJsonOf,
  textOf,
  type ValueFormat,
} from './content.ts'

const maxHexBytes = 16 * 1024
/** In a window narrower than this many pixels, a hex dump has 8 bytes per line, because 16 do not fit. */
const minWidthForWideHex = 1060

const formatLabels: Readonly<Record<ValueFormat, string>> = {
  json: 'JSON',
  text: 'Text',
  picture: 'Image',
  hex: 'Hex',
}

export function ValueView({
  value,
  contentType,
  name,
  children,
}: {
  readonly value: Uint8Array<ArrayBuffer>
  readonly contentType: string
  readonly name: string
  /** Extra controls to show next to the format buttons. */
  readonly children: ComponentChildren
}) {
  const formats = useMemo(() => displayFormatsOf(value, contentType), [value, contentType])
  const [chosenFormat, setChosenFormat] = useState<ValueFormat>()
  const shownFormat =
    chosenFormat !== undefined && formats.includes(chosenFormat) ? chosenFormat : (formats[0] ?? 'hex')
  const optionLabels = Object.fromEntries(formats.map((format) => [format, formatLabels[format]]))
  return (
    <>
      <div class="bar">
        <ChoiceButtons
          label="Show the value as"
          optionLabels={optionLabels}
          selected={shownFormat}
          onSelect={setChosenFormat}
        />
        {children}
      </div>
      {shownFormat === 'picture' ? (
        <Picture value={value} type={imageMediaTypeOf(value, contentType) ?? contentType} name={name} />
      ) : shownFormat === 'hex' ? (
        <HexDump value={value} />
      ) : (
        <Text value={value} isJson={shownFormat === 'json'} />
      )}
    </>
  )
}

function Text({ value, isJson }: { readonly value: Uint8Array; readonly isJson: boolean }) {
  const text = useMemo(() => {
    const decodedText = textOf(value) ?? ''
    return isJson ? (prettyJsonOf(decodedText) ?? decodedText) : decodedText
  }, [value, isJson])
  return <Code text={text} isJson={isJson} />
}

function HexDump({ value }: { readonly value: Uint8Array }) {
  const [showsAll, setShowsAll] = useState(false)
  const bytesPerLine = innerWidth < minWidthForWideHex ? 8 : 16
  const isTruncated = !showsAll && value.length > maxHexBytes
  const text = useMemo(
    () => hexLines(isTruncated ? value.subarray(0, maxHexBytes) : value, bytesPerLine),
    [value, isTruncated, bytesPerLine],
  )
  return (
    <>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: a scrolling area must be focusable by keyboard */}
      <pre class="hex" tabIndex={0}>
        {text}
      </pre>
      {isTruncated && (
        <p class="quiet">
          Only the beginning is shown.{' '}
          <button type="button" onClick={() => setShowsAll(true)}>
            Show all
          </button>
        </p>
      )}
    </>
  )
}

function Picture({
  value,
  type,
  name,
}: {
  readonly value: Uint8Array<ArrayBuffer>
  readonly type: string
  readonly name: string
}) {
  const [url, setUrl] = useState<string>()
  useEffect(() => {
    const objectUrl = URL.createObjectURL(new Blob([value], { type }))
    setUrl(objectUrl)
    return () => URL.revokeObjectURL(objectUrl)
  }, [value, type])
  if (url === undefined) return null
  // The URL must not outlive the load. If the user opened it in a tab, the script of an SVG would run in the
  // dashboard's origin, where it could ask the other tabs for their token.
  const revokeUrl = (): void => URL.revokeObjectURL(url)
  return (
    <img
      key={url}
      class="value"
      src={url}
      alt={`The value of ${name}`}
      onLoad={revokeUrl}
      onError={revokeUrl}
    />
  )
}
