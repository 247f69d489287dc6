/**
 * Tracks the completion records that too few nodes have confirmed, so that a shutdown can wait for them.
 *
 * A process normally waits for these records in its `exit` listener. That does not help in NestJS, which closes the
 * client first, and then terminates the process with a signal.
 */

import { setTimeout as later } from 'node:timers/promises'

import type { Client } from '../client.js'
import type { Guard } from '../guard.js'
import { DEFAULT_CLOSE_TIMEOUT_MS } from '../option-types.js'
import type { Released } from '../reports.js'

/** The interval at which the nodes are checked for a record. */
const POLL_MS = 50

interface PendingRecord {
  readonly resource: string
  readonly isOnce: boolean
  /** When the wait for this record ends. */
  readonly deadlineMs: number
}

/** The pending records of one client. All times are values of `performance.now()`. */
export class PendingRecords {
  readonly #client: Client
  /** Oldest first. */
  readonly #records = new Set<PendingRecord>()

  constructor(client: Client) {
    this.#client = client
    client.onRecord = this.#add.bind(this)
  }

  /** The time until which a shutdown should wait, or 0 if no record is pending. */
  get deadlineMs(): number {
    return [...this.#records].reduce((ms, record) => Math.max(ms, record.deadlineMs), 0)
  }

  /**
   * Polls the nodes for the records that are pending now, until `signal` is aborted. Returns a function that is true while
   * one of those records is still pending. Later records do not count, because a busy consumer always has some.
   */
  watch(signal: AbortSignal): () => boolean {
    const records = [...this.#records]
    void this.#poll(records, signal)
    return () => records.some((record) => this.#isPending(record))
  }

  #isPending(record: PendingRecord): boolean {
    return this.#records.has(record) && performance.now() < record.deadlineMs
  }

  async #poll(records: PendingRecord[], signal: AbortSignal): Promise<void> {
    for (const record of records) {
      while (this.#isPending(record) && !(await this.#isStored(record))) {
        await later(POLL_MS)
        if (signal.aborted) return
      }
      this.#records.delete(record)
    }
  }

  /** Tracks the record that releasing `guard` writes. Returns a function that receives the result of the release. */
  #add({ resource, isOnce, remainingMs }: Guard): (released: Released) => void {
    const nowMs = performance.now()
    for (const earlier of this.#records) {
      if (earlier.deadlineMs > nowMs) break
      this.#records.delete(earlier)
    }
    // The engine's wait at exit has the same limits.
    const deadlineMs = nowMs + Math.min(remainingMs, DEFAULT_CLOSE_TIMEOUT_MS)
    const record = { resource, isOnce, deadlineMs }
    this.#records.add(record)
    return ({ result }) => {
      if (result !== 'unknown') this.#records.delete(record)
    }
  }

  /** Returns true if a majority has the record. One command stores the record and frees the job's lock. */
  async #isStored({ resource, isOnce }: PendingRecord): Promise<boolean> {
    try {
      const { state, jobState } = await this.#client.inspect(resource)
      return isOnce ? jobState === 'done' : state !== 'unknown' && jobState !== 'running'
    } catch {
      // The client is closed.
      return true
    }
  }
}
