// Publishes a locked Celery task to a Redis broker, without a Celery client. Needs `ioredis`.
import { randomUUID } from 'node:crypto'
import { Redis } from 'ioredis'
import { Client } from 'quorlock'

const client = new Client('redis://localhost')
const broker = new Redis('redis://localhost')

const sent = await client.once('settle-invoice:46', 604_800_000).publish((ticket) => {
  const id = randomUUID()
  const message = {
    headers: { task: 'tasks.charge', id, quorlock_ticket: ticket.encode() },
    body: Buffer.from(JSON.stringify([[46], {}, {}])).toString('base64'),
    'content-type': 'application/json',
    'content-encoding': 'utf-8',
    properties: {
      body_encoding: 'base64',
      delivery_tag: id,
      delivery_info: { exchange: '', routing_key: 'celery' },
    },
  }
  return broker.lpush('celery', JSON.stringify(message))
})
if (sent === null) console.log('invoice 46 is already queued, running or paid')
await broker.quit()
await client.close()
