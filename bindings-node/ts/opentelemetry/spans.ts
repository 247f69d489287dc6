/** Creates the spans for acquiring and holding a lock. They never contain a lock token or a ticket. */

import { context, diag, SpanStatusCode, type Span, type Tracer } from '@opentelemetry/api'

import type { Abortable, call } from '../bridge.js'
import { THIS_COPY } from '../client.js'
import { QuorlockError } from '../errors.js'
import type { HoldTrace, TracedGuard } from '../hold-trace.js'
import { outcomeOf } from '../metrics.js'

/** @internal Returns a replacement for `copy.call` that traces acquiring a lock, and then holding it. */
export function tracedCall(tracer: Tracer, copy = THIS_COPY): typeof call {
  return async <T>(start: (id: number) => void, abortable?: Abortable): Promise<T> => {
    const parent = context.active()
    const isAdopt = abortable?.operation === 'adopt'
    let attributes: Record<string, string | number> = {
      'quorlock.lock.name': abortable?.resource ?? '',
    }
    const startSpan = (name: string): Span | undefined =>
      contain(() => tracer.startSpan(name, { attributes }, parent))
    const span = startSpan(isAdopt ? 'quorlock.adopt' : 'quorlock.acquire')
    let result: T
    try {
      result = await copy.call<T>(start, abortable)
    } catch (error) {
      const { code, message } = error instanceof QuorlockError ? error : new QuorlockError()
      // A held lock is an expected result for a caller that does not wait, and so is a requested cancellation.
      const isExpected = code === 'QUORLOCK_CONTENDED' || code === 'ABORT_ERR'
      endSpan(span, outcomeOf(code), isExpected ? undefined : { code, message })
      throw error
    }
    if (result === undefined || Array.isArray(result)) {
      endSpan(span, isAdopt || abortable?.operation === 'begin' ? 'done' : 'contended')
      return result
    }
    const guard = result as unknown as TracedGuard
    const token = guard.fencingToken()
    if (token !== null) attributes = { ...attributes, 'quorlock.fencing_token': token }
    endSpan(span?.setAttributes(attributes), isAdopt ? 'adopted' : 'acquired')
    const hold = startSpan('quorlock.hold')
    if (hold?.isRecording() === true) new HoldSpan(hold, copy).add(guard)
    return result
  }
}

/** The span of a held lock. It ends when the lock is lost or detached, or when its last guard is released. */
class HoldSpan implements HoldTrace {
  readonly #span: Span
  readonly #guards = new Set<TracedGuard>()
  readonly #bridge: typeof THIS_COPY.bridge
  readonly #listener: number

  constructor(span: Span, { bridge, listen }: typeof THIS_COPY) {
    this.#bridge = bridge
    this.#listener = listen(this)
    this.#span = span
  }

  add(guard: TracedGuard): void {
    guard.trace = this
    this.#guards.add(guard)
    guard.watch(this.#bridge, this.#listener)
  }

  end(guard: TracedGuard, outcome: string): void {
    if (!this.#guards.delete(guard)) return
    const loss = guard.loss()
    if (loss === null && outcome !== 'detached' && this.#guards.size > 0) return
    this.#guards.clear()
    if (loss === null) endSpan(this.#span, outcome)
    else
      endSpan(this.#span.setAttribute('quorlock.loss', loss), 'lost', {
        code: 'QUORLOCK_LEASE_LOST',
        message: `the lock was lost: ${loss}`,
      })
  }

  /** Handles the engine's notification that the lock was lost. */
  handleEvent(): void {
    for (const guard of this.#guards) this.end(guard, 'lost')
  }
}

function endSpan(
  span: Span | undefined,
  outcome: string,
  error?: { code: string; message: string },
): void {
  if (error !== undefined) {
    span?.setAttribute('error.type', error.code)
    span?.setStatus({ code: SpanStatusCode.ERROR, message: error.message })
  }
  contain(() => span?.setAttribute('quorlock.outcome', outcome).end())
}

/** Logs an exception from a sampler or span processor, which must not prevent an acquire or a release. */
function contain<T>(action: () => T): T | undefined {
  try {
    return action()
  } catch (error) {
    diag.error('quorlock could not record a span', error)
    return undefined
  }
}
