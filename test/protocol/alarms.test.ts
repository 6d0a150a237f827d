// Alarms are read from their fields. Only those of 0.8.0 are read from their texts.

import { expect, it } from 'vitest'
import { dataGoneAlarm } from '../../src/node/diagnosis/data-gone.ts'
import {
  type AlarmProblem,
  alarmFields,
  alarmsOf,
  disputeAlarm,
  membersInDispute,
} from '../../src/protocol/alarms.ts'

const disputeText =
  "the members' states differ at entry 7, and no majority of them agrees, so neither this state nor that of n2, n3 is copied"

it.each<[AlarmProblem, string]>([
  ['disputed', disputeText],
  ['disputed-and-behind', `${disputeText}; this member is too far behind`],
  ['data-gone', 'its files are gone: do not stop it before its data is saved'],
  ['old-member', 'it ignores n3, which runs 0.5.0: stop all nodes and start them with this version'],
  ['no-room-for-snapshot', 'its disk has 40 MiB free, but a snapshot needs 900 MiB'],
  ['disk-low', 'its disk has 300 MiB free; the alarm clears above 320 MiB'],
  ['disk-slow', 'its disk is slow: a write of the log takes 90 ms'],
  ['disk-hung', 'the disk has not answered for a second'],
  ['links-slow', 'its links are slow: a round trip takes 900 ms'],
  ['clock-wrong', "its clock is 5 s behind the median of the cluster's clocks"],
  ['no-snapshot-source', 'its state is being repaired, and no member has one to send'],
  ['repairing', 'its state is being checked: a row fails its checksum'],
  ['other', 'the node has failed and is exiting'],
])('finds the problem %s in the text of a member that runs 0.8.0', (problem, text) => {
  expect(alarmsOf({ alarms: [text] })).toMatchObject([{ problem, text }])
})

it('words the alarms that guard data as 0.8.0 does, because its nodes read only the text', () => {
  const dispute = { index: 7, members: ['n2', 'n3'] }
  const sent = [disputeAlarm(dispute), disputeAlarm({ ...dispute, isTooFarBehind: true }), dataGoneAlarm]
  const { alarms } = alarmFields(sent)
  expect(alarms).toEqual([
    disputeText,
    `${disputeText}; this member is too far behind`,
    'its files are gone: do not stop it before its data is saved',
  ])
  expect(alarmsOf({ alarms })).toEqual(sent)
})

it('names the members of a dispute by the fields, and reads no text beside them', () => {
  const members = [
    { id: 'n4', ...alarmFields([{ problem: 'disputed', members: ['n1'], text: 'other words' }]) },
    { id: 'n5', ...alarmFields([{ problem: 'other', members: ['n6'], text: disputeText }]) },
  ]
  expect(membersInDispute(members)).toEqual(['n1', 'n4'])
})

it('counts a member that is too far behind as part of its dispute, because it may have the only right state', () => {
  const { alarms, alarmDetails } = alarmFields([
    disputeAlarm({ index: 7, members: ['n2'], isTooFarBehind: true }),
  ])
  expect(membersInDispute([{ id: 'n1', alarms, alarmDetails }])).toEqual(['n1', 'n2'])
  expect(membersInDispute([{ id: 'n1', alarms }])).toEqual(['n1', 'n2'])
})
