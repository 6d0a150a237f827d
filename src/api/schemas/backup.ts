// The schema of a restore's result.

import { Type } from '../../runtime/json-schema.ts'

export const Restored = Type.Object(
  {
    revision: Type.Integer({ minimum: 0 }),
    /** The digest of the backup: 32 hex digits. */
    digest: Type.String(),
  },
  { title: 'Restored' },
)
