/**
 * Quorlock for NestJS: a module, decorators, an exception filter and a health indicator.
 *
 * @packageDocumentation
 */
export { currentGuard } from './current-guard.js'
export { InjectElection, provideElection, type ElectionOptions } from './election.js'
export { QuorlockExceptionFilter, toHttpException } from './exception-filter.js'
export { QuorlockHealthIndicator, type QuorlockHealthResult } from './health.js'
export { Locked, type LockedOptions, type LockKey } from './locked.js'
export { QuorlockModule } from './module.js'
export type {
  QuorlockAsyncOptions,
  QuorlockNaming,
  QuorlockOptions,
  QuorlockOptionsFactory,
} from './options.js'
export { scheduleOf, type MethodSchedule } from './method-schedule.js'
export { currentDue, Scheduled, type ScheduledOptions } from './scheduled.js'
export { QuorlockTestingModule } from './testing.js'
export { InjectQuorlock, quorlockToken } from './tokens.js'
