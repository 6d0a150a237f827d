import { describe, expect, it } from 'vitest'
import { composeBootstrapRecord, type NodeSettings } from '../../../src/node/config/settings.ts'
import { commandVersion, defaultBootstrapVersion } from '../../../src/store/model/features.ts'

describe('the bootstrap record of a new cluster', () => {
  it('lists the newest command format version for the node that creates it, and a default version for the other members', () => {
    const node = (id: string) => ({
      id,
      peer: `peer of ${id}`,
      http: `http://${id}:7001`,
      p2p: `/dns4/${id}/tcp/7101`,
    })
    const settings = {
      id: 'n1',
      cluster: 'dev',
      nodes: [node('n1'), node('n2')],
      stores: [],
      tokens: [],
      valueBytes: 1,
    }
    const bootstrapRecord = composeBootstrapRecord(settings as unknown as NodeSettings, ['n1', 'n2'], {
      now: 1,
    })
    expect(bootstrapRecord.commandVersion).toBe(defaultBootstrapVersion)
    const understood = bootstrapRecord.configuration.members.map((member) => [
      member.id,
      member.commandVersion,
    ])
    expect(understood).toEqual([
      ['n1', commandVersion],
      ['n2', defaultBootstrapVersion],
    ])
  })
})
