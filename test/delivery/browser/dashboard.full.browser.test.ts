// The dashboard's dialogs and pages while other clients change the cluster. Each test has pages of its own.

import { afterAll, beforeAll, describe } from 'vitest'
import { claimTests } from './dashboard/claims.ts'
import { dialogTests } from './dashboard/dialogs.ts'
import { start, stop } from './dashboard/session.ts'

beforeAll(start)
afterAll(stop)

describe("the dashboard's dialogs", dialogTests)
describe("the dashboard's pages", claimTests)
