/**
 * Provides the WebAssembly engine with TCP, Unix and TLS sockets from `node:net` and `node:tls`.
 *
 * The module calls `imports` to open, write and close sockets, and chooses an id for each. Events go back through its
 * `socket_*` exports. Node.js performs the TLS handshake, so the module contains no TLS code.
 */

import { Buffer } from 'node:buffer'
import { createPrivateKey, X509Certificate } from 'node:crypto'
import net from 'node:net'
import tls from 'node:tls'

import { connectFailureOf, tlsFailureOf } from './socket-errors.js'
import type { Exports, Network } from './host.js'
import { secureContextOf } from './trust.js'

/** The TLS settings that the module sends: the accepted server names, the CA, and the client certificate. */
interface TlsSettings {
  readonly server: string
  readonly names: readonly string[]
  readonly ca: string | null
  readonly cert: string | null
  readonly key: string | null
  readonly verify: boolean
}

/** The idle time before the first TCP keepalive probe. */
const KEEPALIVE_DELAY_MS = 60_000

/** Deno and Bun emulate `node:net`, so only its most common features are used there. */
const IS_NODE = !('Deno' in globalThis || 'Bun' in globalThis)

const READ_BUFFER_BYTES = 16 * 1024

const encoder = new TextEncoder()
const decoder = new TextDecoder()

/** The open sockets of one module instance, by id. */
export class Sockets implements Network {
  /** Schedules a turn of the engine after a socket event. */
  readonly #onEvent: () => void
  readonly #open = new Map<number, net.Socket>()
  #engine!: Exports
  #readBuffer: Uint8Array | undefined

  readonly imports = {
    connect: (id: number, at: number, length: number, port: number): void => {
      const name = this.#text(at, length)
      // `onread` avoids a buffer allocation and stream overhead for each read. A TLS socket emits `data` itself.
      const onread = {
        buffer: (this.#readBuffer ??= new Uint8Array(READ_BUFFER_BYTES)),
        callback: (read: number, bytes: Uint8Array) => socket.emit('data', bytes.subarray(0, read)),
      }
      const to = port === 0 ? { path: name } : { host: name, port, noDelay: true }
      const socket: net.Socket = net.connect(IS_NODE ? { ...to, onread } : to)
      socket.setKeepAlive(true, KEEPALIVE_DELAY_MS)
      this.#open.set(id, socket)
      this.#listen(id, socket, 'connect', connectFailureOf)
    },
    secure: (id: number, at: number, length: number): void => {
      const plain = this.#open.get(id)
      if (plain === undefined) return
      const settings = JSON.parse(this.#text(at, length)) as TlsSettings
      plain.removeAllListeners()
      // From now on, the TLS socket reports all errors.
      plain.on('error', () => undefined)
      try {
        const socket = tls.connect({ socket: plain, ...tlsOptionsOf(settings) })
        this.#open.set(id, socket)
        this.#listen(id, socket, 'secureConnect', tlsFailureOf)
      } catch (error) {
        // OpenSSL rejected the TLS settings.
        plain.destroy(error as Error)
        this.#listen(id, plain, 'connect', tlsFailureOf)
      }
    },
    write: (id: number, at: number, length: number): number => {
      // Copy the bytes, because the module's memory may move before they are sent. `Buffer.from` uses Node's pool.
      const bytes = Buffer.from(new Uint8Array(this.#engine.memory.buffer, at, length))
      return this.#open.get(id)?.write(bytes) === false ? 0 : 1
    },
    close: (id: number): void => {
      const socket = this.#open.get(id)
      this.#open.delete(id)
      socket?.destroy()
    },
    objection: (at: number, length: number): number =>
      validateTls(JSON.parse(this.#text(at, length)) as TlsSettings),
  }

  constructor(onEvent: () => void) {
    this.#onEvent = onEvent
  }

  /** Supplies the module's exports, which exist only after it has been instantiated with `imports`. */
  attach(engine: Exports): void {
    this.#engine = engine
  }

  get isInUse(): boolean {
    return this.#open.size > 0
  }

  closeAll(): void {
    for (const id of this.#open.keys()) this.imports.close(id)
  }

  #listen(
    id: number,
    socket: net.Socket,
    ready: 'connect' | 'secureConnect',
    classify: (error: NodeJS.ErrnoException) => string,
  ): void {
    const report = (event: (id: number, length: number) => void, bytes: Uint8Array): void => {
      if (this.#open.get(id) !== socket) return
      const at = this.#engine.reserve(bytes.length)
      new Uint8Array(this.#engine.memory.buffer, at, bytes.length).set(bytes)
      event(id, bytes.length)
      this.#onEvent()
    }
    const end = (keyword: string): void => {
      report(this.#engine.socket_ended, encoder.encode(keyword))
    }
    // Only pending calls keep a process alive.
    socket.unref()
    socket.on(ready, () => {
      const { address, port } = socket.address() as Partial<net.AddressInfo>
      const localAddress =
        address === undefined
          ? ''
          : net.isIPv6(address)
            ? `[${address}]:${port}`
            : `${address}:${port}`
      report(this.#engine.socket_ready, encoder.encode(localAddress))
    })
    socket.on('data', (bytes: Uint8Array) => {
      report(this.#engine.socket_received, bytes)
    })
    socket.on('drain', () => {
      report(this.#engine.socket_drained, new Uint8Array())
    })
    socket.on('error', (error: NodeJS.ErrnoException) => {
      end(classify(error))
    })
    socket.on('end', () => {
      end('')
    })
    socket.on('close', () => {
      end('')
    })
  }

  #text(at: number, length: number): string {
    return decoder.decode(new Uint8Array(this.#engine.memory.buffer, at, length))
  }
}

/** Returns the options for `tls.connect`. The certificate may match either `server` or one of `names`. */
function tlsOptionsOf(settings: TlsSettings): tls.ConnectionOptions {
  const { server, names, ca, cert, key, verify } = settings
  const options: tls.SecureContextOptions = {
    ...(ca !== null && { ca: [...tls.rootCertificates, ca] }),
    ...(cert !== null && { cert }),
    ...(key !== null && { key }),
    minVersion: 'TLSv1.2',
  }
  return {
    ...(net.isIP(server) === 0 && { servername: server }),
    // Deno and Bun have their own CA stores, and Deno would prompt for permission to read the system's.
    ...(IS_NODE && verify ? { secureContext: secureContextOf(options, ca) } : options),
    rejectUnauthorized: verify,
    checkServerIdentity: (_, certificate) => {
      const errors = [server, ...names].map((name) => tls.checkServerIdentity(name, certificate))
      return errors.includes(undefined) ? undefined : errors[0]
    },
  }
}

/**
 * Validates the TLS settings. Returns 0 if they are valid, 1 for an invalid CA, 2 for an invalid certificate, 3 for an
 * invalid key, and 4 for a key that does not match the certificate.
 */
function validateTls({ ca, cert, key }: TlsSettings): number {
  const isCertificate = (pem: string): boolean => {
    try {
      return new X509Certificate(pem).raw.length > 0
    } catch {
      return false
    }
  }
  if (ca !== null && !isCertificate(ca)) return 1
  if (cert === null || key === null) return 0
  if (!isCertificate(cert)) return 2
  try {
    if (!new X509Certificate(cert).checkPrivateKey(createPrivateKey(key))) return 4
  } catch {
    return 3
  }
  try {
    // OpenSSL also rejects some certificates that can be parsed, such as one with a short key.
    tls.createSecureContext({ cert, key })
    return 0
  } catch {
    return 2
  }
}
