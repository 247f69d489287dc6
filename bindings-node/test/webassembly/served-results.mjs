// Serves results of `using` with the runtime's own HTTP server, and prints what two consecutive requests receive.
/* global Bun, Deno */
import { PassThrough } from 'node:stream'

import { Client } from 'quorlock'

const client = new Client(['memory://'], { waitMs: 5_000 })

function streamed(guard) {
  let left = 3
  const pull = async (controller) => {
    await new Promise((resolve) => setTimeout(resolve, 2))
    if (left-- > 0) controller.enqueue(new TextEncoder().encode(guard.isHeld ? 'held ' : 'free '))
    else controller.close()
  }
  return new Response(new ReadableStream({ pull }), { status: 201, headers: { a: 'b' } })
}

const works = {
  json: () => Response.json({ paid: true }),
  text: () => new Response('text'),
  blob: () => new Response(new Blob(['one ', 'two'], { type: 'text/csv' })),
  streamed,
  proxied: () => fetch(`${base}/unlocked`),
}

function handler(request) {
  const name = new URL(request.url).pathname.slice(1)
  if (name === 'unlocked') return new Response('upstream')
  return client
    .mutex(name)
    .using(works[name])
    .catch((error) => new Response(error.name))
}

const address = { hostname: '127.0.0.1', port: 0 }
const { port } =
  typeof Deno === 'undefined'
    ? Bun.serve({ ...address, fetch: handler })
    : Deno.serve({ ...address, onListen: () => undefined }, handler).addr
const base = `http://127.0.0.1:${port}`

const seen = {}
for (const name of Object.keys(works)) {
  await (await fetch(`${base}/${name}`)).text()
  const response = await fetch(`${base}/${name}`)
  seen[name] = `${response.status} ${await response.text()}`
}

const logger = new PassThrough({ objectMode: true }).on('data', () => undefined)
await client.mutex('logger').using(() => logger)
seen.logger = (await client.mutex('logger').tryAcquire()) === null ? 'held' : 'free'
console.log(JSON.stringify(seen))
process.exit()
