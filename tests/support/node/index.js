'use strict'
// Real servers as children of the test: on loopback, in memory, ended with the process that started
// them. Where the binaries come from is scripts/fetch-servers.sh's business.
const assert = require('node:assert/strict')
const { spawn } = require('node:child_process')
const { randomInt, randomUUID } = require('node:crypto')
const { createSocket } = require('node:dgram')
const { once } = require('node:events')
const { existsSync } = require('node:fs')
const { createServer, connect } = require('node:net')
const { tmpdir } = require('node:os')
const { join, resolve } = require('node:path')

require('./clean-environment.js')

const ROOT = resolve(__dirname, '../../..')

/** Each kind of server: the variable that names its program, and its name in .venv/servers. */
const KINDS = {
  'Valkey 9': ['QUORLOCK_VALKEY_SERVER', 'valkey-server'],
  'Redis 8': ['QUORLOCK_REDIS82_SERVER', 'redis-server-8.2'],
  'Redis 6.2': ['QUORLOCK_REDIS62_SERVER', 'redis-server-6.2'],
}

const IS_LONG = Boolean(process.env.QUORLOCK_LONG)

function long(reason) {
  return { skip: !IS_LONG && `long: ${reason}` }
}

function binary(kind) {
  const isDefault = kind === 'Valkey 9'
  assert.ok(isDefault || IS_LONG, `${kind} requires QUORLOCK_LONG=1. Mark the test with long().`)
  const [variable, name] = KINDS[kind]
  const given = process.env[variable]
  if (given) return given
  const found = join(ROOT, '.venv/servers', name)
  const target = isDefault ? 'setup' : 'install-servers'
  if (!existsSync(found)) throw new Error(`${found} does not exist. Run make ${target}.`)
  return found
}

/**
 * Returns an unused TCP port, and reserves it until this process exits, so that no other test can take the port of a
 * stopped server. As in tests/support/src/port.rs, the reservation is a UDP socket with the same port number.
 */
async function freePort(attemptsLeft = 100) {
  const port = randomInt(15_000, 32_000)
  const reservation = createSocket('udp4')
  try {
    const bound = once(reservation, 'listening')
    reservation.bind(port, '127.0.0.1')
    await bound
    const probe = createServer((socket) => socket.destroy()).listen(port, '127.0.0.1')
    await once(probe, 'listening')
    await once(probe.close(), 'close')
  } catch (error) {
    reservation.close()
    if (error.code !== 'EADDRINUSE' || attemptsLeft === 1) throw error
    return freePort(attemptsLeft - 1)
  }
  reservation.unref()
  return port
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

module.exports = { IS_LONG, long, startServers, waitUntil }
