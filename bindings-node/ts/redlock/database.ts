/**
 * Finds the database that a client of node-redis 4 or later has selected.
 *
 * node-redis keeps the number in a private field, so the server is queried before each acquisition.
 */
import type { Options } from '../redis-clients/address.js'
import { isReady, send, withTimeout } from './clients.js'

const FIRST_REPLY_MS = 5_000
/** The limit if there is an earlier reply to fall back on. */
const LATER_REPLY_MS = 1_000

interface Selection {
  db?: number | undefined
  /** A query timed out and is still unanswered. No more are sent until it settles. */
  isStalled: boolean
}

const selections = new WeakMap<object, Selection>()

/** Returns the database from the client's last reply, or `undefined` if there was none. */
export function selectedDatabase(client: Options): number | undefined {
  return selections.get(client)?.db
}

/** Updates {@link selectedDatabase}. Resolves to false if the client is open and its database is unknown. */
export async function refreshDatabase(client: Options): Promise<boolean> {
  if (client.isOpen !== true) return true
  const selection = selections.get(client) ?? { isStalled: false }
  selections.set(client, selection)
  const isKnown = selection.db !== undefined
  if (selection.isStalled || (isKnown && !isReady(client))) return isKnown
  const query = send(client, ['CLIENT', 'INFO'])
    .then(
      (info) => {
        const db = /(?:^| )db=(\d+)/.exec(String(info))?.[1]
        selection.db = db === undefined ? undefined : Number(db)
      },
      () => {
        // The server rejected the command. After a disconnect, the last reply still applies.
        if (isReady(client)) selection.db = undefined
      },
    )
    .finally(() => (selection.isStalled = false))
  await withTimeout(isKnown ? LATER_REPLY_MS : FIRST_REPLY_MS, query).catch(() => {
    selection.isStalled = true
  })
  return selection.db !== undefined
}

/** Resolves to true if the client reads `value` at `key`, which shows that it uses the lock's database. */
export async function canReadLock(client: Options, key: string, value: string): Promise<boolean> {
  if (!isReady(client) || selections.get(client)?.isStalled === true) return false
  const reply = withTimeout(FIRST_REPLY_MS, send(client, ['GET', key]))
  return reply.then(
    (found) => String(found) === value,
    () => false,
  )
}
