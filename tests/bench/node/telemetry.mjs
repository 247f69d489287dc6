// Measures the CPU time that metrics and spans add to one acquire and release. The variants run in interleaved rounds,
// so that all of them meet the same noise. The time includes the engine's thread, but not the servers.
import { context } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import { MeterProvider, MetricReader } from '@opentelemetry/sdk-metrics'
import { BasicTracerProvider, BatchSpanProcessor } from '@opentelemetry/sdk-trace-base'
import { Registry } from 'prom-client'
import { Client } from 'quorlock'
import * as opentelemetry from 'quorlock/opentelemetry'
import * as prometheus from 'quorlock/prometheus'

import { median } from './figures.mjs'

const ROUNDS = 21
const WARM_UP_ROUNDS = 4
const SLICE_MS = 100

class IdleReader extends MetricReader {
  async onForceFlush() {}
  async onShutdown() {}
}

const meterProvider = () => new MeterProvider({ readers: [new IdleReader()] })

/** Returns a provider that batches all spans and discards them, so that the cost of an exporter is not measured. */
function tracerProvider() {
  const exporter = { export: (_, done) => done({ code: 0 }), shutdown: async () => {} }
  return new BasicTracerProvider({ spanProcessors: [new BatchSpanProcessor(exporter)] })
}

const VARIANTS = {
  off: () => {},
  'off again (noise)': () => {},
  Prometheus: (client) => prometheus.instrument(client, { registry: new Registry() }),
  'OpenTelemetry metrics': (client) =>
    opentelemetry.instrument(client, { meterProvider: meterProvider() }),
  'OpenTelemetry metrics and spans': (client) =>
    opentelemetry.instrument(client, {
      meterProvider: meterProvider(),
      tracerProvider: tracerProvider(),
    }),
}

/** Returns the CPU time of one acquire and release, in microseconds. */
async function measure(mutex) {
  const before = process.cpuUsage()
  const until = performance.now() + SLICE_MS
  let pairs = 0
  do {
    await (await mutex.acquire()).release()
    pairs++
  } while (performance.now() < until)
  const { user, system } = process.cpuUsage(before)
  return (user + system) / pairs
}

export async function telemetry(figures, ports) {
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  const setups = {
    'memory://': ['memory://telemetry'],
    [`${ports.length} nodes`]: ports.map((port) => `redis://127.0.0.1:${port}`),
  }
  for (const [setup, nodes] of Object.entries(setups)) {
    const variants = Object.entries(VARIANTS).map(([name, instrument]) => {
      const client = new Client(nodes, { nodeTimeoutMs: 1_000 })
      instrument(client)
      return { name, client, mutex: client.mutex(`telemetry:${name}`), samples: [] }
    })
    for (let round = -WARM_UP_ROUNDS; round < ROUNDS; round++) {
      // Rotate the order, so that no variant always collects the garbage of the same predecessor.
      const first = (round + WARM_UP_ROUNDS) % variants.length
      for (const { mutex, samples } of [...variants.slice(first), ...variants.slice(0, first)]) {
        const sample = await measure(mutex)
        if (round >= 0) samples.push(sample)
      }
    }
    const bench = `metrics and spans, one acquire and release, ${setup}`
    for (const { name, client, samples } of variants) {
      const added = samples.map((sample, round) => sample - variants[0].samples[round])
      figures.add(bench, name, 'CPU', median(samples), 'µs')
      figures.add(bench, name, 'added', median(added), 'µs')
      await client.close()
    }
  }
  context.disable()
}
