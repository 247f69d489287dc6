import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import { test } from 'node:test'

import { Client } from 'quorlock'
import { startServers } from 'quorlock-test-servers'
import { ModuleKind, ScriptTarget, transpile } from 'typescript'

import { blocksOf, importExample, ROOT } from './markdown.js'
import { PATIENT, waitUntil } from './nodes.js'

/** Returns the server of the Express guide. It uses `nodes`, listens on a free port and prints that port. */
function expressExample(nodes: readonly string[], waitMs = 5_000): string {
  const [block] = blocksOf('docs/guides/web-frameworks.md')
  assert.ok(block)
  const code = block.code
    .replace(
      /new Client\('.*?'\)/,
      `new Client(${JSON.stringify(nodes)}, ${JSON.stringify({ ...PATIENT, ttlMs: 60_000 })})`,
    )
    .replace('waitMs: 5_000', `waitMs: ${waitMs}`)
    // The transaction lasts until after SIGTERM, so the test cannot miss it.
    .replace('sleep(1_000)', 'terminated.then(() => sleep(100))')
    .concat("\nconst terminated = new Promise((resolve) => process.once('SIGTERM', resolve))")
    .replace('listen(3000)', "listen(0, '127.0.0.1', () => console.log(server.address().port))")
  assert.doesNotMatch(code, /:6379\b|localhost|\(3000/)
  return transpile(code, { target: ScriptTarget.ES2022, module: ModuleKind.CommonJS })
}

test('the server in the Express guide cancels disconnected waiters and exits without a lock', async () => {
  const [redis] = await startServers(1)
  const client = new Client([redis.url], PATIENT)
  const program = expressExample([redis.url])
  const child = spawn(process.execPath, ['-e', program], { stdio: ['ignore', 'pipe', 'inherit'] })
  const exited = once(child, 'exit')
  const [port] = (await once(child.stdout, 'data')) as [Buffer]
  const url = `http://127.0.0.1:${Number(port.toString())}/invoices/7/pay`
  const waiting = async (): Promise<number> =>
    (await client.inspect('lock:invoice:7')).nodes[0]?.waiters ?? 0

  const held = await client.mutex('lock:invoice:7').acquire()
  const impatient = request(url, { method: 'POST' }).on('error', () => undefined)
  impatient.end()
  await waitUntil('the request is waiting', async () => (await waiting()) > 0)
  impatient.destroy()
  await waitUntil('no request is waiting', async () => (await waiting()) === 0)
  await held.release()

  const headers = { connection: 'close' }
  const answer = fetch(url, { method: 'POST', headers }).then((response) => response.text())
  await waitUntil(
    'the lock is held',
    async () => (await client.inspect('lock:invoice:7')).holder !== null,
  )
  child.kill('SIGTERM')
  assert.equal(await answer, '{"paid":true}')
  const [code] = (await exited) as [number]
  assert.equal(code, 0)
  const free = await client.mutex('lock:invoice:7').tryAcquire()
  assert.ok(free)
  await client.close()
  await redis.stop()
})

for (const waitMs of [0, 100]) {
  test(`the Express guide reports a busy lock and an outage with a wait of ${waitMs} ms`, async (t) => {
    const [redis] = await startServers(1)
    const client = new Client([redis.url], PATIENT)
    const program = expressExample([redis.url], waitMs)
    const child = spawn(process.execPath, ['-e', program], { stdio: ['ignore', 'pipe', 'inherit'] })
    t.after(() => child.kill('SIGKILL'))
    const [port] = (await once(child.stdout, 'data')) as [Buffer]
    const url = `http://127.0.0.1:${Number(port.toString())}/invoices/7/pay`
    const post = async (): Promise<number> => (await fetch(url, { method: 'POST' })).status

    const busy = await client.mutex('lock:invoice:7').using(post)
    await client.close()
    await redis.stop()
    assert.deepEqual({ busy, outage: await post() }, { busy: 409, outage: 503 })
  })
}

interface Worker {
  fetch(request: Request | null, env: { QUORLOCK_NODES: string }): Promise<Response>
}

// This runs the handler in Node.js. `webassembly/cloudflare.test.ts` tests the package in workerd.
test('the handler in the Cloudflare guide locks once per request', async () => {
  const block = blocksOf('docs/guides/node.md').find(({ code }) => code.includes('async fetch('))
  assert.ok(block)
  const { default: worker } = await importExample<{ default: Worker }>(block.code)
  const [redis] = await startServers(1)
  const token = async (): Promise<number> => {
    const response = await worker.fetch(null, { QUORLOCK_NODES: redis.url })
    return ((await response.json()) as { fencingToken: number }).fencingToken
  }
  const first = await token()
  assert.ok((await token()) > first)
  await redis.stop()
})

/** Returns a `fetch` handler as a Worker that runs in Node.js, with `clientArguments` for its client. */
function fetchExample(path: string, clientArguments: unknown[]): Promise<{ default: Worker }> {
  const block = blocksOf(path).find(({ code }) => code.includes('async fetch('))
  return importExample(
    (block?.code ?? readFileSync(join(ROOT, path), 'utf8'))
      .replace(/import .* from 'cloudflare:workers'/, 'class DurableObject {}')
      .replace(/import { nodes } .*/, '')
      .replace(/const server = [^]*/, 'export default { fetch: answer }')
      .replace(/new Client\(.*/, `new Client(...${JSON.stringify(clientArguments)})`),
  )
}

for (const path of [
  'docs/guides/node.md',
  'examples/node/cloudflare/worker.mjs',
  'examples/node/bun.mjs',
  'examples/node/deno.mjs',
]) {
  for (const waitMs of [0, 100]) {
    test(`${path} reports a busy lock and an outage with a wait of ${waitMs} ms`, async () => {
      const [redis] = await startServers(1)
      const { default: worker } = await fetchExample(path, [redis.url, { ...PATIENT, waitMs }])
      const client = new Client([redis.url], PATIENT)
      const get = (): Promise<unknown> =>
        worker
          .fetch(new Request('http://worker/report/may'), { QUORLOCK_NODES: redis.url })
          .then(({ status }) => status, String)

      const report = path.includes('cloudflare') ? 'may' : 'report/may'
      const guard = await client.once(`example:report:${report}`, 60_000).begin()
      const busy = await client.mutex('lock:invoice:42').using(get)
      await guard?.complete()
      await client.close()
      await redis.stop()
      assert.deepEqual({ busy, outage: await get() }, { busy: 409, outage: 503 })
    })
  }
}
