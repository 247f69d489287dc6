/** Declares how a session (`session.ts`) talks to a WebAssembly engine, regardless of the thread that it runs on. */

import type { Failure } from '../../native/index.js'
import type { ModuleInfo } from './engine.js'

/** The receiver of an engine's output. */
export interface EngineListener {
  /** Receives a JSON batch of call results and events. */
  onBatch(batch: string): void
  /** Reports that the engine has crashed. Nothing more is delivered. */
  onStopped(): void
}

/** Runs one engine, on a worker thread or on the caller's thread. Calls and results are JSON. */
export interface Runner {
  readonly info: ModuleInfo
  /** Why the engine stopped, or `undefined` while it is running. */
  readonly stopReason: string | undefined
  /** Sends a call without waiting for a result. */
  send(call: string): void
  /** Runs a call after all earlier calls. Returns its result, or `undefined` if the engine has stopped. */
  callSync(call: string): string | undefined
  /** Sets whether a call is pending, which must keep the process alive. */
  keepAlive(keep: boolean): void
  /** Sets whether the engine is in use, meaning that a proxy object or a pending call exists. */
  listen(listen: boolean): void
  /** Returns the failure for a call that this runtime does not support, or `undefined` if it is supported. */
  checkSupported?(method: string, args: readonly unknown[]): Failure | undefined
  /** Reports that a client has closed. */
  onClientClosed?(): void
}
