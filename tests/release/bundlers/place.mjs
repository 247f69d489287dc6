// A clean folder in which a tool is installed, and runs.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { setTimeout as later } from 'node:timers/promises'

const COMMAND_MS_MAX = 300_000
const SERVER_MS_MAX = 30_000

export class Place {
  #root = mkdtempSync(join(tmpdir(), 'quorlock-tool-'))
  path = join(this.#root, 'work')
  #environment = {
    ...process.env,
    PATH: `${join(this.path, 'node_modules/.bin')}:${join(this.#root, 'tool/node_modules/.bin')}:${process.env.PATH}`,
    HOSTNAME: '127.0.0.1',
    NO_COLOR: '1',
    // Nothing but packages is asked for outside, and caches go with the folder.
    DO_NOT_TRACK: '1',
    NEXT_TELEMETRY_DISABLED: '1',
    YARN_ENABLE_TELEMETRY: '0',
    DENO_NO_UPDATE_CHECK: '1',
    WRANGLER_SEND_METRICS: 'false',
    WRANGLER_SEND_ERROR_REPORTS: 'false',
    // The banner is what checks for updates.
    WRANGLER_HIDE_BANNER: 'true',
    CLOUDFLARE_CF_FETCH_ENABLED: 'false',
    XDG_CONFIG_HOME: join(this.#root, 'config'),
    DENO_DIR: join(this.#root, 'deno'),
    YARN_GLOBAL_FOLDER: join(this.#root, 'yarn'),
    YARN_CACHE_FOLDER: join(this.#root, 'yarn-cache'),
    BUN_INSTALL_CACHE_DIR: join(this.#root, 'bun'),
  }

  /**
   * @param {Record<string, string>} [files] their texts by their paths
   */
  write(files = {}, path = this.path) {
    for (const [name, text] of Object.entries(files)) {
      mkdirSync(dirname(join(path, name)), { recursive: true })
      writeFileSync(join(path, name), text)
    }
  }

  /**
   * Installs `packages` where `run` finds their programs: beside what is used, or apart from it.
   * @param {string[]} packages
   */
  async install(packages, isApart = false) {
    const path = isApart ? join(this.#root, 'tool') : this.path
    this.write({ 'package.json': '{ "private": true }' }, path)
    const install = 'npm install --no-audit --no-fund --prefer-offline'
    await this.finish(`${install} ${packages.join(' ')}`, path)
  }

  /**
   * Copies what was made to where nothing is around it. Returns its new path.
   * @param {string} made
   */
  move(made) {
    const moved = join(this.#root, 'moved')
    rmSync(moved, { recursive: true, force: true })
    cpSync(join(this.path, made), moved, { recursive: true })
    return moved
  }

  /**
   * Runs a command, which must not fail.
   * @param {string} command
   */
  async finish(command, cwd = this.path) {
    const { status, said } = await this.run(command, cwd)
    if (status !== 0) throw new Error(`${command} ended with ${status}:\n${said}`)
  }

  /**
   * Runs a command to its end. Returns how it ended and what it said.
   * @param {string} command
   */
  async run(command, cwd = this.path) {
    const program = this.#start(command, cwd)
    const timer = setTimeout(program.end, COMMAND_MS_MAX)
    const status = await program.closed
    clearTimeout(timer)
    return { status, said: program.said() }
  }

  /**
   * Runs a server until it has answered. Returns its answer and what it said.
   * @param {string} command
   * @param {string} page
   */
  async ask(command, page, cwd = this.path) {
    const probe = createServer().listen(0, '127.0.0.1')
    await once(probe, 'listening')
    const { port } = /** @type {import('node:net').AddressInfo} */ (probe.address())
    probe.close()
    const program = this.#start(command, cwd, { PORT: `${port}` })
    let answer = 'no answer'
    for (const end = Date.now() + SERVER_MS_MAX; Date.now() < end && program.isRunning();) {
      try {
        answer = await (await fetch(`http://127.0.0.1:${port}${page}`)).text()
        break
      } catch {
        await later(100)
      }
    }
    program.end()
    await program.closed
    return `${answer}\n${program.said()}`
  }

  /**
   * Starts a command in a process group of its own, which `end` ends as one.
   * @param {string} command
   * @param {string} cwd
   */
  #start(command, cwd, more = {}) {
    const env = { ...this.#environment, ...more }
    const child = spawn(command, { cwd, env, shell: true, detached: true })
    child.stdin.end()
    let said = ''
    for (const stream of [child.stdout, child.stderr]) {
      stream.setEncoding('utf8').on('data', (text) => (said += text))
    }
    const isRunning = () => child.exitCode === null && child.signalCode === null
    return {
      closed: once(child, 'close').then(([status]) => status),
      end() {
        if (child.pid && isRunning()) process.kill(-child.pid)
      },
      isRunning,
      said: () => said,
    }
  }

  remove() {
    rmSync(this.#root, { recursive: true, force: true })
  }
}
