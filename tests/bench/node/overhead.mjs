// Measures the cost of a call into the native module, and the cost of metrics and spans.
import { startServers } from 'quorlock-test-servers'

import { bridgeAlone } from './bridge.mjs'
import { Figures } from './figures.mjs'
import { telemetry } from './telemetry.mjs'

const servers = await startServers(3)
const figures = new Figures()
try {
  await bridgeAlone(figures)
  await telemetry(
    figures,
    servers.map((server) => server.port),
  )
} finally {
  await Promise.all(servers.map((server) => server.stop()))
}
figures.print()
