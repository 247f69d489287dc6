// Repeats a round of a test only if a pause of the machine was measured during it. The rules are the
// same as in tests/support/src/repeat.rs.
import { once } from 'node:events'
import { Worker } from 'node:worker_threads'

/** The shortest pause that allows a failed round to be repeated. */
const PAUSE_MS = 200
const ROUNDS_MAX = 8

/** Runs in a worker thread, so that a blocked event loop is not mistaken for a pause of the machine. */
const WATCHER = `
  const { parentPort, workerData: stop } = require('node:worker_threads')
  let [longest, last] = [0, performance.now()]
  parentPort.postMessage('ready')
  for (let isOver = false; !isOver; ) {
    isOver = Atomics.wait(stop, 0, 0, 5) !== 'timed-out'
    const now = performance.now()
    longest = Math.max(longest, now - last)
    last = now
  }
  parentPort.postMessage(longest)
`

/** Starts watching. The returned function stops the watcher and returns the longest pause in ms. */
export async function watchPauses(): Promise<() => Promise<number>> {
  const stop = new Int32Array(new SharedArrayBuffer(4))
  const worker = new Worker(WATCHER, { eval: true, workerData: stop, execArgv: [] })
  await once(worker, 'message')
  return async () => {
    const longest = once(worker, 'message')
    Atomics.store(stop, 0, 1)
    Atomics.notify(stop, 0)
    return ((await longest) as [number])[0]
  }
}

/**
 * Runs `round`, and repeats it if it threw while the machine was paused for 200 ms or more. Each repeat is
 * printed as a diagnostic that starts with `REPEAT`, even if the test passes.
 */
export async function repeatIfPaused(
  t: { readonly name: string; diagnostic(message: string): void },
  round: () => Promise<void>,
  watch = watchPauses,
): Promise<void> {
  for (let number = 1; ; number++) {
    const stop = await watch()
    try {
      await round()
    } catch (error) {
      const pauseMs = await stop()
      const pause = `longest pause: ${pauseMs.toFixed(0)} ms`
      if (pauseMs < PAUSE_MS || number === ROUNDS_MAX) {
        t.diagnostic(`round ${number} failed and is not repeated (${pause})`)
        throw error
      }
      t.diagnostic(`REPEAT ${t.name}: ${String(error)} (${pause})`)
      continue
    }
    await stop()
    return
  }
}
