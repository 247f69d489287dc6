// Waits for one task from `lock_and_apply()`, runs it and exits. Needs `ioredis`.
import { Redis } from 'ioredis'
import { Client } from 'quorlock'

const client = new Client('redis://localhost')
const broker = new Redis('redis://localhost')

// After an error or a crash, the message stays in this list. The next run of this worker continues with it.
const running = 'celery:running:worker-1'
const message =
  (await broker.lindex(running, 0)) ?? (await broker.blmove('celery', running, 'RIGHT', 'LEFT', 0))
const { headers, body } = JSON.parse(message)

if (headers.task === 'tasks.charge' && headers.quorlock_ticket) {
  const [[invoice]] = JSON.parse(Buffer.from(body, 'base64'))
  const options = { keepQueuedMs: 600_000 } // Omit this option for jobs with a mutex.
  await client.handle(headers.quorlock_ticket, options, () =>
    console.log(`charging invoice ${invoice}`),
  )
} else {
  await broker.lpush('celery:dead-letter', message)
  console.error(
    `moved the task ${headers.task} to celery:dead-letter, because this worker cannot run it`,
  )
}
await broker.lrem(running, 1, message)
await broker.quit()
await client.close()
