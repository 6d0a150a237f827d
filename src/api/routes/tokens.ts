// Tokens: lists, mints, updates, revokes and rotates them. A secret is shown once, and stored only as its hash.

import type { Static } from 'typebox'
import type { PrincipalDescription, TokenDescription } from '../../protocol/tokens.ts'
import { Me, Minted, Rotated, TokenList, TokenRevoked, TokenUpdated } from '../../protocol/tokens.ts'
import { presentExpiry } from '../../service/operations.ts'
import { ownStore } from '../../store/model/namespaces.ts'
import type { Principal, Token } from '../../store/model/types.ts'
import type { App } from '../app.ts'
import type { Rule } from '../gate.ts'
import { unwrap } from '../http/routed-response.ts'
import type { RouteContext } from '../route-context.ts'
import { NewRotation, NewToken, TokenParams, TokenUpdate } from '../schemas/admin.ts'
import { NoQuery, ReadQuery } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'
import { adminBodyBytes, adminHeaders, changeOf } from './admin.ts'

const mints: Rule = { need: 'minter', mode: 'write', idempotent: true }

export function addTokenRoutes(app: App, context: RouteContext): void {
  addIntroduction(app, context)
  addList(app, context)
  addMint(app, context)
  addUpdate(app, context)
  addRevoke(app, context)
  addRotate(app, context)
}

function addIntroduction(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route({ need: 'any', mode: 'read' }),
    method: 'GET',
    url: '/v1/me',
    schema: {
      operationId: 'getMe',
      summary: 'Describe the token of the request',
      querystring: ReadQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: Me } }),
    },
    handler: async (request, reply) => {
      const permit = await gate.readPermit(reply, request.query)
      const { name, principal, expires } = permit.token
      const { time, clockJump } = service.status
      return reply.send({
        principal: { ...describePrincipal(principal), name },
        grants: grantsOf(principal),
        ...presentExpiry(expires),
        time: new Date(time).toISOString(),
        ...(clockJump && { clockJump: { ...clockJump, at: new Date(clockJump.at).toISOString() } }),
      })
    },
  })
}

function addList(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route({ need: 'minter', mode: 'read' }),
    method: 'GET',
    url: '/v1/tokens',
    schema: {
      operationId: 'listTokens',
      summary: 'List tokens; a service token sees those that it has minted',
      querystring: ReadQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: TokenList } }),
    },
    handler: async (request, reply) => {
      const permit = await gate.readPermit(reply, request.query)
      return reply.send({ tokens: (await service.admin.tokens(permit)).map(describeToken) })
    },
  })
}

function addMint(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route(mints),
    method: 'POST',
    url: '/v1/tokens',
    bodyLimit: adminBodyBytes,
    schema: {
      operationId: 'createToken',
      summary: 'Mint a token',
      querystring: NoQuery,
      body: NewToken,
      ...documented({ headers: adminHeaders, responses: { 201: Minted } }),
    },
    handler: async (request, reply) => {
      const {
        reply: write,
        expires,
        ...minted
      } = await service.admin.mintToken(changeOf(request), request.body)
      unwrap(reply, write)
      return reply.code(201).send({ name: request.body.name, ...minted, ...presentExpiry(expires) })
    },
  })
}

function addUpdate(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route(mints),
    method: 'PATCH',
    url: '/v1/tokens/:name',
    bodyLimit: adminBodyBytes,
    schema: {
      operationId: 'updateToken',
      summary: 'Change the grants or the TTL of a token; its secrets stay valid',
      params: TokenParams,
      querystring: NoQuery,
      body: TokenUpdate,
      ...documented({ headers: adminHeaders, responses: { 200: TokenUpdated } }),
    },
    handler: async (request, reply) => {
      const { name } = request.params
      const { expires } = unwrap(
        reply,
        await service.admin.updateToken(changeOf(request), name, request.body),
      )
      return reply.send({ name, ...presentExpiry(expires) })
    },
  })
}

function addRevoke(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route(mints),
    method: 'DELETE',
    url: '/v1/tokens/:name',
    schema: {
      operationId: 'revokeToken',
      summary: 'Revoke a token and the tokens that it has minted',
      params: TokenParams,
      querystring: NoQuery,
      ...documented({ headers: adminHeaders, responses: { 200: TokenRevoked } }),
    },
    handler: async (request, reply) => {
      const { name } = request.params
      unwrap(reply, await service.admin.revokeToken(changeOf(request), name))
      return reply.send({ name })
    },
  })
}

function addRotate(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route(mints),
    method: 'POST',
    url: '/v1/tokens/:name/rotate',
    bodyLimit: adminBodyBytes,
    schema: {
      operationId: 'rotateToken',
      summary: 'Give a token a new secret',
      params: TokenParams,
      querystring: NoQuery,
      body: NewRotation,
      ...documented({ headers: adminHeaders, responses: { 200: Rotated } }),
    },
    handler: async (request, reply) => {
      const { name } = request.params
      const {
        reply: write,
        tokenExpires,
        ...rotated
      } = await service.admin.rotateToken(changeOf(request), {
        ...request.body,
        name,
      })
      return reply.send({
        name,
        ...rotated,
        ...presentExpiry(unwrap(reply, write).expires),
        ...(tokenExpires !== undefined && { tokenExpires: new Date(tokenExpires).toISOString() }),
      })
    },
  })
}

function describeToken({
  name,
  principal,
  expires,
  mintedBy,
  replaced,
  login,
}: Token): Static<typeof TokenList>['tokens'][number] {
  return {
    name,
    principal: describePrincipal(principal),
    grants: grantsOf(principal),
    ...presentExpiry(expires),
    ...(mintedBy === undefined ? {} : { mintedBy }),
    ...(replaced === undefined ? {} : { replaced }),
    ...(login === undefined ? {} : { login }),
  }
}

function describePrincipal(principal: Principal): PrincipalDescription {
  switch (principal.type) {
    case 'admin':
    case 'monitor':
      return { type: principal.type }
    case 'component':
      return {
        type: 'component',
        ...(principal.mint === true ? { mint: true } : {}),
        ...(principal.backup && { backup: true }),
      }
    case 'app':
      return { type: 'app', app: principal.app, holder: principal.holder }
    default:
      return principal satisfies never
  }
}

function grantsOf(principal: Principal): TokenDescription['grants'][number][] {
  if (principal.type === 'app') return [{ store: ownStore, access: 'read-write' }]
  return principal.type === 'component' ? [...principal.grants] : []
}
