// node main.mjs [--leases 10000] [--only bridge,uncontended,handover,renewal,telemetry] [--json FILE]
import { parseArgs } from 'node:util'

import { startServers } from 'quorlock-test-servers'

import { bridgeAlone } from './bridge.mjs'
import { Figures } from './figures.mjs'
import { handover } from './handover.mjs'
import { renewal } from './renewal.mjs'
import { telemetry } from './telemetry.mjs'
import { uncontended } from './uncontended.mjs'

const { values } = parseArgs({
  options: {
    leases: { type: 'string', default: '10000' },
    only: { type: 'string', default: 'bridge,uncontended,handover,renewal,telemetry' },
    json: { type: 'string' },
  },
})
const only = new Set(values.only.split(','))

/** Ours against the fastest of the others, with fencing tokens and without, and as WebAssembly against the native module. */
function ratio(figures, bench, measure) {
  const of = figures.of(bench, measure)
  const others = [...of].filter(([who]) => !who.startsWith('quorlock')).map(([, value]) => value)
  const against = (who) => Number((of.get(who) / Math.max(...others)).toFixed(2))
  return {
    fenced: against('quorlock'),
    'not fenced': against('quorlock, no fencing'),
    'WebAssembly to native': Number(
      (of.get('quorlock, WebAssembly') / of.get('quorlock')).toFixed(2),
    ),
  }
}

const servers = await startServers(5)
const ports = servers.map((server) => server.port)
const figures = new Figures()
const ratios = {}
try {
  if (only.has('bridge')) await bridgeAlone(figures)
  if (only.has('uncontended')) {
    const counts = { 'Valkey 9': [1, 3, 5], 'Redis 8': [1, 5], 'Redis 6.2': [1, 5] }
    for (const kind of Object.keys(counts)) {
      for (const nodes of counts[kind]) {
        const own = await startServers(nodes, kind)
        const ownPorts = own.map((server) => server.port)
        for (const bench of await uncontended(figures, kind, ownPorts)) {
          ratios[bench] = ratio(figures, bench, 'throughput')
        }
        await Promise.all(own.map((server) => server.stop()))
      }
    }
  }
  if (only.has('handover')) {
    await handover(figures, ports)
    for (const processes of [1, 4]) {
      const bench = `hand-over, 20 waiters in ${processes} process(es), 5 nodes`
      ratios[bench] = ratio(figures, bench, 'to another')
    }
  }
  if (only.has('renewal')) await renewal(figures, ports, Number(values.leases))
  if (only.has('telemetry')) await telemetry(figures, ports.slice(0, 3))
} finally {
  await Promise.all(servers.map((server) => server.stop()))
}
figures.print()
console.log('\nOurs against the fastest of the others (more is better)')
console.table(ratios)
if (values.json !== undefined) figures.write(values.json, ratios)
