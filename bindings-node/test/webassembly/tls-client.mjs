// Locks over TLS in four ways, in any runtime, and prints the engine or the error of each: tls-client.mjs PORT MISNAMED_PORT
import process from 'node:process'

import { Client } from 'quorlock'

const [port, misnamed] = process.argv.slice(2)
const tlsCaPem = process.env.AUTHORITY

async function lock(at, options) {
  const patient = { nodeTimeoutMs: 5_000, connectTimeoutMs: 20_000, waitMs: 0 }
  const client = new Client([`rediss://127.0.0.1:${at}`], { ...patient, ...options })
  try {
    return (await client.mutex('tls').using(() => client.health())).engine
  } catch (error) {
    return error.message
  } finally {
    await client.close()
  }
}

const results = [
  await lock(port, { tlsCaPem }),
  await lock(port, { tlsVerify: false }),
  await lock(port, {}),
  await lock(misnamed, { tlsCaPem }),
]
console.log(JSON.stringify(results))
