// The entry point of the dashboard, the web UI for one cluster.

import { render } from 'preact'
import { App } from './app.tsx'
import { ignoreRepeatedClicks } from './double-clicks.ts'

const container = document.getElementById('app')
if (container === null) throw new Error('index.html must have an element with the id app')
ignoreRepeatedClicks()
render(<App />, container)
