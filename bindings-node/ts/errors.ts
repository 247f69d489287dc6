import { invalidArgument, type Failure } from '../native/index.js'
import type { Abortable } from './bridge.js'
import type { LossReason, NodeOutcome } from './reports.js'

/** The stable code of an error; `ABORT_ERR` is Node's own code for what an AbortSignal ended. */
export type ErrorCode =
  | 'QUORLOCK_CONTENDED'
  | 'QUORLOCK_TIMEOUT'
  | 'QUORLOCK_QUORUM_UNAVAILABLE'
  | 'QUORLOCK_LEASE_LOST'
  | 'QUORLOCK_NOT_HELD'
  | 'ABORT_ERR'
  | 'QUORLOCK_INVALID_ARGUMENT'
  | 'QUORLOCK_INVALID_CONFIG'
  | 'QUORLOCK_CLOSED'
  | 'QUORLOCK_FORKED'
  | 'QUORLOCK_PROTOCOL'
  | 'QUORLOCK_INTERNAL'

/** The fields of an error other than its message. */
export interface ErrorDetails {
  /** Default: the code of the error's class. */
  readonly code?: ErrorCode
  /** Default: the value that Quorlock reports for this code. */
  readonly isRetryable?: boolean
  readonly field?: string | null
  readonly argument?: string | null
  readonly resource?: string | null
  readonly operation?: string | null
  readonly attempts?: number
  readonly elapsedMs?: number
  readonly outcomes?: readonly NodeOutcome[]
  /** Why a ticket was rejected. Used by `NotHeldError` and `InvalidArgumentError`. */
  readonly ticketState?: string | null
  readonly cause?: unknown
}

/**
 * The base class of all Quorlock errors. Distinguish errors by `code` or by class. Messages and fields never contain
 * passwords, tokens or raw server replies.
 *
 * All constructor arguments are optional, so a mock can throw `new LockTimeoutError()`.
 */
export class QuorlockError extends Error {
  /** The stable code of this kind of error. */
  readonly code: ErrorCode
  /** True where the same call, made again later, can succeed with nothing else changed. */
  readonly isRetryable: boolean
  /** The path of the argument or option that is wrong, such as `acquire.ttl_ms`: the same in all languages. */
  readonly field: string | null
  /** The same as it was typed here, such as `ttlMs` or `nodes[2]`. */
  readonly argument: string | null
  /** The resource the operation was about. */
  readonly resource: string | null
  /** The operation, such as `acquire`. */
  readonly operation: string | null
  /** How many rounds were tried. */
  readonly attempts: number
  /** How long the operation ran, in milliseconds. */
  readonly elapsedMs: number
  /** What each node said in the last round; empty where no node was asked. */
  readonly outcomes: readonly NodeOutcome[]

  constructor(message?: string, details: ErrorDetails = {}) {
    const [code, defaultMessage] = defaultsOf(new.target)
    super(
      message ?? defaultMessage,
      details.cause === undefined ? undefined : { cause: details.cause },
    )
    this.code = details.code ?? code
    this.isRetryable = details.isRetryable ?? RETRYABLE.has(this.code)
    this.field = details.field ?? null
    this.argument = details.argument ?? this.field
    this.resource = details.resource ?? null
    this.operation = details.operation ?? null
    this.attempts = details.attempts ?? 0
    this.elapsedMs = details.elapsedMs ?? 0
    this.outcomes = details.outcomes ?? []
  }
}

/** Somebody else holds the lock and the call did not wait. */
export class LockContendedError extends QuorlockError {}

/** The wait ended before the lock became free. */
export class LockTimeoutError extends QuorlockError {}

/** Too few nodes answered, so nobody can tell who holds the lock. */
export class QuorumUnavailableError extends QuorlockError {}

/** The lock was lost while it was in use: stop, somebody else may have it. */
export class LeaseLostError extends QuorlockError {
  /** Why it was lost. */
  readonly loss: LossReason | null

  constructor(
    message?: string,
    details: ErrorDetails & { readonly loss?: LossReason | null } = {},
  ) {
    super(message, details)
    this.loss = details.loss ?? null
  }
}

/** The ticket state that the engine reported with an error. */
const TICKET_STATES = new WeakMap<QuorlockError, string>()

/** The caller does not hold what it wants to change: released, handed over, or a used ticket. */
export class NotHeldError extends QuorlockError {
  constructor(message?: string, details: ErrorDetails = {}) {
    super(message, details)
    if (details.ticketState) TICKET_STATES.set(this, details.ticketState)
  }

  /**
   * Why a ticket was refused. `spent`: it was used and its work is done, so a duplicate can stop.
   * `adopted`: another worker has this ticket now. `expired`: its lease expired or was released, so the
   * lock must be acquired again. `null` where no ticket was refused.
   */
  get ticketState(): 'spent' | 'adopted' | 'expired' | null {
    const state = TICKET_STATES.get(this)
    return state === 'spent' || state === 'adopted' || state === 'expired' ? state : null
  }
}

/** The call was given up through its AbortSignal; `cause` is the signal's reason. */
export class AbortError extends QuorlockError {}

