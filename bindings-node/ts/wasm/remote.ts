import type { Answered, Classes } from './engine.js'

/** Takes the calls to the objects of one engine. */
export interface Callee {
  call(number: number, method: string, answered: Answered, given: unknown[]): unknown
}

/** An object in an engine, by the number that it has there. */
export class Remote {
  constructor(
    readonly $: number,
    readonly callee: Callee,
  ) {}

  /** How calls name it. */
  toJSON(): number {
    return this.$
  }
}

export class NativeClient extends Remote {}
export class NativeGuard extends Remote {}
export class NativeElection extends Remote {}
export class NativeAsked extends Remote {}

export const CLASSES: Readonly<Record<string, typeof Remote>> = {
  NativeClient,
  NativeGuard,
  NativeElection,
  NativeAsked,
}

/** Gives the classes the methods that the module describes. */
export function defineMethods(classes: Classes): void {
  for (const [name, kind] of Object.entries(CLASSES)) {
    for (const [method, answered] of Object.entries(classes[name] ?? {})) {
      const value = function (this: Remote, ...given: unknown[]): unknown {
        return this.callee.call(this.$, method, answered, given)
      }
      Object.defineProperty(kind.prototype, method, { value, configurable: true })
    }
  }
}
