import { Buffer } from 'node:buffer'
import { createPrivateKey, X509Certificate } from 'node:crypto'
import net from 'node:net'
import tls from 'node:tls'

import { whyNoConnection, whyNoTls } from './failures.js'
import type { Exports, Network } from './host.js'
import { secureContextOf } from './trust.js'

/** Whom to trust, and what to show. */
interface TlsTerms {
  readonly server: string
  readonly names: readonly string[]
  readonly ca: string | null
  readonly cert: string | null
  readonly key: string | null
  readonly verify: boolean
}

/** A connection that was silent for so long says that it is there. */
const IDLE_MAX_MS = 60_000

/** Others imitate `node:net`, and are asked only for what every program uses. */
const IS_NODE = !('Deno' in globalThis || 'Bun' in globalThis)

const INBOX_BYTES = 16 * 1024

const encoder = new TextEncoder()
const decoder = new TextDecoder()

/** Node's sockets for the module, by numbers that it gives them. */
export class Sockets implements Network {
  /** Something happened that the engine has to look at. */
  readonly #happened: () => void
  readonly #open = new Map<number, net.Socket>()
  #engine!: Exports
  #inbox: Uint8Array | undefined

  readonly imports = {
    connect: (number: number, at: number, length: number, port: number): void => {
      const name = this.#text(at, length)
      // This saves a buffer and a stream's events for each read. With TLS the secured socket emits `data` itself.
      const onread = {
        buffer: (this.#inbox ??= new Uint8Array(INBOX_BYTES)),
        callback: (read: number, bytes: Uint8Array) => socket.emit('data', bytes.subarray(0, read)),
      }
      const to = port === 0 ? { path: name } : { host: name, port, noDelay: true }
      const socket: net.Socket = net.connect(IS_NODE ? { ...to, onread } : to)
      socket.setKeepAlive(true, IDLE_MAX_MS)
      this.#open.set(number, socket)
      this.#listen(number, socket, 'connect', whyNoConnection)
    },
    secure: (number: number, at: number, length: number): void => {
      const plain = this.#open.get(number)
      if (plain === undefined) return
      const terms = JSON.parse(this.#text(at, length)) as TlsTerms
      plain.removeAllListeners()
      // Whatever goes wrong is told by the secured one.
      plain.on('error', () => undefined)
      try {
        const socket = tls.connect({ socket: plain, ...sessionOf(terms) })
        this.#open.set(number, socket)
        this.#listen(number, socket, 'secureConnect', whyNoTls)
      } catch (error) {
        // OpenSSL refuses what the terms say.
        plain.destroy(error as Error)
        this.#listen(number, plain, 'connect', whyNoTls)
      }
    },
    write: (number: number, at: number, length: number): number => {
      // A copy: the memory may grow and move before the bytes are gone. Node's pool saves an allocation.
      const bytes = Buffer.from(new Uint8Array(this.#engine.memory.buffer, at, length))
      return this.#open.get(number)?.write(bytes) === false ? 0 : 1
    },
    close: (number: number): void => {
      const socket = this.#open.get(number)
      this.#open.delete(number)
      socket?.destroy()
    },
    objection: (at: number, length: number): number =>
      objectionTo(JSON.parse(this.#text(at, length)) as TlsTerms),
  }

  constructor(happened: () => void) {
    this.#happened = happened
  }

  /** The exports of the module that has these imports. */
  serve(engine: Exports): void {
    this.#engine = engine
  }

  get isInUse(): boolean {
    return this.#open.size > 0
  }

  closeAll(): void {
    for (const number of this.#open.keys()) this.imports.close(number)
  }

  #listen(
    number: number,
    socket: net.Socket,
    ready: 'connect' | 'secureConnect',
    why: (error: NodeJS.ErrnoException) => string,
  ): void {
    const tell = (event: (number: number, length: number) => void, bytes: Uint8Array): void => {
      if (this.#open.get(number) !== socket) return
      const at = this.#engine.room(bytes.length)
      new Uint8Array(this.#engine.memory.buffer, at, bytes.length).set(bytes)
      event(number, bytes.length)
      this.#happened()
    }
    const end = (words: string): void => {
      tell(this.#engine.socket_ended, encoder.encode(words))
    }
    // Only pending calls keep a process alive.
    socket.unref()
    socket.on(ready, () => {
      const { address, port } = socket.address() as Partial<net.AddressInfo>
      const own =
        address === undefined
          ? ''
          : net.isIPv6(address)
            ? `[${address}]:${port}`
            : `${address}:${port}`
      tell(this.#engine.socket_ready, encoder.encode(own))
    })
    socket.on('data', (bytes: Uint8Array) => {
      tell(this.#engine.socket_received, bytes)
    })
    socket.on('drain', () => {
      tell(this.#engine.socket_drained, new Uint8Array())
    })
    socket.on('error', (error: NodeJS.ErrnoException) => {
      end(why(error))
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

/** A session on these terms. A certificate for one of the names is as good as one for the server. */
function sessionOf(terms: TlsTerms): tls.ConnectionOptions {
  const { server, names, ca, cert, key, verify } = terms
  const options: tls.SecureContextOptions = {
    ...(ca !== null && { ca: [...tls.rootCertificates, ca] }),
    ...(cert !== null && { cert }),
    ...(key !== null && { key }),
    minVersion: 'TLSv1.2',
  }
  return {
    ...(net.isIP(server) === 0 && { servername: server }),
    // Deno and Bun have their own stores, and Deno would ask for permission to read the machine's.
    ...(IS_NODE && verify ? { secureContext: secureContextOf(options, ca) } : options),
    rejectUnauthorized: verify,
    checkServerIdentity: (_, certificate) => {
      const wrong = [server, ...names].map((name) => tls.checkServerIdentity(name, certificate))
      return wrong.includes(undefined) ? undefined : wrong[0]
    },
  }
}

/** What is wrong with the certificates and the key, by the numbers that the module has for it; 0 for nothing. */
function objectionTo({ ca, cert, key }: TlsTerms): number {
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
    // OpenSSL wants more of a certificate than that it can be read, such as a key of some length.
    tls.createSecureContext({ cert, key })
    return 0
  } catch {
    return 2
  }
}
