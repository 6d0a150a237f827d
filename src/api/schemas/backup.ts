// The schema of a restore's result.

import * as Type from '../../protocol/json-schema.ts'

export const Restored = Type.Object(
  {
    revision: Type.Integer({ minimum: 0 }),
    /** The digest of the backup: 32 hex digits. */
    digest: Type.String(),
  },
  { title: 'Restored' },
)
