import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { request } from 'node:http'
import { resolve } from 'node:path'
import { test } from 'node:test'

import { Client } from 'quorlock'
import { startServers } from 'quorlock-test-servers'
import { ModuleKind, ScriptTarget, transpile } from 'typescript'

import { later, PATIENT } from './nodes.js'

/** What the README tells web applications to write. */
function example(): string {
  const text = readFileSync(resolve(__dirname, '../../README.md'), 'utf8')
  const blocks = [...text.matchAll(/^```ts\n(.*?)^```/gms)].map(([, block = '']) => block)
  const block = blocks.find((one) => one.includes('SIGTERM'))
  assert.ok(block)
  return transpile(block, { target: ScriptTarget.ES2022, module: ModuleKind.CommonJS })
}

test('the web application in the README waits for nobody who has gone, and ends without a lock', async () => {
  const [redis] = await startServers(1)
  const client = new Client([redis.url], PATIENT)
  const program = `
    const { createServer } = require('node:http')
    const { Client } = require('quorlock')
    const client = new Client([${JSON.stringify(redis.url)}], { ttlMs: 60_000, nodeTimeoutMs: 1_000 })
    const work = () => new Promise((resolve) => setTimeout(resolve, 1_500, 'paid'))
    const server = createServer((request, response) => {
      response.json = (value) => response.end(value)
      request.params = { id: request.url.split('/')[2] }
      route(request, response).catch((error) => response.end(error.name))
    })
    let route
    const app = { post: (_, work) => (route = work) }
    server.listen(0, '127.0.0.1', () => console.log(server.address().port))
    ${example()}
  `
  const child = spawn(process.execPath, ['-e', program], { stdio: ['ignore', 'pipe', 'inherit'] })
  const exited = once(child, 'exit')
  const [port] = (await once(child.stdout, 'data')) as [Buffer]
  const url = `http://127.0.0.1:${Number(port.toString())}/invoices/7/pay`
  const waiting = async (): Promise<number> =>
    (await client.inspect('invoice:7')).nodes[0]?.waiters ?? 0

  const held = await client.mutex('invoice:7').acquire()
  const impatient = request(url, { method: 'POST' }).on('error', () => undefined)
  impatient.end()
  while ((await waiting()) === 0) await later(5)
  impatient.destroy()
  while ((await waiting()) > 0) await later(5)
  await held.release()

  const headers = { connection: 'close' }
  const answer = fetch(url, { method: 'POST', headers }).then((response) => response.text())
  while ((await client.inspect('invoice:7')).holder === null) await later(5)
  child.kill('SIGTERM')
  assert.equal(await answer, 'paid')
  const [code] = (await exited) as [number]
  assert.equal(code, 0)
  const free = await client.mutex('invoice:7').tryAcquire()
  assert.ok(free)
  await client.close()
  await redis.stop()
})
