// The error for a request that the node has refused.

export class Refusal extends Error {}
