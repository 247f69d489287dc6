import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type AddressInfo } from 'node:net'
import { hostname, tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, mock, test } from 'node:test'
import threads, { type WorkerOptions } from 'node:worker_threads'

import { Client, InternalError, LeaseLostError, type Guard } from 'quorlock'

import { gc, later, memory, waitUntil } from '../nodes.js'

const folder = mkdtempSync(join(tmpdir(), 'quorlock-engine-'))
after(() => {
  rmSync(folder, { recursive: true })
})

/** A file with `script`, for programs that load it first. */
function preload(name: string, script: string): string {
  const path = join(folder, name)
  writeFileSync(path, script)
  return path
}

const { Worker } = threads
const workers = mock.method(threads, 'Worker').mock

/** Has the newest engine fail, by an order that it cannot read. */
function breakEngine(): void {
  const engine = workers.calls.at(-1)?.result
  assert.ok(engine instanceof Worker)
  engine.postMessage(null)
}

// First, as the others leave clients behind.
test('an embedded node remembers, also once all of its clients are collected', async () => {
  const nodes = memory()
  const isDoneNow = async (): Promise<boolean> => {
    const client = new Client(nodes)
    const done = await client.once('job', 60_000).run(() => undefined)
    await client.close()
    return done
  }
  assert.equal(await isDoneNow(), true)
  for (let tries = 0; tries < 20; tries++) {
    await later(5)
    gc()
  }
  assert.equal(await isDoneNow(), false)
})

test('a name that is not known is called that', async (t) => {
  const unknown = preload(
    'names.js',
    `require('node:dns').lookup = (name, options, done) => {
      process.nextTick(done, Object.assign(new Error(name), { code: 'ENOTFOUND' }))
    }`,
  )
  workers.mockImplementationOnce(function (file: string, options: WorkerOptions) {
    return new Worker(file, { ...options, execArgv: ['--require', unknown] })
  } as never)
  breakEngine()
  const server = createServer().listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const client = new Client([`redis://localhost:${port}`])
  const { nodes } = await client.health()
  await client.close()
  assert.match(JSON.stringify(nodes), /the host name was not found in DNS/)
})

test('the engine does not run in the context of the request that needs it first', () => {
  const requests = new AsyncLocalStorage<string>()
  let context: string | undefined = 'none was made'
  breakEngine()
  workers.mockImplementationOnce(function (file: string, options: WorkerOptions) {
    context = requests.getStore()
    return new Worker(file, options)
  } as never)
  requests.run('a request', () => new Client(memory()))
  assert.equal(context, undefined)
})

test('where the engine fails its locks are lost, its calls fail, and new clients work', async () => {
  const client = new Client(memory())
  const guard = await client.mutex('a').acquire()
  const { signal } = guard
  const released = await client.mutex('b').acquire()
  const { signal: quiet } = released
  await released.release()
  const waiting = client.mutex('a').acquire()
  breakEngine()
  await assert.rejects(waiting, InternalError)
  assert.ok(signal.reason instanceof LeaseLostError)
  assert.equal(quiet.aborted, false)
  assert.throws(() => {
    guard.check()
  }, LeaseLostError)
  await assert.rejects(guard.release(), /WebAssembly engine has stopped/)
  const next = new Client(memory())
  assert.equal(await next.mutex('a').using(() => guard.isHeld), false)
  await next.close()
})

test('a lock whose engine has failed is not held, also before the loop turned', async () => {
  const guard: Guard = await new Client(memory()).mutex('a').acquire()
  const { signal } = guard
  breakEngine()
  while (guard.isHeld);
  assert.equal(guard.isHeld, false)
  assert.equal(guard.remainingMs, 0)
  await waitUntil('the signal is aborted', () => signal.aborted)
})

test('a lock that was on its way when its engine failed is given to nobody', async () => {
  const client = new Client(memory())
  const guard = await client.mutex('a').acquire()
  await later(1)
  const coming = client.mutex('b').acquire()
  // The loop does not turn, so the answer stays in the port.
  while (client.stats().acquired < 2);
  breakEngine()
  while (guard.isHeld);
  await assert.rejects(coming, InternalError)
})

test('a wake-up that was meant for an earlier reply ends no engine', async (t) => {
  const guard = await new Client(memory()).mutex('a').acquire()
  t.mock.method(Atomics, 'wait', () => 'ok')
  for (let asked = 0; asked < 20; asked++) assert.equal(guard.isHeld, true)
  t.mock.restoreAll()
  assert.equal((await guard.release()).result, 'released')
})

test('inspect names the machine and the process of a holder', async () => {
  const client = new Client(memory(), { label: 'shift' })
  const { holder } = await client.mutex('a').using(() => client.inspect('a'))
  const [machine = '', ...rest] = holder?.split('/') ?? []
  assert.ok(machine !== '' && hostname().startsWith(machine), machine)
  assert.deepEqual(rest, [String(process.pid), 'node', 'shift'])
})

test('a fake nextTick stops no call', async (t) => {
  const client = new Client(memory())
  const guard = await client.mutex('a').acquire()
  t.mock.method(process, 'nextTick', () => undefined)
  const both = Promise.all([client.health(), guard.release()])
  const [, { result }] = await both
  t.mock.restoreAll()
  assert.equal(result, 'released')
})

test('an engine that cannot start says why, and does so whatever the program loads first', () => {
  const first = preload(
    'first.js',
    `if (!require('node:worker_threads').isMainThread) throw new Error('not on a thread')`,
  )
  const program = `
    const { Client } = require('quorlock')
    try { new Client(['memory://a']).stats(); console.log('works') } catch (error) { console.log(error.message) }
  `
  const run = (...flags: string[]): string =>
    spawnSync(process.execPath, ['-e', program], {
      cwd: __dirname,
      encoding: 'utf8',
      env: { ...process.env, NODE_OPTIONS: flags.join(' ') },
    }).stdout.trim()
  assert.equal(run('--require', first), 'works')
  assert.match(run('--jitless'), /WebAssembly engine cannot start: .*WebAssembly/)
})
