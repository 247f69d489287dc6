/** Records a client's metrics and spans with `@opentelemetry/api`. */

import { metrics, trace } from '@opentelemetry/api'
import type { Meter, MeterProvider, TracerProvider } from '@opentelemetry/api'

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
import { tracedCall } from './spans.js'

checkPeer('@opentelemetry/api', metrics)

export type { Instrumentation, MetricsOptions }

/** Options of {@link instrument}. */
export interface OpenTelemetryOptions extends MetricsOptions {
  /** The provider that receives the metrics. Default: the global provider, which must already be registered. */
  readonly meterProvider?: MeterProvider | undefined
  /** The provider that receives the spans. Default: the global provider. */
  readonly tracerProvider?: TracerProvider | undefined
}

const OPTIONS: ReadonlySet<string> = new Set(['meterProvider', 'tracerProvider', 'group'])

const registered = new SharedMap<MeterProvider, Metrics>('metrics')

/**
 * Records the metrics of `client`, and creates the spans `quorlock.acquire`, `quorlock.adopt` and `quorlock.hold` as
 * children of the caller's current span. The metrics of clients that share a provider are added together.
 *
 * @throws {InvalidArgumentError} if an argument is invalid, or the client is already instrumented
 */
export function instrument(client: Client, options?: OpenTelemetryOptions): Instrumentation {
  checkClient(client)
  client = identityOf(client)
  const {
    meterProvider = metrics.getMeterProvider(),
    tracerProvider = trace.getTracerProvider(),
    group,
  } = input.options('instrument', options, OPTIONS)
  if (group !== undefined) input.callable('group', group)
  checkProvider('meter_provider', meterProvider, 'getMeter')
  checkProvider('tracer_provider', tracerProvider, 'getTracer')
  if (client.tracedCall !== undefined) {
    throw invalid('client', 'is already instrumented. Call instrument() once for each client.')
  }
  const shared =
    registered.get(meterProvider) ?? new Metrics(backendOf(meterProvider.getMeter('quorlock')))
  registered.set(meterProvider, shared)
  const stopMetrics = shared.add(client, group)
  const traced = tracedCall(tracerProvider.getTracer('quorlock'), client.packageCopy)
  client.tracedCall = traced
  const reference = new WeakRef(client)
  const uninstrument = (): void => {
    stopMetrics()
    const instrumented = reference.deref()
    if (instrumented?.tracedCall === traced) instrumented.tracedCall = undefined
  }
  return { uninstrument }
}

function checkProvider(field: string, provider: unknown, method: string): void {
  if (typeof (provider as Record<string, unknown> | null)?.[method] === 'function') return
  throw invalid(field, `must be a provider with ${method}(), but is ${input.kind(provider)}`)
}

function backendOf(meter: Meter): Backend {
  return {
    counter(name, description) {
      const counter = meter.createCounter(name, { description })
      return counter.add.bind(counter)
    },
    histogram(name, description, explicitBucketBoundaries) {
      const unit = name.endsWith('_seconds') ? 's' : ''
      const advice = { explicitBucketBoundaries }
      const histogram = meter.createHistogram(name, { description, unit, advice })
      return histogram.record.bind(histogram)
    },
    observedCounter(name, description, read) {
      meter.createObservableCounter(name, { description }).addCallback((result) => {
        result.observe(read())
      })
    },
    gauge(name, description, read) {
      meter.createObservableUpDownCounter(name, { description }).addCallback((result) => {
        result.observe(read())
      })
    },
  }
}
