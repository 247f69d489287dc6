// Runs a Worker in workerd. It is bundled much as by wrangler, which `make test-bundlers` tries itself.
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Readable } from 'node:stream'

import { program, ROOT } from './runtimes.js'

export interface Setup {
  /** The Worker's file, from the root of the project. */
  readonly main: string
  readonly nodes: readonly string[]
  /** The binding and the class of its Durable Object. */
  readonly durable: readonly [string, string]
  /** Whom its sockets trust, in PEM. */
  readonly authority: string
}

export interface Workerd {
  /** The answer to a request; rejects where there is none in time, or its status is an error. */
  get(path: string): Promise<string>
  stop(): Promise<void>
}

/** The oldest date that docs/guides/node.md allows. */
const COMPATIBILITY_DATE = '2026-03-17'
const ANSWER_MAX_MS = 40_000

export async function startWorkerd(setup: Setup): Promise<Workerd> {
  const folder = mkdtempSync(join(tmpdir(), 'quorlock-workerd-'))
  bundle(setup.main, folder)
  writeFileSync(join(folder, 'config.capnp'), configOf(setup))
  const child = spawn(
    program('workerd'),
    ['serve', 'config.capnp', '--control-fd=3', '--verbose'],
    {
      cwd: folder,
      stdio: ['ignore', 'ignore', 'pipe', 'pipe'],
    },
  )
  const kill = (): boolean => child.kill('SIGKILL')
  process.once('exit', kill)
  let log = ''
  child.stderr?.on('data', (data: Buffer) => (log = (log + data.toString()).slice(-4_000)))
  const closed = once(child, 'close').then(() => {
    rmSync(folder, { recursive: true })
  })
  const listening = await Promise.race([once(child.stdio[3] as Readable, 'data'), closed])
  if (listening === undefined) throw new Error(`workerd did not start:\n${log}`)
  const { port } = JSON.parse(String(listening[0])) as { port: number }
  return {
    async get(path) {
      const response = await fetch(`http://127.0.0.1:${port}${path}`, {
        // Or workerd may close an idle connection just as it is used again.
        headers: { connection: 'close' },
        signal: AbortSignal.timeout(ANSWER_MAX_MS),
      })
      const text = await response.text()
      if (!response.ok) throw new Error(`${text}\n${log}`)
      return text
    },
    stop() {
      kill()
      return closed
    },
  }
}

function bundle(main: string, folder: string): void {
  execFileSync(program('esbuild'), [
    join(ROOT, main),
    '--bundle',
    '--format=esm',
    '--log-level=warning',
    '--conditions=workerd,worker,browser',
    ...['node:*', 'cloudflare:*', '*.wasm'].map((name) => `--external:${name}`),
    '--banner:js=const require = (name) => process.getBuiltinModule(name);',
    `--outfile=${join(folder, 'worker.mjs')}`,
  ])
  copyFileSync(join(ROOT, 'bindings-node/native/quorlock.wasm'), join(folder, 'quorlock.wasm'))
}

/** The Worker reaches loopback only. */
function configOf({ nodes, durable: [binding, className], authority }: Setup): string {
  return `
    using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      # The optimizing compilers may keep an object or two, which a test would take for a leak.
      v8Flags = ["--expose-gc", "--no-maglev", "--max-optimized-bytecode-size=0"],
      sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "main")],
      services = [
        (name = "internet", network = (
          allow = ["127.0.0.1/32"],
          tlsOptions = (trustedCertificates = [${JSON.stringify(authority)}]),
        )),
        (name = "main", worker = (
          compatibilityDate = "${COMPATIBILITY_DATE}",
          compatibilityFlags = ["nodejs_compat"],
          modules = [
            (name = "worker.mjs", esModule = embed "worker.mjs"),
            (name = "quorlock.wasm", wasm = embed "quorlock.wasm"),
          ],
          bindings = [
            (name = "QUORLOCK_NODES", text = "${nodes.join()}"),
            (name = "${binding}", durableObjectNamespace = "${className}"),
          ],
          durableObjectNamespaces = [(className = "${className}", uniqueKey = "test")],
          durableObjectStorage = (inMemory = void),
        )),
      ],
    );`
}
