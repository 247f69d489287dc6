// Makes one mistake around a fence with a real driver, and prints the outcome as JSON.
// The arguments are the name of a scenario and the URL of a database with Quorlock's tables.
import mysql from 'mysql2/promise'
import pg from 'pg'
import { Client } from 'quorlock'

const [scenario, url] = process.argv.slice(2)
const client = new Client(['memory://mistakes'])
const mutex = client.mutex('account:7')

async function connect() {
  if (url.startsWith('mysql')) return mysql.createConnection(url)
  const connection = new pg.Client(url)
  await connection.connect()
  return connection
}

/** Returns the name of the error that rejects `promise`, or `accepted`. */
const outcome = (promise) =>
  promise.then(
    () => 'accepted',
    (error) => error.constructor.name,
  )

const [tx, other] = [await connect(), await connect()]
const execute = (sql) => tx.query(sql)

const scenarios = {
  async caughtRepeat() {
    const guard = await mutex.acquire()
    const outcomes = []
    for (const batch of [[2], [1, 2, 3]]) {
      await tx.query('BEGIN')
      for (const id of batch) {
        const result = await outcome(guard.fence(execute, { done: `pay:${id}` }))
        if (result === 'accepted') await tx.query('INSERT INTO payments VALUES ($1)', [id])
        outcomes.push(result)
      }
      await tx.query('COMMIT')
    }
    await guard.release()
    return outcomes
  },

  async missingAwait() {
    const work = async (guard) => {
      await tx.query('BEGIN')
      void guard.fence(execute, { done: 'pay:1' })
      await tx.query('ROLLBACK')
      // Each round trip would let the fence run one more statement outside the transaction.
      for (let count = 0; count < 5; count++) await tx.query('SELECT 1')
    }
    return [await outcome(mutex.using(work))]
  },

  async oldSnapshot() {
    const fence = (connection) => (guard) =>
      guard.fence((sql) => connection.query(sql), { dialect: 'mysql' })
    await tx.query('BEGIN')
    await tx.query('SELECT * FROM payments')
    await other.query('BEGIN')
    await mutex.using(fence(other))
    await other.query('COMMIT')
    const first = await outcome(mutex.using(fence(tx)))
    await tx.query('ROLLBACK')
    await tx.query('BEGIN')
    return [first, await outcome(mutex.using(fence(tx)))]
  },

  async translatedErrors() {
    const guard = await mutex.acquire()
    const fence = (done) => outcome(guard.fence(execute, { dialect: 'mysql', done }))
    await tx.query("SET lc_messages = 'es_ES'")
    const outcomes = [await fence()]
    await tx.query('BEGIN')
    outcomes.push(await fence('pay:1'), await fence('pay:1'))
    await tx.query('UPDATE quorlock_fences SET token = token + 1')
    outcomes.push(await fence())
    await tx.query('DROP TABLE quorlock_fences')
    await tx.query('BEGIN')
    outcomes.push(await fence())
    await guard.release()
    return outcomes
  },
}

console.log(JSON.stringify(await scenarios[scenario]()))
await Promise.all([tx.end(), other.end(), client.close()])
