// The report section that shows the output of the user's command, interleaved with the faults by time.

import type { ChaosOutcome } from '../types.ts'
import { escapeText } from './escape.ts'
import { formatSeconds } from './summary.ts'

type OutputRow = {
  readonly time: number
  readonly cssClass: string
  readonly text: string
  readonly id?: string
}

export function outputSection({ command, steps }: ChaosOutcome): string {
  if (command === undefined) return ''
  const rows: OutputRow[] = [
    ...command.lines.map(({ time, stream, text }, index) => ({
      time,
      cssClass: stream,
      text,
      id: `line-${index}`,
    })),
    ...steps.flatMap(({ number, startedAtMs, healedAtMs, injections }) => [
      ...injections.map(({ fault, description }) => ({
        time: startedAtMs,
        cssClass: 'event',
        text: `fault ${number}, ${fault}: ${description}`,
      })),
      { time: healedAtMs, cssClass: 'event', text: `fault ${number} ends` },
    ]),
    {
      time: command.endedAtMs,
      cssClass: 'event',
      text: `the command exits with status ${command.exitStatus}`,
    },
  ]
  const renderedRows = rows
    .toSorted((a, b) => a.time - b.time)
    .map(({ time, cssClass, text, id }) => {
      const duringFaultClass = steps.some(
        ({ startedAtMs, healedAtMs }) => startedAtMs <= time && time <= healedAtMs,
      )
        ? ' during'
        : ''
      return `<tr class="${cssClass}${duringFaultClass}"${id === undefined ? '' : ` id="${id}"`}><td>${formatSeconds(time)}</td><td class="wide">${escapeText(text)}</td></tr>`
    })
  const omittedNote =
    command.omittedLineCount === 0
      ? ''
      : `<p>${command.omittedLineCount} lines from the middle are left out.</p>`
  return `<section><h2>Command output</h2>${omittedNote}<div class="output" tabindex="0"><table><tbody>${renderedRows.join('\n')}</tbody></table></div></section>`
}
