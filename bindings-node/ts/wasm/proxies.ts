/**
 * Defines JavaScript proxies for the clients, guards, elections and schedules inside the WebAssembly engine.
 *
 * They have the same class names as in the native addon. Their methods are generated from the module's own description,
 * so they need not be declared twice.
 */

import type { ResultMode, Classes } from './engine.js'

/** The receiver of the method calls for one engine's objects. */
export interface CallTarget {
  call(handle: number, method: string, mode: ResultMode, args: unknown[]): unknown
}

/** A proxy for an object in the engine. `$` is the object's handle. */
export class Remote {
  constructor(
    readonly $: number,
    readonly target: CallTarget,
  ) {}

  /** Serializes the proxy as its handle when it is passed as an argument. */
  toJSON(): number {
    return this.$
  }
}

export class NativeClient extends Remote {}
export class NativeGuard extends Remote {}
export class NativeFence extends Remote {}
export class NativeElection extends Remote {}
export class NativeSchedule extends Remote {}
export class NativeAsked extends Remote {}
export class NativeBulkPublisher extends Remote {}

export const CLASSES: Readonly<Record<string, typeof Remote>> = {
  NativeClient,
  NativeGuard,
  NativeFence,
  NativeElection,
  NativeSchedule,
  NativeAsked,
  NativeBulkPublisher,
}

/** Defines the methods that the module describes on the proxy classes. */
export function defineMethods(classes: Classes): void {
  for (const [name, kind] of Object.entries(CLASSES)) {
    for (const [method, mode] of Object.entries(classes[name] ?? {})) {
      const value = function (this: Remote, ...args: unknown[]): unknown {
        return this.target.call(this.$, method, mode, args)
      }
      Object.defineProperty(kind.prototype, method, { value, configurable: true })
    }
  }
}
