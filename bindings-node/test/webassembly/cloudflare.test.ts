import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'

import { Client } from 'quorlock'
import { startServers, type Server } from 'quorlock-test-servers'

import { later, waitUntil } from '../nodes.js'
import { certify, front, openssl, pem } from './fronts.js'
import { startWorkerd, type Workerd } from './workerd.js'

/** Short enough to wait for, and long enough to be renewed on a busy machine. */
const TTL_MS = 2_000
const ELSEWHERE = 'belong to another request .* Create the client inside the handler'

let servers: Server[]
let nodes: string[]
let workerd: Workerd
/** A client in this process. */
let client: Client

before(async () => {
  certify()
  servers = await startServers(3)
  nodes = servers.map(({ url }) => url)
  client = new Client(nodes, { nodeTimeoutMs: 2_000 })
  const main = 'bindings-node/test/webassembly/cloudflare-worker.mjs'
  workerd = await startWorkerd({
    main,
    nodes,
    durable: ['KEEPER', 'Keeper'],
    authority: pem('ca.pem'),
  })
})

after(async () => {
  await client.close()
  await Promise.all([workerd, ...servers].map((one) => one.stop()))
})

/** Runs a step of cloudflare-worker.mjs in a request of its own. What it gives, or its error as text. */
async function step<T = string>(name: string, argument: unknown = null): Promise<T> {
  return JSON.parse(
    await workerd.get(`/${name}?${encodeURIComponent(JSON.stringify(argument))}`),
  ) as T
}

async function assertOutOfReach(name: string): Promise<void> {
  assert.equal(await step('isHeld', name), false)
  assert.match(await step('check', name), new RegExp(`^LeaseLostError: .*${ELSEWHERE}`))
  for (const call of ['release', 'reuse', 'close']) {
    assert.match(await step(call, name), new RegExp(`^ClientClosedError: .*${ELSEWHERE}`))
  }
}

test('a Worker waits for the lock of another client, and tokens grow from one to the other', async () => {
  assert.equal(await step('engine'), 'webassembly')
  const name = 'shared'
  const guard = await client.mutex(name).acquire()
  const waiting = step<number>('lock', { name })
  await waitUntil('it queues', async () =>
    (await client.inspect(name)).nodes.some(({ waiters }) => waiters === 1),
  )
  assert.match(await step('abort', name), /^AbortError/)
  await guard.release()
  const token = await waiting
  assert.ok(token > (guard.fencingToken ?? Infinity), String(token))
  assert.ok(await client.mutex(name).using((next) => (next.fencingToken ?? 0) > token))
})

test('concurrent requests in one isolate exclude each other', async () => {
  const turns = await Promise.all(Array.from({ length: 10 }, () => step<[number, number]>('count')))
  const counts = turns.toSorted(([, a], [, b]) => a - b).map(([count]) => count)
  assert.deepEqual(counts, [1, 2, 3, 4, 5, 6, 7, 8, 9, 10])
})

test('a request renews its lock while others end, fail to use it, and collect garbage', async () => {
  const name = 'renewed'
  const holding = step('hold', { name, ttlMs: TTL_MS })
  await waitUntil('it holds', () => step('has', name))
  await step('leave', 'beside')
  await assertOutOfReach(name)
  await step('uncollected')
  await later(TTL_MS * 1.25)
  assert.equal(await client.mutex(name).tryAcquire(), null)
  assert.match((await client.inspect(name)).holder ?? '', /^cloudflare-worker\/1\/node/)
  await step('finish', name)
  assert.equal(await holding, 'held to the end')
})

test('a request hears that its lock is lost', async () => {
  const [server] = await startServers(1)
  const holding = step('hold', { name: 'lost', ttlMs: TTL_MS, urls: [server.url] })
  await waitUntil('it holds', () => step('has', 'lost'))
  await server.stop()
  assert.match(await holding, /^LeaseLostError/)
})

test('a lock that outlives its request is not believed held, and ends with its ttl', async () => {
  assert.equal(await step('keep', { name: 'left', ttlMs: TTL_MS }), null)
  await assertOutOfReach('left')
  await client.mutex('left').using(() => undefined)
})

test('a Durable Object renews its lock between requests', async () => {
  const name = 'durable'
  assert.equal(await step('durable/keep', { name, ttlMs: TTL_MS }), null)
  await step('uncollected')
  await later(TTL_MS * 1.25)
  assert.equal(await client.mutex(name).tryAcquire(), null)
  await assertOutOfReach(name)
  assert.equal(await step('durable/isHeld', name), true)
  // From outside, as a finalizer does it: that waits for a turn in the object.
  assert.equal(await step('abandon', name), 0)
  await client.mutex(name).using(() => undefined)
  assert.equal(await step('durable/close', name), true)
})

