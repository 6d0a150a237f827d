// The header of a page or panel: its title, a short description, and its buttons.

import type { ComponentChildren } from 'preact'

export function PageHeader({
  title,
  description,
  children,
}: {
  readonly title: string
  readonly description?: ComponentChildren
  readonly children?: ComponentChildren
}) {
  return (
    <header class="page-header">
      <div>
        <h1>{title}</h1>
        {description !== undefined && <p class="quiet">{description}</p>}
      </div>
      <div class="actions">{children}</div>
    </header>
  )
}
