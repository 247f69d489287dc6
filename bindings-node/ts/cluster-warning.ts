/**
 * Warns about `memory://` nodes under `node:cluster`. Each worker has separate data, so its locks exclude no other
 * worker.
 */

import cluster from 'node:cluster'

let isWarned = false

/** Emits the warning, once per process, if this is a cluster worker and `nodes` includes a `memory://` URL. */
export function warnOfEmbedded(nodes: readonly string[]): void {
  if (isWarned || !cluster.isWorker || !nodes.some((node) => /^\W*memory:/i.test(node))) return
  isWarned = true
  const message =
    'memory:// locks exist only in this process, so other cluster workers do not see them. Use Redis servers instead.'
  process.emitWarning(message, { type: 'QuorlockWarning', code: 'QUORLOCK_MEMORY_UNSHARED' })
}