/** An argument is outside its bounds or of the wrong type; nothing was sent. */
export class InvalidArgumentError extends QuorlockError {
  /**
   * `newer` for a ticket that only a newer version of Quorlock can read: put its job off, and a worker that has been
   * upgraded does it.
   */
  readonly ticketState: 'newer' | null

  constructor(
    message?: string,
    details: ErrorDetails & { readonly ticketState?: string | null } = {},
  ) {
    super(message, details)
    this.ticketState = details.ticketState === 'newer' ? 'newer' : null
  }
}

/** The client's configuration is wrong, or the servers contradict it. */
export class ConfigError extends QuorlockError {}

/** The client was closed. */
export class ClientClosedError extends QuorlockError {}

/** A server broke the protocol. */
export class ProtocolError extends QuorlockError {}

/** A bug in Quorlock. */
export class InternalError extends QuorlockError {}

type Defaults = readonly [code: ErrorCode, message: string]

/** The code and message of an error that is constructed without them. */
const DEFAULTS = new Map<unknown, Defaults>([
  [LockContendedError, ['QUORLOCK_CONTENDED', 'the lock is held by another client']],
  [LockTimeoutError, ['QUORLOCK_TIMEOUT', 'timed out waiting for the lock']],
  [QuorumUnavailableError, ['QUORLOCK_QUORUM_UNAVAILABLE', 'too few nodes responded']],
  [LeaseLostError, ['QUORLOCK_LEASE_LOST', 'the lock was lost']],
  [NotHeldError, ['QUORLOCK_NOT_HELD', 'the lock is not held']],
  [AbortError, ['ABORT_ERR', 'the operation was aborted']],
  [InvalidArgumentError, ['QUORLOCK_INVALID_ARGUMENT', 'an argument is invalid']],
  [ConfigError, ['QUORLOCK_INVALID_CONFIG', 'the configuration is invalid']],
  [ClientClosedError, ['QUORLOCK_CLOSED', 'the client is closed']],
  [ProtocolError, ['QUORLOCK_PROTOCOL', 'a node sent an invalid reply']],
])

const RETRYABLE: ReadonlySet<ErrorCode> = new Set([
  'QUORLOCK_CONTENDED',
  'QUORLOCK_TIMEOUT',
  'QUORLOCK_QUORUM_UNAVAILABLE',
  'ABORT_ERR',
  'QUORLOCK_PROTOCOL',
])

/** Returns the defaults of an error class, or of its nearest base class that has any. */
function defaultsOf(type: unknown): Defaults {
  if (type === null) return ['QUORLOCK_INTERNAL', 'internal error']
  return DEFAULTS.get(type) ?? defaultsOf(Object.getPrototypeOf(type))
}

/** The class of each code of the engine's table. */
export const CLASSES: Readonly<Record<string, typeof QuorlockError>> = {
  QUORLOCK_CONTENDED: LockContendedError,
  QUORLOCK_TIMEOUT: LockTimeoutError,
  QUORLOCK_QUORUM_UNAVAILABLE: QuorumUnavailableError,
  QUORLOCK_LEASE_LOST: LeaseLostError,
  QUORLOCK_NOT_HELD: NotHeldError,
  QUORLOCK_CANCELLED: AbortError,
  QUORLOCK_INVALID_ARGUMENT: InvalidArgumentError,
  QUORLOCK_INVALID_CONFIG: ConfigError,
  QUORLOCK_CLOSED: ClientClosedError,
  // A Node process never runs on after fork(2), so its users never meet this row of the table.
  QUORLOCK_FORKED: QuorlockError,
  QUORLOCK_PROTOCOL: ProtocolError,
  QUORLOCK_INTERNAL: InternalError,
}

for (const kind of Object.values(CLASSES)) {
  const name = kind === AbortError ? 'AbortError' : kind.name
  Object.defineProperty(kind.prototype, 'name', { value: name, configurable: true, writable: true })
}

/** The error of a failed call. */
export function errorOf(
  failure: Failure,
  more: { readonly cause?: unknown; readonly loss?: string | null } = {},
): QuorlockError {
  const kind = CLASSES[failure.code] ?? InternalError
  const code = failure.code === 'QUORLOCK_CANCELLED' ? 'ABORT_ERR' : failure.code
  const details = { ...failure, ...more, code: code as ErrorCode } as ErrorDetails
  return new kind(failure.message, details)
}

/** A wrong argument, refused before the engine is asked; `typed` is its name where it was given by an older one. */
export function invalid(field: string, message: string, typed?: string): QuorlockError {
  return errorOf(invalidArgument(field, message, typed))
}

/** A call that its AbortSignal ended. */
export function aborted({ operation, resource, signal }: Abortable): AbortError {
  const details: ErrorDetails = {
    code: 'ABORT_ERR',
    isRetryable: true,
    operation,
    resource: resource ?? null,
    cause: signal?.reason,
  }
  const call = resource === undefined ? operation : `${operation} ${JSON.stringify(resource)}`
  const message = `${call}: the operation was aborted`
  return new AbortError(message, details)
}
