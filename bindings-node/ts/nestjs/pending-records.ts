/**
 * Tracks the completion records that too few nodes have confirmed, so that a shutdown can wait for them.
 *
 * A process normally waits for these records in its `exit` listener. That does not help in NestJS, which closes the
 * client first, and then terminates the process with a signal.
 */

import type { Client } from '../client.js'
import type { Guard } from '../guard.js'
import { DEFAULT_CLOSE_TIMEOUT_MS } from '../option-types.js'
import type { Released } from '../reports.js'

/** The pending records of one client. All times are values of `performance.now()`. */
export class PendingRecords {
  /** When the wait for each record ends, oldest record first. */
  readonly #records = new Set<{ readonly deadlineMs: number }>()

  constructor(client: Client) {
    client.onRecord = this.#add.bind(this)
  }

  /** The time until which a shutdown should wait, or 0 if no record is pending. */
  get deadlineMs(): number {
    return [...this.#records].reduce((ms, record) => Math.max(ms, record.deadlineMs), 0)
  }

  /** Tracks the record that releasing `guard` writes. Returns a function that receives the result of the release. */
  #add({ leftMs }: Guard): (released: Released) => void {
    const nowMs = performance.now()
    for (const earlier of this.#records) {
      if (earlier.deadlineMs > nowMs) break
      this.#records.delete(earlier)
    }
    // The engine's wait at exit has the same limits.
    const record = { deadlineMs: nowMs + Math.min(leftMs, DEFAULT_CLOSE_TIMEOUT_MS) }
    this.#records.add(record)
    return ({ result }) => {
      if (result !== 'unknown') this.#records.delete(record)
    }
  }
}
