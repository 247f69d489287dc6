/** Records a client's metrics with `prom-client`. */

import { Counter, Gauge, Histogram, register } from 'prom-client'
import type { Registry, RegistryContentType } from 'prom-client'

import type { Client } from '../client.js'
import { SharedMap } from '../copies.js'
import { invalid } from '../errors.js'
import { identityOf } from '../identity.js'
import * as input from '../input.js'
import {
  checkClient,
  Metrics,
  type Backend,
  type Instrumentation,
  type MetricsOptions,
} from '../metrics.js'
import { checkPeer } from '../peers.js'

checkPeer('prom-client')

export type { Instrumentation, MetricsOptions }

/** Options of {@link instrument}. */
export interface PrometheusOptions extends MetricsOptions {
  /** The registry that receives the metrics. Default: the global registry of `prom-client`. */
  readonly registry?: Registry<RegistryContentType> | undefined
}

const OPTIONS: ReadonlySet<string> = new Set(['registry', 'group'])

/** The metrics of each registry. The key is one of the registered gauges, so that `registry.clear()` resets them. */
const registered = new SharedMap<object, Metrics>('metrics')
const KEY_METRIC = 'quorlock_locks_held'

/**
 * Records the metrics of `client` in a Prometheus registry. Clients that share a registry are added together.
 *
 * @throws {InvalidArgumentError} if an argument is invalid, or the registry already records this client
 */
export function instrument(client: Client, options?: PrometheusOptions): Instrumentation {
  checkClient(client)
  const { registry = register, group } = input.options('instrument', options, OPTIONS)
  if (group !== undefined) input.callable('group', group)
  if (typeof (registry as Partial<Registry> | null)?.getSingleMetric !== 'function') {
    throw invalid('registry', `must be a prom-client Registry, but is ${input.kind(registry)}`)
  }
  const key = (): object => registry.getSingleMetric(KEY_METRIC) ?? {}
  const metrics = registered.get(key()) ?? new Metrics(backendOf(registry as Registry))
  registered.set(key(), metrics)
  return { uninstrument: metrics.add(identityOf(client), group) }
}

function backendOf(registry: Registry): Backend {
  const registers = [registry]
  return {
    counter(name, help, labelNames) {
      const counter = new Counter({ name, help, registers, labelNames: [...labelNames, 'group'] })
      return (value, labels) => {
        counter.inc(labels, value)
      }
    },
    histogram(name, help, buckets) {
      const histogram = new Histogram({ name, help, registers, buckets, labelNames: ['group'] })
      return (value, labels) => {
        histogram.observe(labels, value)
      }
    },
    observedCounter(name, help, read) {
      let counted = 0
      const counter: Counter = new Counter({
        name,
        help,
        registers,
        collect: () => {
          const total = read()
          counter.inc(total - counted)
          counted = total
        },
      })
    },
    gauge(name, help, read) {
      const gauge: Gauge = new Gauge({
        name,
        help,
        registers,
        collect: () => {
          gauge.set(read())
        },
      })
    },
  }
}
