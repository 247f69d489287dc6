/** The URLs in QUORLOCK_NODES, or an in-memory node if it is not set. */
export const nodes = (process.env.QUORLOCK_NODES ?? 'memory://examples').split(',')
