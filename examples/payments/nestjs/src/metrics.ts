import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'

import { register } from 'prom-client'
import type { Client } from 'quorlock'
import { instrument } from 'quorlock/prometheus'

import { emit } from './emit.js'

/** Serves a client's metrics on a free loopback port, and reports the port to the demo. */
export function serveMetrics(client: Client): void {
  instrument(client)
  const server = createServer((_request, response) => {
    register.metrics().then(
      (text) => response.writeHead(200, { 'content-type': register.contentType }).end(text),
      () => response.writeHead(500).end(),
    )
  })
  server.unref().listen(0, '127.0.0.1', () => {
    emit('metrics', '', { port: (server.address() as AddressInfo).port })
  })
}
