// The server's schemas and the shapes that the SDK reads are equal. The compiler checks that.

import type { Static } from 'typebox'
import { expectTypeOf, test } from 'vitest'
import type * as admin from '../../src/api/schemas/admin.ts'
import type * as schemas from '../../src/api/schemas/keys.ts'
import type * as protocol from '../../src/protocol/rest.ts'
import type { KeyOperation } from '../../src/service/operations.ts'

/** The type of a schema's values, as the SDK reads them. */
type Frozen<Shape> = Shape extends object ? { readonly [Field in keyof Shape]: Frozen<Shape[Field]> } : Shape

test('response schemas match the types that the SDK reads', () => {
  expectTypeOf<Frozen<Static<typeof schemas.Written>>>().toEqualTypeOf<protocol.Written>()
  expectTypeOf<Frozen<Static<typeof schemas.Deleted>>>().toEqualTypeOf<protocol.Deleted>()
  expectTypeOf<Frozen<Static<typeof schemas.Touched>>>().toEqualTypeOf<protocol.Touched>()
  expectTypeOf<Frozen<Static<typeof schemas.KeyPage>>>().toEqualTypeOf<protocol.KeyPage>()
  expectTypeOf<Frozen<Static<typeof admin.Me>>>().toEqualTypeOf<protocol.Me>()
  expectTypeOf<
    Frozen<Static<typeof schemas.ClusterDescription>>
  >().toEqualTypeOf<protocol.ClusterDescription>()
  expectTypeOf<keyof Static<typeof schemas.Problem>>().toEqualTypeOf<keyof protocol.Problem>()
})

test('a batch has every operation that the server reads, under the same name', () => {
  type Operations = protocol.BatchRequest<protocol.Form>['operations']
  expectTypeOf<Operations[number]['op']>().toEqualTypeOf<KeyOperation['type']>()
})
