/** Explains a pause in the job's log, without repeating the line for each requeue. */

import type { Job } from 'bullmq'

import { logToJob } from './log.js'

/** The engine reports a pause with the error code of a held lock, so only the message identifies it. */
const PAUSED = 'the job is paused, because'

/** The minimum time for which a job is remembered after its last requeue. */
const REMEMBER_MS = 3_600_000

/** The jobs that were paused since `rotatedAt`, and in the period before. */
let recent = new Set<string>()
let older = new Set<string>()
let rotatedAt = 0

/** Writes to the job's log if `error` reports a pause of the lock `name`, once per job and process. */
export function logIfPaused(job: Job, name: string, error: Error): void {
  if (!error.message.includes(PAUSED)) return
  if (Date.now() - rotatedAt >= REMEMBER_MS) {
    older = recent
    recent = new Set()
    rotatedAt = Date.now()
  }
  // A new job can reuse the ID of a removed job.
  const key = JSON.stringify([job.queueName, job.id, job.timestamp, name])
  const isLogged = recent.has(key) || older.has(key)
  recent.add(key)
  if (isLogged) return
  logToJob(
    job,
    'the job is paused for up to 10 minutes, because its worker died during its last two runs. ' +
      `After you have fixed the cause, \`quorlock break NAME --reason fixed\` ends the pause. NAME is ${JSON.stringify(name)}.`,
  )
}
