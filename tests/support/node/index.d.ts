/** One real server, a child of this process. */
export interface Server {
  readonly port: number
  readonly pid: number
  readonly url: string
  /** Keeps the server from answering. */
  pause(): void
  /** Lets a paused server go on. */
  resume(): void
  /** Ends the server, and resolves when it is gone. */
  stop(): Promise<void>
}

/** True in `make test-long`, which sets QUORLOCK_LONG=1. */
export const IS_LONG: boolean

/** Returns test options that skip a test in the short form: `test('name', long('reason'), ...)`. */
export function long(reason: string): { readonly skip: string | false }

/** Starts `count` servers on loopback, by default Valkey; they end with this process at the latest. */
export function startServers(count: 1): Promise<[Server]>
export function startServers(
  count: number,
  kind?: 'Valkey 9' | 'Redis 8' | 'Redis 6.2',
): Promise<Server[]>

/**
 * Polls until `condition` is truthy, and returns its value.
 * Fails after `limitMs` (default: 30,000) with a message that ends with `description`.
 */
export function waitUntil<T>(
  description: string,
  condition: () => T,
  limitMs?: number,
): Promise<NonNullable<Awaited<T>>>
