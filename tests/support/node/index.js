'use strict'
// Real servers as children of the test: on loopback, in memory, ended with the process that started
// them. Where the binaries come from is scripts/fetch-servers.sh's business.
const assert = require('node:assert/strict')
const { spawn } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const { existsSync } = require('node:fs')
const { createServer, connect } = require('node:net')
const { tmpdir } = require('node:os')
const { join, resolve } = require('node:path')

const ROOT = resolve(__dirname, '../../..')

/** Each kind of server: the variable that names its program, and its name in .venv/servers. */
const KINDS = {
  'Valkey 9': ['QUORLOCK_VALKEY_SERVER', 'valkey-server'],
  'Redis 8': ['QUORLOCK_REDIS82_SERVER', 'redis-server-8.2'],
  'Redis 6.2': ['QUORLOCK_REDIS62_SERVER', 'redis-server-6.2'],
}

function binary(kind) {
  const [variable, name] = KINDS[kind]
  const given = process.env[variable]
  if (given) return given
  const found = join(ROOT, '.venv/servers', name)
  if (!existsSync(found)) throw new Error(`no ${kind} in .venv: run make setup`)
  return found
}

function freePort() {
  return new Promise((resolve, reject) => {
    const server = createServer()
    server.on('error', reject)
    server.listen(0, '127.0.0.1', () => {
      const { port } = server.address()
      server.close(() => resolve(port))
    })
  })
}

async function waitUntil(description, condition, limitMs = 30_000) {
  const deadline = performance.now() + limitMs
  for (let delayMs = 1; ; delayMs = Math.min(delayMs + 1, 20)) {
    const result = await condition()
    if (result) return result
    assert.ok(performance.now() < deadline, `timed out waiting until ${description}`)
    await new Promise((resolve) => setTimeout(resolve, delayMs))
  }
}

/** Returns true if the server with this `dbfilename` listens on the port. */
function answers(port, fileName) {
  return new Promise((resolve) => {
    const socket = connect({ port, host: '127.0.0.1', timeout: 1_000 })
    const over = (answered) => {
      socket.destroy()
      resolve(answered)
    }
    socket.on('connect', () => socket.write('CONFIG GET dbfilename\r\n'))
    socket.on('data', (reply) => over(reply.includes(fileName)))
    socket.on('timeout', () => over(false))
    socket.on('error', () => over(false))
  })
}

/** One server. */
class Server {
  #child
  constructor(child, port) {
    this.#child = child
    this.port = port
    this.pid = child.pid
    this.url = `redis://127.0.0.1:${port}`
  }
  /** Keeps the server from answering, or lets it go on. */
  pause() {
    this.#child.kill('SIGSTOP')
  }
  resume() {
    this.#child.kill('SIGCONT')
  }
  /** Ends the server, and resolves when it is gone. */
  async stop() {
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) return
    const over = new Promise((resolve) => this.#child.once('exit', resolve))
    // Started without keeping the process alive; waiting for its end does.
    this.#child.ref()
    this.#child.kill('SIGKILL')
    await over
  }
}

/** Another process can bind a free port first. The server then exits, and starts on another port. */
async function startServer(kind, portsLeft = 10) {
  assert.ok(portsLeft > 0, `${binary(kind)} failed to start`)
  const port = await freePort()
  const fileName = `${randomUUID()}.rdb`
  const options = ['--port', port, '--bind', '127.0.0.1', '--save', '', '--appendonly', 'no']
  const child = spawn(binary(kind), [...options, '--dbfilename', fileName].map(String), {
    stdio: 'ignore',
    cwd: tmpdir(),
  })
  child.unref()
  const end = () => child.kill('SIGKILL')
  process.once('exit', end)
  child.once('exit', () => process.removeListener('exit', end))
  const hasExited = () => child.exitCode !== null
  await waitUntil(`port ${port} responds`, () => hasExited() || answers(port, fileName))
  return hasExited() ? startServer(kind, portsLeft - 1) : new Server(child, port)
}

/** Starts `count` servers. */
async function startServers(count, kind = 'Valkey 9') {
  return Promise.all(Array.from({ length: count }, () => startServer(kind)))
}

module.exports = { startServers, waitUntil }
