/**
 * Resumes the unfinished firings of a `@Scheduled()` method when its application starts.
 *
 * Only a method whose timer is running resumes, because other processes that load the same class must not run its job.
 * The timers are read from the `SchedulerRegistry`, which is matched by its members: `@nestjs/schedule` is optional.
 */

import { Logger } from '@nestjs/common'

import type { Client } from '../client.js'
import { ConfigError } from '../errors.js'
import { identityOf } from '../identity.js'
import { resume, runFiring } from './method-schedule.js'
import type { ScheduledMethod } from './scheduled-methods.js'
import { cronOf } from './timers.js'

/** Matches the name that `@nestjs/schedule` generates for an unnamed timer. */
const GENERATED_NAME = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/

interface CronJob {
  readonly cronTime?: { readonly source?: unknown }
  readonly isActive?: boolean
  /** The name of `isActive` before version 4 of the `cron` package. */
  readonly running?: boolean
}

interface SchedulerRegistry {
  getCronJobs(): Map<string, CronJob>
  getIntervals(): string[]
}

/** The clients for which a warning about an inaccessible run history was logged. */
const warnedClients = new WeakSet<Client>()

/** Resumes `method` in the background if one of the application's `providers` runs its timer. Logs all errors. */
export function resumeAtStartup(
  instance: object,
  method: ScheduledMethod,
  providers: Iterable<unknown>,
): void {
  const outermost: unknown = Reflect.get(instance, method.property)
  if (typeof outermost !== 'function') return
  const registries = [...providers].filter(isRegistry)
  const hasRunningTimer = (): boolean => registries.some((one) => isRunning(one, outermost))
  const label = `${instance.constructor.name}.${String(method.property)}`

  const run = async (dueMs: number): Promise<boolean> => {
    try {
      // The application may have stopped the timer since it started.
      return hasRunningTimer() && (await runFiring(instance, method, dueMs, []))
    } catch (error) {
      logError(`${label} failed to finish its firing of ${new Date(dueMs).toISOString()}`, error)
      return false
    }
  }
  const start = (): void => {
    if (!hasRunningTimer()) return
    resume(instance, method, run).catch((error: unknown) => {
      if (error instanceof ConfigError) warnOnce(identityOf(method.clientOf(instance)), error)
      else logError(`${label} could not check for unfinished firings`, error)
    })
  }

  const delayMs = cronOf(outermost)?.initialDelay ?? 0
  // This timeout fires after the one that starts the job. After a shutdown, the job is no longer running.
  if (delayMs > 0) setTimeout(start, delayMs).unref()
  else start()
}

function isRegistry(provider: unknown): provider is SchedulerRegistry {
  if (typeof provider !== 'object' || provider === null) return false
  // Reading a property of an unknown provider, such as a proxy, can throw.
  return (
    Object.hasOwn(provider, 'cronJobs') && 'getCronJobs' in provider && 'getIntervals' in provider
  )
}

/** Returns true if the `@Cron()` or `@Interval()` timer of `method` is running. */
function isRunning(registry: SchedulerRegistry, method: object): boolean {
  const name = Reflect.getMetadata('SCHEDULER_NAME', method) as string | undefined
  const isMatch = (key: string): boolean => (name ? key === name : GENERATED_NAME.test(key))
  if (Reflect.hasMetadata('SCHEDULE_INTERVAL_OPTIONS', method)) {
    return registry.getIntervals().some(isMatch)
  }
  const cron = cronOf(method)
  // Only a named job can be started later.
  if (cron === undefined || (!name && cron.disabled)) return false
  return [...registry.getCronJobs()].some(([key, job]) => {
    // An unnamed job can be recognized only by its expression.
    const isOther =
      !name && typeof cron.cronTime === 'string' && job.cronTime?.source !== cron.cronTime
    return isMatch(key) && !isOther && (job.isActive ?? job.running) === true
  })
}

/** Logs that resuming is unavailable. This is not an error, because schedules also work without a run history. */
function warnOnce(client: Client, error: ConfigError): void {
  if (warnedClients.has(client)) return
  warnedClients.add(client)
  new Logger('QuorlockModule').warn(
    `@Scheduled() methods cannot resume unfinished firings: ${error.message}`,
  )
}

function logError(message: string, error: unknown): void {
  const stack = error instanceof Error ? error.stack : undefined
  new Logger('QuorlockModule').error(`${message}: ${String(error)}`, stack)
}
