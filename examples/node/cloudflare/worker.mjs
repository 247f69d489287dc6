// Cloudflare Workers: a lock within one request, and one that a Durable Object keeps across requests.
//
// npx wrangler dev --var QUORLOCK_NODES:redis://127.0.0.1:6379
// curl localhost:8787/report/may    writes each report once
// curl localhost:8787/edit/ann      Ann locks the price list, and holds the lock until /save/ann
import { DurableObject } from 'cloudflare:workers'
import { Client, LockContendedError, LockTimeoutError, QuorumUnavailableError } from 'quorlock'

// A Worker can run far from the servers, so use a longer timeout than the default.
const connect = (env) => new Client(env.QUORLOCK_NODES.split(','))

async function report(env, month) {
  // Connections end with the request, so each request has its own client.
  const client = connect(env)
  try {
    const wrote = await client.once(`example:report:${month}`, 60_000).run(() => {
      console.log(`writes ${month}`)
    })
    return new Response(wrote ? 'written' : 'was written before')
  } catch (error) {
    if (error instanceof LockContendedError || error instanceof LockTimeoutError) {
      return new Response('is being written', { status: 409 })
    }
    if (error instanceof QuorumUnavailableError) return new Response('try again', { status: 503 })
    throw error
  } finally {
    await client.close()
  }
}

/** One Durable Object per user. Its lock is renewed between requests. */
export class Editor extends DurableObject {
  #guard = null

  async edit() {
    if (this.#guard?.isHeld) return 'editing'
    await this.#leave()
    const client = connect(this.env)
    let guard = null
    try {
      guard = await client.mutex('example:prices').tryAcquire({ holdMaxMs: 600_000 })
    } finally {
      if (guard === null) await client.close()
    }
    if (guard === null) return 'another user is editing'
    this.#guard = guard
    // An open client would keep this object awake.
    guard.signal.addEventListener('abort', () => void client.close())
    return 'editing'
  }

  async save() {
    // If Cloudflare restarted this object after the lock was acquired, the guard is gone.
    if (!this.#guard?.isHeld) return 'not saved: no lock'
    console.log(`saves with token ${this.#guard.fencingToken}`)
    await this.#leave()
    return 'saved'
  }

  async #leave() {
    const guard = this.#guard
    this.#guard = null
    await guard?.client.close()
  }
}

export default {
  async fetch(request, env) {
    const [, action, name] = new URL(request.url).pathname.split('/')
    if (name && action === 'report') return report(env, name)
    if (name && action === 'edit') return new Response(await env.EDITORS.getByName(name).edit())
    if (name && action === 'save') return new Response(await env.EDITORS.getByName(name).save())
    return new Response('not found', { status: 404 })
  },
}
