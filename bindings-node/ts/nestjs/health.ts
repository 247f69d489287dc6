/** Reports a client's health to `@nestjs/terminus`, without depending on that package. */

import { Inject, Injectable, ServiceUnavailableException } from '@nestjs/common'

import { Client } from '../client.js'

/** A health indicator result in the format that `@nestjs/terminus` expects. */
export type QuorlockHealthResult = Record<
  string,
  {
    readonly status: 'up' | 'down'
    /** The number of nodes that form a majority. */
    readonly quorum: number
    /** The number of configured nodes. */
    readonly nodes: number
    /** The number of nodes that responded without an error. */
    readonly reachable: number
    /** Configuration problems, such as an eviction policy that can delete locks. */
    readonly warnings: readonly string[]
  }
>

/**
 * A health indicator that is up while a majority of the nodes is reachable.
 *
 * ```ts
 * health.check([() => this.quorlock.isHealthy('locks')])
 * ```
 *
 * For a named client, use `new QuorlockHealthIndicator(client)`.
 */
@Injectable()
export class QuorlockHealthIndicator {
  constructor(@Inject(Client) private readonly client: Client) {}

  /**
   * Checks the nodes and returns the result under `key`.
   *
   * @throws if there is no quorum. The health check then responds with HTTP 503. The error's `causes`
   *   property contains the result.
   */
  async isHealthy(key = 'quorlock'): Promise<QuorlockHealthResult> {
    const { hasQuorum, quorum, nodes, warnings } = await this.client.health()
    const reachable = nodes.filter((node) => node.fault === null).length
    const result: QuorlockHealthResult = {
      [key]: {
        status: hasQuorum ? 'up' : 'down',
        quorum,
        nodes: nodes.length,
        reachable,
        warnings: warnings.map((warning) => warning.message),
      },
    }
    if (hasQuorum) return result
    const message = `locks cannot be acquired: ${reachable} of ${nodes.length} nodes are reachable, and the quorum is ${quorum}`
    // Terminus 10 and 11 read these two properties. Terminus 12 rethrows every error, so it must be an HTTP exception.
    throw Object.assign(new ServiceUnavailableException(message), {
      isHealthCheckError: true,
      causes: result,
    })
  }
}
