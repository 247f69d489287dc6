/**
 * Lets a call wait through a server restart, as redlock's commands wait in the offline queue of a Redis client.
 *
 * A `PING` through the application's clients waits or fails like redlock's own command. Some clients queue commands
 * without limit, so the call also fails after {@link RESTART_MS}.
 */
import { setTimeout as delay } from 'node:timers/promises'

import { QuorumUnavailableError } from '../errors.js'
import type { FaultClass } from '../reports.js'
import { ping, type RedisClient } from './clients.js'

/** How long a call waits for a restart, counted from its first failure. ioredis waits about as long by default. */
const RESTART_MS = 10_000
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
    this.#deadline ??= performance.now() + RESTART_MS
    const leftMs = this.#deadline - performance.now()
    if (leftMs <= 0 || !(await this.#hasQuorum(leftMs))) return false
    await delay(RETRY_MS)
    return true
  }

  /** Resolves as soon as the replies to `PING` decide the quorum, `quit()` is called, or `limitMs` has elapsed. */
  async #hasQuorum(limitMs: number): Promise<boolean> {
    const { clients, closing } = this
    if (closing.aborted) return false
    let giveUp = (): void => undefined
    let timer: NodeJS.Timeout | undefined
    try {
      return await new Promise<boolean>((resolve) => {
        giveUp = () => {
          resolve(false)
        }
        closing.addEventListener('abort', giveUp)
        timer = setTimeout(giveUp, limitMs)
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
      clearTimeout(timer)
      closing.removeEventListener('abort', giveUp)
    }
  }
}
