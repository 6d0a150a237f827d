// Shows one finding of the node's diagnosis: what is wrong, whether data is at risk, and the steps and
// commands that fix it.

import { ifLostText, type ReceivedFinding } from '../../protocol/diagnosis.ts'
import { CopyButton } from '../copy-button.tsx'

export function FindingItem({ finding }: { readonly finding: ReceivedFinding }) {
  const { problem, summary, ifLost } = finding
  return (
    <li class="finding" data-problem={problem}>
      <strong>{summary}</strong>
      <RepairPlan {...finding} />
      {ifLost !== undefined && (
        <details>
          <summary>{ifLostText(ifLost)}</summary>
          <RepairPlan {...ifLost} />
        </details>
      )}
    </li>
  )
}

function RepairPlan({ dataAtRisk, steps }: Pick<ReceivedFinding, 'dataAtRisk' | 'steps'>) {
  return (
    <>
      {dataAtRisk !== undefined && (
        <p>
          <strong>Data at risk:</strong> {dataAtRisk}
        </p>
      )}
      <ol class={steps.length === 1 ? 'single' : undefined}>
        {steps.map(({ text, command }) => (
          <li key={text}>
            {text}
            {command !== undefined && (
              <div class="command">
                <code>{command}</code>
                <CopyButton text={command} />
              </div>
            )}
          </li>
        ))}
      </ol>
    </>
  )
}
