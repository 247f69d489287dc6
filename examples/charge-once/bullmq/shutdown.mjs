// Handles SIGTERM and Ctrl+C.

/**
 * Calls `stop` on either signal. BullMQ's `close()` waits forever while Redis is down, so the
 * process exits with an error if it is still running 28 seconds later.
 * @param {() => unknown} stop
 */
export function onShutdown(stop) {
  const start = () => {
    setTimeout(() => process.exit(1), 28_000).unref()
    stop()
  }
  process.once('SIGTERM', start).once('SIGINT', start)
}
