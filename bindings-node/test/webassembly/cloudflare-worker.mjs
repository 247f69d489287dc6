// The Worker of cloudflare.test.ts: `/NAME?ARGUMENT` runs a step, `/durable/NAME?ARGUMENT` runs it in a Durable Object.
import { DurableObject, env } from 'cloudflare:workers'
import { Client, Ticket } from 'quorlock'

const later = (ms) => scheduler.wait(ms)
const nodes = env.QUORLOCK_NODES.split(',')
const PATIENT = { nodeTimeoutMs: 500, connectTimeoutMs: 5_000 }
const connect = (options, urls = nodes) => new Client(urls, { ...PATIENT, ...options })
const aborted = (signal) => new Promise((resolve) => signal.addEventListener('abort', resolve))

/** What `work` gives, or its error as text. */
async function outcome(work) {
  try {
    return (await work()) ?? null
  } catch (error) {
    return `${error.name}: ${error.message}`
  }
}

async function withClient(work, options, urls) {
  const client = connect(options, urls)
  try {
    return await work(client)
  } finally {
    await client.close(1_000)
  }
}

const atModuleScope = [await outcome(connect), await outcome(() => Ticket.decode('none'))]

/** The memories of engines and the clients that ought to be collected. */
const watched = []
const { Instance } = WebAssembly
WebAssembly.Instance = function (module, imports) {
  const { exports } = new Instance(module, imports)
  watched.push(new WeakRef(exports.memory))
  const turn = () => {
    if (!exports.memory.isTrapping) return exports.turn()
    throw new WebAssembly.RuntimeError('unreachable')
  }
  return { exports: { ...exports, turn } }
}

/** Guards that outlive their step, by their resources. */
const guards = new Map()
let count = 0

const steps = {
  moduleScope: () => atModuleScope,
  engine: () => withClient(async (client) => (await client.health()).engine),
  make: ({ urls, options }) => connect(options, urls).close(),
  changeNodes: (node) => withClient((client) => client.changeNodes([...nodes, node])),
  lock({ name, urls, waitMs, login }) {
    const work = (client) => client.mutex(name).using({ waitMs }, (guard) => guard.fencingToken)
    return withClient(work, { credentials: login && (() => login) }, urls)
  },
  abort: (name) =>
    withClient((client) => client.mutex(name).acquire({ signal: AbortSignal.timeout(100) })),
  count: () =>
    withClient((client) =>
      client.mutex('count').using(async (guard) => {
        const before = count
        await later(10)
        count = before + 1
        return [count, guard.fencingToken]
      }),
    ),
  /** Holds a lock until the step `finish`, or its loss. */
  hold: ({ name, ttlMs, urls }) =>
    withClient(
      (client) =>
        client.mutex(name).using({ ttlMs }, async (guard, signal) => {
          guards.set(name, guard)
          while (guards.has(name) && !signal.aborted) await later(10)
          return 'held to the end'
        }),
      {},
      urls,
    ),
  has: (name) => guards.has(name),
  finish: (name) => guards.delete(name),
  async keep({ name, ttlMs }) {
    guards.set(name, await connect().mutex(name).acquire({ ttlMs }))
  },
  isHeld: (name) => guards.get(name).isHeld,
  check: (name) => guards.get(name).check(),
  release: async (name) => (await guards.get(name).release()).result,
  /** How many turns of the engine that scheduled in this request. */
  abandon(name) {
    const { setTimeout } = globalThis
    let turns = 0
    globalThis.setTimeout = () => ++turns
    guards.get(name).abandon()
    globalThis.setTimeout = setTimeout
    return turns
  },
  reuse: (name) => guards.get(name).client.mutex('other').acquire(),
  close: (name) => guards.get(name).client.close(),
  /** Ends its request in the middle of a lock and of a wait. */
  async leave(name) {
    const client = connect()
    watched.push(new WeakRef(client))
    void (await client.mutex(name).acquire()).signal
    void client.mutex(name).acquire()
  },
  forgetWatched: () => (watched.length = 0),
  async uncollected() {
    globalThis.gc()
    await later(1)
    return watched.filter((one) => one.deref() !== undefined).length
  },
  memory: () =>
    withClient((client) =>
      client.mutex('memory').using(() => watched.at(-1).deref().buffer.byteLength),
    ),
  async timersAfterClose() {
    const { setTimeout, clearTimeout } = globalThis
    const timers = new Set()
    globalThis.setTimeout = (ring, ms) => {
      const timer = setTimeout(() => timers.delete(timer) && ring(), ms)
      timers.add(timer)
      return timer
    }
    globalThis.clearTimeout = (timer) => {
      timers.delete(timer)
      clearTimeout(timer)
    }
    await outcome(() => connect({ ttlMs: 1 }))
    const guard = await withClient((client) => client.mutex('timers').acquire())
    for (let tries = 0; tries < 500 && timers.size > 0; tries++) await later(10)
    Object.assign(globalThis, { setTimeout, clearTimeout })
    globalThis.gc()
    return [timers.size, guard.resources]
  },
  trap: () =>
    withClient((other) =>
      other.mutex('beside a trap').using(async (_, quiet) => {
        const client = connect()
        const guard = await client.mutex('trap').acquire()
        const lost = aborted(guard.signal)
        watched.at(-1).deref().isTrapping = true
        const call = await outcome(() => client.health())
        await lost
        return [call.split(':')[0], guard.isHeld, quiet.aborted]
      }),
    ),
  clockSetBack: () =>
    withClient(async (client) => {
      const guard = await client.mutex('clock').acquire({ ttlMs: 2_000, renew: false })
      const { now } = Date
      const isHeldAfter = (ms) => {
        Date.now = () => now() + ms
        return guard.isHeld
      }
      const held = [isHeldAfter(-60_000), isHeldAfter(-57_000)]
      Date.now = now
      return held
    }),
  response: () =>
    withClient(async (client) => {
      const response = await client.mutex('response').using((guard) => {
        const pull = async (controller) => {
          await later(100)
          controller.enqueue(new TextEncoder().encode(`held: ${guard.isHeld}`))
          controller.close()
        }
        return new Response(new ReadableStream({ pull }))
      })
      return response.text()
    }),
  stream: () =>
    withClient(async (client) => {
      const stream = await client.mutex('stream').using((guard) => {
        const pull = (controller) => {
          controller.enqueue(new TextEncoder().encode(`held: ${guard.isHeld}`))
          controller.close()
        }
        return new ReadableStream({ pull }, { highWaterMark: 0 })
      })
      return new Response(stream).text()
    }),
  /** Writes more in one turn than a socket takes. */
  flood: () =>
    withClient(
      async (client) => {
        await client.health()
        const lock = (_, index) => client.mutex(`${index}`.padEnd(1_000, '.')).using(() => 1)
        const all = Promise.all(Array.from({ length: 100 }, lock))
        // Sooner than a timeout would replace the connection.
        return Promise.race([all.then(({ length }) => length), later(15_000)])
      },
      { ttlMs: 60_000, nodeTimeoutMs: 20_000 },
    ),
}

export class Keeper extends DurableObject {
  step(name, argument) {
    return outcome(() => steps[name](argument))
  }
}

export default {
  async fetch(request) {
    const { pathname, search } = new URL(request.url)
    const name = pathname.split('/').at(-1)
    const argument = JSON.parse(decodeURIComponent(search.slice(1)))
    const done = pathname.startsWith('/durable/')
      ? env.KEEPER.getByName('one').step(name, argument)
      : outcome(() => steps[name](argument))
    return Response.json(await done)
  },
}
