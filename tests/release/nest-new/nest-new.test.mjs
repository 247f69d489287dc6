// Adds billing.module.ts to the project that `nest new` has generated in `app`, and runs two replicas.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { copyFileSync, existsSync, globSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { createInterface } from 'node:readline'
import { after, before, test } from 'node:test'

import { startServers, waitUntil } from '../../support/node/index.js'

/** Longer than the one second for which a shutdown waits for work that it does not track. */
const LONG_WORK_MS = 3_000

// The project includes `@nestjs/observe`. This server replaces its collector, and is also the proxy
// for all other hosts. It forwards nothing.
const collector = createServer((request, response) =>
  request.resume().on('end', () => response.end()),
)
const outsideHosts = []
collector.on('connect', (request, socket) => {
  outsideHosts.push(request.url)
  socket.destroy()
})
let environment

/** Replaces `pattern` in a generated file, unless an earlier run has already added `marker`. */
function edit(file, marker, pattern, replacement) {
  const code = readFileSync(file, 'utf8')
  if (code.includes(marker)) return
  assert.match(code, pattern, `nest new now generates a different ${file}`)
  writeFileSync(file, code.replace(pattern, replacement))
}

function assertCollectorIsConfigurable() {
  const observe = 'app/node_modules/@nestjs/observe'
  if (!existsSync(observe)) return
  const sources = globSync(`${observe}/dist/**/*.js`).map((file) => readFileSync(file, 'utf8'))
  assert.ok(
    sources.some((code) => code.includes('process.env.OBSERVE_ENDPOINT')),
    '@nestjs/observe no longer reads OBSERVE_ENDPOINT. Point it at the test collector in another way.',
  )
}

before(async () => {
  assertCollectorIsConfigurable()
  await once(collector.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${collector.address().port}`
  environment = {
    ...process.env,
    NODE_TEST_CONTEXT: undefined,
    OBSERVE_ENDPOINT: url,
    NODE_USE_ENV_PROXY: '1',
    ...{ http_proxy: url, https_proxy: url, no_proxy: '127.0.0.1' },
    ...{ HTTP_PROXY: url, HTTPS_PROXY: url, NO_PROXY: '127.0.0.1' },
  }

  copyFileSync('billing.module.ts', 'app/src/billing.module.ts')
  const imported = "import { BillingModule } from './billing.module.js'\n"
  edit('app/src/app.module.ts', imported, /^[^]*?imports: \[/, `${imported}$&BillingModule,`)
  const listen = `app.enableShutdownHooks()
    await app.listen(0, '127.0.0.1')
    console.log(JSON.stringify({ step: 'listening', url: await app.getUrl(), pid: process.pid }))`
  edit('app/src/main.ts', listen, /await app\.listen\(.*/, listen)
  execFileSync('npm', ['run', 'build'], { cwd: 'app', env: environment, stdio: 'inherit' })
})

after(() => {
  collector.close()
  assert.deepEqual(outsideHosts, [])
})

/** Starts two replicas. Returns them, and the list to which their steps are appended. */
async function deploy(t, variables) {
  const [server] = await startServers(1)
  const env = { ...environment, LOCK_NODES: server.url, ...variables }
  const events = []
  const children = [0, 1].map(() =>
    spawn(process.execPath, ['dist/main'], {
      cwd: 'app',
      env,
      stdio: ['ignore', 'pipe', 'inherit'],
    }),
  )
  t.after(async () => {
    for (const child of children) child.kill('SIGKILL')
    await server.stop()
  })
  const start = async (child) => {
    let isClosed = false
    child.on('close', () => (isClosed = true))
    createInterface(child.stdout).on('line', (line) => {
      if (line.startsWith('{"step"')) events.push(JSON.parse(line))
      else console.log(line)
    })
    const { url, pid } = await waitUntil('the replica listens', () =>
      events.find(({ step, pid }) => step === 'listening' && pid === child.pid),
    )
    return {
      pid,
      post: async (path) => (await fetch(url + path, { method: 'POST' })).status,
      terminate: () => child.kill('SIGTERM') && waitUntil('the replica exits', () => isClosed),
    }
  }
  return { replicas: await Promise.all(children.map(start)), events }
}

const stepsOf = (events, job) => events.filter((event) => event.job === job).map(({ step }) => step)
const finishedIn = (events) => events.filter(({ step }) => step === 'finished')

test('each firing runs on one replica', async (t) => {
  const { events } = await deploy(t, { TIMER: 'on', WORK_MS: '10' })
  const earlier = events.length
  await waitUntil('five firings have finished', () => finishedIn(events.slice(earlier)).length >= 5)
  for (const { job } of finishedIn(events))
    assert.deepEqual(stepsOf(events, job), ['started', 'finished'])
})

test('a shutdown lets a scheduled method finish, and no replica repeats the firing', async (t) => {
  const { replicas, events } = await deploy(t, { TIMER: 'on', WORK_MS: String(LONG_WORK_MS) })
  const earlier = events.length
  const { job, pid } = await waitUntil('a firing starts', () =>
    events.slice(earlier).find(({ step }) => step === 'started'),
  )
  await replicas.find((replica) => replica.pid === pid).terminate()
  await waitUntil('the other replica has finished a later firing', () =>
    finishedIn(events).some((event) => event.pid !== pid && event.job > job),
  )
  assert.deepEqual(stepsOf(events, job), ['started', 'finished'])
})

for (const [caller, path] of [
  ['a request', '/invoices/42'],
  ['background work', '/invoices/42/background'],
]) {
  test(`a shutdown keeps the lock of ${caller} until the method has finished`, async (t) => {
    const { replicas, events } = await deploy(t, { WORK_MS: String(LONG_WORK_MS) })
    const [leaving, staying] = replicas
    const status = leaving.post(path)
    await waitUntil('the method starts', () => stepsOf(events, '42').length > 0)
    const exited = leaving.terminate()
    assert.equal(await staying.post('/invoices/42'), 409)
    await exited
    assert.equal(await status, 201)
    assert.deepEqual(stepsOf(events, '42'), ['started', 'finished'])
    assert.equal(await staying.post('/invoices/42'), 201)
  })
}
