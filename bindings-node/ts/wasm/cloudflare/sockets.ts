/** Provides the WebAssembly engine with sockets from `cloudflare:sockets`. It mirrors `../sockets.ts`. */

import type { Exports, Network } from '../host.js'

/** The members of a Cloudflare socket that this module uses. */
interface Socket {
  readonly readable: ReadableStream<Uint8Array>
  readonly writable: WritableStream<Uint8Array>
  readonly opened: Promise<unknown>
  startTls(): Socket
  close(): Promise<void>
}

export type Dial = (
  address: { hostname: string; port: number },
  options: { secureTransport: 'starttls'; allowHalfOpen: boolean },
) => Socket

interface Connection {
  socket?: Socket
  writer?: WritableStreamDefaultWriter<Uint8Array>
  unsentBytes: number
}

/** The amount of unsent data above which the engine must wait for `socket_drained`. */
const UNSENT_MAX_BYTES = 16_384

const NOTHING = new Uint8Array()
const encoder = new TextEncoder()
const decoder = new TextDecoder()

/** The open sockets of one module instance, by the id that the module chose. */
export class WorkerSockets implements Network {
  readonly #dial: Dial
  readonly #onEvent: () => void
  readonly #open = new Map<number, Connection>()
  #engine!: Exports

  readonly imports = {
    connect: (id: number, at: number, length: number, port: number): void => {
      const name = decoder.decode(this.#bytes(at, length))
      const hostname = name.includes(':') ? `[${name}]` : name
      const options = { secureTransport: 'starttls', allowHalfOpen: false } as const
      this.#openSocket(id, 'cannot connect', () => this.#dial({ hostname, port }, options))
    },
    // The TLS settings are ignored here, because `limits.ts` has rejected everything except the platform's defaults.
    secure: (id: number): void => {
      const plain = this.#open.get(id)?.socket
      if (plain !== undefined) this.#openSocket(id, 'TLS', () => plain.startTls())
    },
    write: (id: number, at: number, length: number): number => {
      const connection = this.#open.get(id)
      if (connection?.socket === undefined) return 1
      const ended = (): void => {
        this.#report(id, this.#engine.socket_ended)
      }
      if (connection.writer === undefined) {
        connection.writer = connection.socket.writable.getWriter()
        // Start reading on the first write, because TLS cannot start on a socket that is being read. A Redis server
        // never sends first.
        this.#read(id, connection.socket).then(ended, ended)
      }
      connection.unsentBytes += length
      const isFull = connection.unsentBytes > UNSENT_MAX_BYTES
      // Copy the bytes, because the module's memory may move before they are sent.
      connection.writer.write(this.#bytes(at, length).slice()).then(() => {
        connection.unsentBytes -= length
        if (isFull) this.#report(id, this.#engine.socket_drained)
      }, ended)
      return isFull ? 0 : 1
    },
    close: (id: number): void => {
      const socket = this.#open.get(id)?.socket
      this.#open.delete(id)
      socket?.close().catch(() => undefined)
    },
    objection: (): number => 0,
  }

  constructor(dial: Dial, onEvent: () => void) {
    // The platform's `connect` throws if it is called as a method of another object.
    this.#dial = (address, options) => dial(address, options)
    this.#onEvent = onEvent
  }

  attach(engine: Exports): void {
    this.#engine = engine
  }

  get isInUse(): boolean {
    return this.#open.size > 0
  }

  closeAll(): void {
    for (const id of this.#open.keys()) this.imports.close(id)
  }

  /**
   * Opens or upgrades a socket. The platform provides no error codes, so every failure is reported as `failureKeyword`.
   */
  #openSocket(id: number, failureKeyword: string, open: () => Socket): void {
    const connection = this.#open.get(id) ?? { unsentBytes: 0 }
    this.#open.set(id, connection)
    // Report even a synchronous exception asynchronously, because the module must not be re-entered during a turn.
    new Promise((resolve) => {
      connection.socket = open()
      resolve(connection.socket.opened)
    }).then(
      () => {
        this.#report(id, this.#engine.socket_ready)
      },
      () => {
        this.#report(id, this.#engine.socket_ended, encoder.encode(failureKeyword))
      },
    )
  }

  async #read(id: number, socket: Socket): Promise<void> {
    const reader = socket.readable.getReader()
    for (let read = await reader.read(); !read.done; read = await reader.read()) {
      this.#report(id, this.#engine.socket_received, read.value)
    }
  }

  #report(id: number, event: Exports['socket_ended'], bytes: Uint8Array = NOTHING): void {
    if (!this.#open.has(id)) return
    this.#bytes(this.#engine.reserve(bytes.length), bytes.length).set(bytes)
    event(id, bytes.length)
    this.#onEvent()
  }

  #bytes(at: number, length: number): Uint8Array {
    return new Uint8Array(this.#engine.memory.buffer, at, length)
  }
}
