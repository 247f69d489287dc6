/**
 * Lets a call wait through a server restart, as redlock's commands wait in the offline queue of a Redis client.
 *
 * The application's clients decide how long that is: a `PING` through them waits or fails like redlock's own command.
 */
import { setTimeout as delay } from 'node:timers/promises'

import { QuorumUnavailableError } from '../errors.js'
import type { FaultClass } from '../reports.js'
import { ping, type RedisClient } from './clients.js'

/** How long the engine may take to reconnect once the application's clients have reconnected. */
const RECONNECT_MS = 5_000
const RETRY_MS = 25

/** The faults that a restart causes. */
const RESTARTING: readonly (FaultClass | null)[] = ['unreachable', 'disconnected', 'transient']

/** The state of one call's retries. */
export class Outage {
  #deadline: number | undefined

  constructor(
    readonly clients: readonly RedisClient[],
    readonly closing: AbortSignal,
  ) {}

  /** Waits until a quorum of the clients responds. Resolves to false if the call must fail with `error`. */
  async waitToRetry(error: unknown): Promise<boolean> {
    if (!(error instanceof QuorumUnavailableError)) return false
    // The retry can reach a quorum only through nodes that have responded or are restarting.
    const faults = error.outcomes.flatMap(({ fault }) => fault ?? [])
    const lasting = faults.filter((fault) => !RESTARTING.includes(fault)).length
    if (lasting === faults.length || lasting >= this.clients.length / 2) return false
    if (performance.now() > (this.#deadline ?? Infinity) || !(await this.#hasQuorum())) return false
    this.#deadline ??= performance.now() + RECONNECT_MS
    await delay(RETRY_MS)
    return true
  }

  /** Resolves as soon as the replies to `PING` decide the quorum, or `quit()` is called. */
  async #hasQuorum(): Promise<boolean> {
    const { clients, closing } = this
    if (closing.aborted) return false
    let onClose = (): void => undefined
    try {
      return await new Promise<boolean>((resolve) => {
        onClose = () => {
          resolve(false)
        }
        closing.addEventListener('abort', onClose)
        let [replies, failures] = [0, 0]
        for (const client of clients) {
          ping(client).then(
            () => {
              if (++replies > clients.length / 2) resolve(true)
            },
            () => {
              if (++failures >= clients.length / 2) resolve(false)
            },
          )
        }
      })
    } finally {
      closing.removeEventListener('abort', onClose)
    }
  }
}