test('a client at module scope is refused with advice, and tickets are checked there', async () => {
  const [made, read] = await step<[string, string]>('moduleScope')
  assert.match(made, /^ConfigError: .*module scope\. Create the client inside the handler/)
  assert.match(read, /^InvalidArgumentError: .*ticket/)
})

test('a closed client leaves no timer, and its guards still answer', async () => {
  assert.deepEqual(await step('timersAfterClose'), [0, ['timers']])
})

test('a client takes under 2 MiB, which are freed however its request ends', async (t) => {
  await step('forgetWatched')
  const bytes = await step<number>('memory')
  t.diagnostic(`${bytes} bytes`)
  assert.ok(bytes < 2 ** 21)
  for (const name of ['a', 'b', 'c']) assert.equal(await step('leave', name), null)
  await waitUntil('all is collected', async () => (await step<number>('uncollected')) === 0)
})

test('an engine that fails loses its own locks only', async () => {
  assert.deepEqual(await step('trap'), ['InternalError', false, false])
})

test('a clock that is set back prolongs no lock', async () => {
  assert.deepEqual(await step('clockSetBack'), [true, false])
})

test('a response body and a bare stream are produced under the lock', async () => {
  assert.equal(await step('response'), 'held: true')
  assert.equal(await step('stream'), 'held: true')
})

test('calls go on after a socket was full', async () => {
  assert.equal(await step('flood'), 100)
})

test('TLS works with a certificate that the platform trusts for that name, and with no other', async (t) => {
  const [server] = await startServers(1)
  t.after(() => server.stop())
  const key = pem('own.key')
  const lock = async (file: string, waitMs: number): Promise<string> => {
    const urls = [`rediss://localhost:${await front(server, { key, cert: pem(file) })}`]
    return String(await step<unknown>('lock', { name: 'tls', urls, waitMs }))
  }
  assert.match(await lock('own.pem', 30_000), /^\d+$/)
  const signed = (file: string, name: string, ...by: string[]): string => {
    const names = ['-subj', `/CN=${name}`, '-addext', `subjectAltName=DNS:${name}`]
    openssl('req', '-x509', '-key', 'own.key', ...names, ...by, '-out', file)
    return file
  }
  const wrong = [
    signed('self.pem', 'localhost'),
    signed('other.pem', 'other.invalid', '-CA', 'ca.pem', '-CAkey', 'ca.key'),
  ]
  for (const said of await Promise.all(wrong.map((file) => lock(file, 2_000)))) {
    assert.match(said, /the TLS handshake failed/)
  }
})

test('what a Worker cannot honour is refused by its name', async () => {
  const refusal = (name: string): RegExp =>
    new RegExp(`^ConfigError: ${name}: cannot be used in a Cloudflare Worker`)
  const tls = ['Ca', 'Cert', 'Key'].flatMap((what) => [`tls${what}Pem`, `tls${what}File`])
  for (const name of [...tls, 'userFile', 'passwordFile']) {
    assert.match(await step('make', { options: { [name]: 'text' } }), refusal(name))
  }
  assert.match(await step('make', { options: { tlsVerify: false } }), refusal('tlsVerify'))
  for (const node of ['memory://a', ' UNIX:///none/quorlock.sock']) {
    assert.match(await step('make', { urls: [node] }), refusal('nodes.0.'))
    assert.match(await step('changeNodes', node), refusal('nodes.3.'))
  }
  const login = { certPem: pem('own.pem'), keyPem: pem('own.key') }
  assert.match(
    await step('lock', { name: 'login', waitMs: 1_000, login }),
    /certPem: cannot be used/,
  )
})

test('the example writes a report once, and lets one user edit at a time', async (t) => {
  const main = 'examples/node/cloudflare/worker.mjs'
  const example = await startWorkerd({
    main,
    nodes,
    durable: ['EDITORS', 'Editor'],
    authority: pem('ca.pem'),
  })
  t.after(() => example.stop())
  for (const [path, answer] of [
    ['/report/may', 'written'],
    ['/report/may', 'was written before'],
    ['/edit/ann', 'editing'],
    ['/edit/bob', 'another user is editing'],
    ['/save/bob', 'not saved: no lock'],
    ['/save/ann', 'saved'],
    ['/edit/bob', 'editing'],
  ] as const) {
    assert.equal(await example.get(path), answer, path)
  }
})
