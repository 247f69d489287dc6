// Deno: a service that writes each report once, even if several machines receive the same request.
//
// deno run --allow-env --allow-read --allow-sys --allow-net deno.mjs
// (without --allow-ffi Quorlock uses its WebAssembly engine, with the same lock behavior)
import { Client, LockContendedError, LockTimeoutError, QuorumUnavailableError } from 'quorlock'

import { nodes } from './nodes.mjs'

const client = new Client(nodes)

async function answer(request) {
  const report = new URL(request.url).pathname.slice(1)
  try {
    const wrote = await client.once(`example:report:${report}`, 10_000).run(() => {
      console.log(`writes ${report}`)
    })
    return new Response(wrote ? 'written' : 'was written before')
  } catch (error) {
    if (error instanceof LockContendedError || error instanceof LockTimeoutError) {
      return new Response('is being written', { status: 409 })
    }
    if (error instanceof QuorumUnavailableError) return new Response('try again', { status: 503 })
    throw error
  }
}

const server = Deno.serve({ hostname: '127.0.0.1', port: 0, onListen: () => {} }, answer)
for (const report of ['may', 'may', 'june']) {
  const response = await fetch(`http://127.0.0.1:${server.addr.port}/${report}`)
  console.log(`${report}: ${await response.text()}`)
}
await server.shutdown()
await client.close()
