// The body of every error (RFC 9457).

import * as Type from './json-schema.ts'

export const Problem = Type.Object(
  {
    type: Type.String(),
    title: Type.String(),
    status: Type.Integer(),
    detail: Type.String(),
    code: Type.String(),
    retryable: Type.Boolean(),
    field: Type.Optional(Type.String()),
    limit: Type.Optional(Type.Number()),
    actual: Type.Optional(Type.Number()),
    index: Type.Optional(Type.Integer()),
    revision: Type.Optional(Type.Integer()),
    reasons: Type.Optional(Type.Array(Type.String())),
  },
  { title: 'Problem', description: 'A refusal or failure' },
)

export const StreamError = Type.Object(
  { error: Problem },
  { title: 'StreamError', description: 'The last line of a stream that has failed' },
)
