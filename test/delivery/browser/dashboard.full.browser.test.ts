// The dashboard's dialogs and pages while other clients change the cluster. Each test has pages of its own.

import { afterAll, beforeAll, describe } from 'vitest'
import { administrationTests } from './dashboard/administration.ts'
import { browsingTests } from './dashboard/browsing.ts'
import { claimTests } from './dashboard/claims.ts'
import { dialogTests } from './dashboard/dialogs.ts'
import { editingTests } from './dashboard/editing.ts'
import { nginxTests } from './dashboard/nginx.ts'
import { start, stop } from './dashboard/session.ts'

beforeAll(start)
afterAll(stop)

describe("the dashboard's dialogs", dialogTests)
describe('editing a key', editingTests)
describe('browsing keys', browsingTests)
describe('administration', administrationTests)
describe('a backup through nginx', nginxTests)
describe("the dashboard's pages", claimTests)
