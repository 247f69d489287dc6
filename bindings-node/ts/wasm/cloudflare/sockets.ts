import type { Exports, Network } from '../host.js'

/** What is used of a socket of `cloudflare:sockets`. */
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

/** With more than this unsent, the engine has to wait. */
const UNSENT_MAX_BYTES = 16_384

const NOTHING = new Uint8Array()
const encoder = new TextEncoder()
const decoder = new TextDecoder()

/** A Worker's sockets for the module, by numbers that it gives them. */
export class WorkerSockets implements Network {
  readonly #dial: Dial
  readonly #happened: () => void
  readonly #open = new Map<number, Connection>()
  #engine!: Exports

  readonly imports = {
    connect: (number: number, at: number, length: number, port: number): void => {
      const name = decoder.decode(this.#bytes(at, length))
      const hostname = name.includes(':') ? `[${name}]` : name
      const options = { secureTransport: 'starttls', allowHalfOpen: false } as const
      this.#begin(number, 'cannot connect', () => this.#dial({ hostname, port }, options))
    },
    // It takes no terms: `limits.ts` has refused all but the platform's own.
    secure: (number: number): void => {
      const plain = this.#open.get(number)?.socket
      if (plain !== undefined) this.#begin(number, 'TLS', () => plain.startTls())
    },
    write: (number: number, at: number, length: number): number => {
      const connection = this.#open.get(number)
      if (connection?.socket === undefined) return 1
      const ended = (): void => {
        this.#tell(number, this.#engine.socket_ended)
      }
      if (connection.writer === undefined) {
        connection.writer = connection.socket.writable.getWriter()
        // No sooner, because TLS cannot start on a socket that is being read. The client speaks first.
        this.#read(number, connection.socket).then(ended, ended)
      }
      connection.unsentBytes += length
      const isFull = connection.unsentBytes > UNSENT_MAX_BYTES
      // A copy: the memory may grow and move before the bytes are gone.
      connection.writer.write(this.#bytes(at, length).slice()).then(() => {
        connection.unsentBytes -= length
        if (isFull) this.#tell(number, this.#engine.socket_drained)
      }, ended)
      return isFull ? 0 : 1
    },
    close: (number: number): void => {
      const socket = this.#open.get(number)?.socket
      this.#open.delete(number)
      socket?.close().catch(() => undefined)
    },
    objection: (): number => 0,
  }

  constructor(dial: Dial, happened: () => void) {
    // The platform's function refuses to be called as a method of another object.
    this.#dial = (address, options) => dial(address, options)
    this.#happened = happened
  }

  serve(engine: Exports): void {
    this.#engine = engine
  }

  get isInUse(): boolean {
    return this.#open.size > 0
  }

  closeAll(): void {
    for (const number of this.#open.keys()) this.imports.close(number)
  }

  /** The platform has no codes for why a socket does not open, so `whyNot` stands for all reasons. */
  #begin(number: number, whyNot: string, open: () => Socket): void {
    const connection = this.#open.get(number) ?? { unsentBytes: 0 }
    this.#open.set(number, connection)
    // Even what `open` throws is told later: the module is in the middle of a turn.
    new Promise((resolve) => {
      connection.socket = open()
      resolve(connection.socket.opened)
    }).then(
      () => {
        this.#tell(number, this.#engine.socket_ready)
      },
      () => {
        this.#tell(number, this.#engine.socket_ended, encoder.encode(whyNot))
      },
    )
  }

  async #read(number: number, socket: Socket): Promise<void> {
    const reader = socket.readable.getReader()
    for (let read = await reader.read(); !read.done; read = await reader.read()) {
      this.#tell(number, this.#engine.socket_received, read.value)
    }
  }

  #tell(number: number, event: Exports['socket_ended'], bytes: Uint8Array = NOTHING): void {
    if (!this.#open.has(number)) return
    this.#bytes(this.#engine.room(bytes.length), bytes.length).set(bytes)
    event(number, bytes.length)
    this.#happened()
  }

  #bytes(at: number, length: number): Uint8Array {
    return new Uint8Array(this.#engine.memory.buffer, at, length)
  }
}
