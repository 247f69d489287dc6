import { Job, UnrecoverableError, type WorkerOptions } from 'bullmq'

/** Errors after which BullMQ has the job come again. By name, as BullMQ does: older versions lack some. */
const MOVED: ReadonlySet<string> = new Set(['DelayedError', 'WaitingChildrenError', 'WaitingError'])
/** The message of another one: here BullMQ does not go by the name, which many clients of web services use. */
const RATE_LIMITED = 'bullmq:rateLimitExceeded'

/** BullMQ's own strategies of a `backoff`; any other is the worker's. */
const OWN_STRATEGIES: ReadonlySet<unknown> = new Set(['fixed', 'exponential'])

/** What BullMQ asks when it decides whether a job is tried again, and shows to nobody. */
interface Asked {
  /** The worker. A job that runs in a process of its own has none. */
  readonly queue?: {
    readonly opts?: Partial<WorkerOptions>
    readonly closing?: unknown
  }
  /** By `discard()`, which BullMQ 5 has. */
  readonly discarded?: boolean
  shouldRetryJob?: (error: unknown) => Promise<[boolean, number]>
}

function asked(job: Job): Asked {
  return job as unknown as Asked
}

/** True while the job's worker closes. */
export function isClosing(job: Job): boolean {
  return asked(job).queue?.closing !== undefined
}

/** True where BullMQ fails a job that was started too often, whatever it was started for. */
export function countsStarts(job: Job): boolean {
  return Boolean(asked(job).queue?.opts?.maxStartedAttempts)
}

/** BullMQ's own times: how long a worker may be silent, and how often others look for that. */
const SILENCE_MS = 30_000

/** How long BullMQ may take to deliver a job again whose worker died before it said that the job was done. */
export function redeliveryMsOf(job: Job): number {
  const { lockDuration = SILENCE_MS, stalledInterval = SILENCE_MS } = asked(job).queue?.opts ?? {}
  return lockDuration + stalledInterval
}

/** Has the job as it is in the queue now: a worker that was silent may have changed its data. */
export async function refresh(job: Job): Promise<void> {
  type Queue = Parameters<typeof Job.fromId>[0]
  const stored = await Job.fromId(asked(job).queue as Queue, job.id ?? '')
  if (stored !== undefined) job.data = stored.data as unknown
}

/**
 * How long the job rests before BullMQ delivers it again after its work ended with `error`; `null` where BullMQ gives
 * it up. BullMQ's own rule, asked before BullMQ acts on it.
 */
export async function restAfter(job: Job, error: unknown): Promise<number | null> {
  const { queue, discarded } = asked(job)
  const startsMax = queue?.opts?.maxStartedAttempts
  if (startsMax && startsMax <= job.attemptsStarted) return null
  // A sandboxed job has no `delay`, and a mock job may have none of these fields.
  const { delay = 0, attemptsMade = 0, opts } = job as Partial<Job>
  if (isMoved(error)) return nameOf(error) === 'DelayedError' ? delay : 0
  const isLast = attemptsMade + 1 >= (opts?.attempts ?? 1)
  if (isLast || discarded === true || isUnrecoverable(error)) return null
  return backoffOf(job, error)
}

async function backoffOf(job: Job, error: unknown): Promise<number | null> {
  const backoff = job.opts.backoff ?? 0
  if (typeof backoff === 'number') return backoff === -1 ? null : backoff
  if (OWN_STRATEGIES.has(backoff.type)) {
    const doubled = backoff.type === 'exponential' ? 2 ** job.attemptsMade : 1
    const rest = (backoff.delay ?? 0) * doubled
    return rest === -1 ? null : rest
  }
  const strategy = asked(job).queue?.opts?.settings?.backoffStrategy
  // Unknown here: the next try locks afresh where it comes later than the lock is kept for.
  if (strategy === undefined) return 0
  const rest = (await strategy(job.attemptsMade + 1, backoff.type, error as Error, job)) as
    number | undefined
  keepAnswer(job, error, rest ?? 0)
  return rest === -1 ? null : (rest ?? 0)
}

/** Spares the strategy to be asked again by BullMQ: it may count, or throw dice, and say something else then. */
function keepAnswer(job: Job, error: unknown, rest: number): void {
  const decide = asked(job).shouldRetryJob
  if (decide === undefined) return
  const value: Asked['shouldRetryJob'] = (failure) => {
    if (failure !== error) return decide.call(job, failure)
    return Promise.resolve(rest === -1 ? [false, 0] : [true, rest])
  }
  Object.defineProperty(job, 'shouldRetryJob', { value, configurable: true })
}

/** True for an error of the work itself, which says nothing of what is to become of the job. */
export function isOrdinary(error: unknown): boolean {
  return !isMoved(error) && !isUnrecoverable(error)
}

function isUnrecoverable(error: unknown): boolean {
  return error instanceof UnrecoverableError || nameOf(error) === 'UnrecoverableError'
}

function isMoved(error: unknown): boolean {
  return MOVED.has(nameOf(error)) || (error as Error | undefined)?.message === RATE_LIMITED
}

/** BullMQ goes by it, so that errors of another copy of it, or of one's own, are what they are called. */
function nameOf(error: unknown): string {
  return (error as Error | null | undefined)?.name ?? ''
}
