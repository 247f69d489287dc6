import type { Failure } from '../../native/index.js'
import type { Begun } from './engine.js'

/** Who hears of an engine. */
export interface Hearer {
  /** Answers and news came. */
  hear(answers: string): void
  /** The engine has ended by itself; nothing comes any more. */
  end(): void
}

/** Runs one engine, on a thread of its own or on the caller's. Calls and answers are JSON. */
export interface Runner {
  readonly begun: Begun
  /** Why there is no engine any more, if so. */
  readonly whyEnded: string | undefined
  /** Makes a call that returns nothing. */
  send(call: string): void
  /** Makes a call behind all earlier ones. What it returns, or nothing where the engine has ended. */
  ask(call: string): string | undefined
  /** Whether somebody waits for an answer. */
  keepAlive(keep: boolean): void
  /** Whether anybody has an object of the engine, or waits for one. */
  listen(listen: boolean): void
  /** Why the runtime cannot serve this call, if so. */
  refusal?(method: string, given: readonly unknown[]): Failure | undefined
  /** A client has closed. */
  closed?(): void
}
