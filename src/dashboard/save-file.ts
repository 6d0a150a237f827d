// Hands bytes to the browser as a download.

export function saveFile(name: string, content: BlobPart): void {
  // Never the content's own type. The URL has the dashboard's origin, so a browser that opened it as HTML or
  // SVG would put stored content next to the user's token.
  const url = URL.createObjectURL(new Blob([content], { type: 'application/octet-stream' }))
  const link = document.createElement('a')
  link.href = url
  link.download = name
  link.click()
  // Revoking the URL at once would break the download, because the browser starts to read the blob only
  // later.
  setTimeout(() => URL.revokeObjectURL(url), 60_000)
}
