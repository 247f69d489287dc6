// Runs a BullMQ publisher and worker for each line of settings on standard input.
// protocol.py describes the events that an actor reports.
const { createRequire } = require('node:module')
const { connect } = require('node:net')
const { join } = require('node:path')
const { createInterface } = require('node:readline')

const load = createRequire(join(process.env.CRASHES_ROOT, 'package.json'))
const { Queue, Worker } = load('bullmq')
const Redis = load('ioredis')
const { Client } = load('quorlock')
const { addLocked, addLockedBulk, lockedProcessor } = load('quorlock/bullmq')

const QUEUE = 'payments'
const JOB_OPTIONS = { attempts: 20, backoff: 10 }
const RETENTION_MS = 86_400_000
const POLL_MS = 100

class Actor {
  #isDead = false
  #replies = []

  constructor(settings) {
    this.settings = settings
    this.hasTicket = ['ticket', 'once', 'both'].includes(settings.lock)
    this.sweep = connect({ path: settings.socket, allowHalfOpen: true }).on('error', ignore)
    this.sweep.write(
      `${JSON.stringify([settings.id, settings.is_dedicated ? process.pid : null])}\n`,
    )
    createInterface(this.sweep)
      .on('line', (line) => this.#replies.shift()(JSON.parse(line)))
      .on('close', () => void this.close())
  }

  /** Follows the sweep's commands. */
  async run() {
    const { broker, lock, nodes, ttl_ms: ttlMs } = this.settings
    this.redis = new Redis(broker, {
      maxRetriesPerRequest: null,
      retryStrategy: () => (this.#isDead ? null : POLL_MS),
    }).on('error', ignore)
    this.queue = new Queue(QUEUE, { connection: this.redis }).on('error', ignore)
    if (lock !== 'plain') this.client = new Client(nodes, { ttlMs, fencing: 'required' })
    await Promise.all([this.queue.waitUntilReady(), this.client?.health()])
    if ((await this.publishOnRequest(await this.ask('ready'))) === 'drain') {
      await this.recover()
      await this.reportIfDrained()
    }
    await this.work()
  }

  /** Reports an event, and returns the sweep's reply. A dead actor gets no reply. */
  ask(event, value = null) {
    if (!this.#isDead) this.sweep.write(`${JSON.stringify([event, value])}\n`)
    return new Promise((resolve) => this.#replies.push(resolve))
  }

  /** Publishes until the sweep sends another command, and returns that command. */
  async publishOnRequest(command) {
    while (command === 'publish') {
      const result = await this.publish().then((job) => (job ? 'job' : 'duplicate'), String)
      command = await this.ask('published', result)
    }
    return command
  }

  async publish() {
    if (this.settings.batch) return this.publishBatch()
    if (!this.hasTicket) return this.queue.add('charge', {}, JOB_OPTIONS)
    const lock = this.onceLock() ?? this.client.mutex(this.settings.name)
    const options = { job: JOB_OPTIONS, ttlMs: this.settings.ticket_ttl_ms }
    return addLocked(this.queue, lock, 'charge', {}, options)
  }

  /** Returns whether a job was published. Throws if a row has failed. */
  async publishBatch() {
    // Concurrent sends can share one write, which would leave no point between two jobs.
    const add = this.queue.add.bind(this.queue)
    let previous = Promise.resolve()
    this.queue.add = (...args) => (previous = previous.then(() => add(...args)))
    const jobs = this.settings.batch.map((name) => ({
      lock: this.client.once(name, RETENTION_MS),
      name: 'charge',
      data: {},
      opts: JOB_OPTIONS,
    }))
    const results = await addLockedBulk(this.queue, jobs, { ttlMs: this.settings.ticket_ttl_ms })
    return results.some(({ status }) => status === 'published')
  }

  onceLock() {
    const { lock, name } = this.settings
    const isOnce = ['once', 'once-key', 'both'].includes(lock)
    return isOnce ? this.client.once(name, RETENTION_MS) : undefined
  }

  async work() {
    const { account, is_victim: isVictim, lock, name } = this.settings
    // A victim uses the adapter's defaults, and a successor polls faster.
    const options = isVictim ? {} : { busyMs: POLL_MS }
    if (lock === 'both') options.key = () => account
    else if (!this.hasTicket) options.key = () => this.onceLock() ?? name
    const processor = this.client
      ? lockedProcessor(this.client, (_, guard) => this.charge(guard), options)
      : () => this.charge()
    this.worker = new ReportingWorker(QUEUE, processor, {
      connection: this.redis,
      autorun: false,
      lockDuration: 600_000,
      skipStalledCheck: isVictim,
      stalledInterval: POLL_MS,
      maxStalledCount: JOB_OPTIONS.attempts,
    })
    this.worker.actor = this
    await this.worker.on('error', ignore).run()
  }

  /** Charges the payment, and records it in a fenced transaction. */
  async charge(guard) {
    if ((await this.ask('started')) !== 'charge') throw new Error('the payment provider is busy')
    const name = guard?.resource ?? this.settings.name
    await this.ask('charged', name)
    await this.execute('BEGIN')
    try {
      const options = { dialect: 'sqlite', done: name }
      await guard?.fence((statement) => this.execute(statement), options)
    } catch (error) {
      await this.execute('ROLLBACK')
      // With a mutex, the ID is not the name of a run-once lock, so an uncaught error would fail the job.
      if (error.name === 'AlreadyDoneError' && !this.onceLock()) return
      throw error
    }
    await this.execute(`INSERT INTO payments VALUES ('${name}')`)
    await this.execute('COMMIT')
  }

  async execute(statement) {
    const error = await this.ask('sql', statement)
    if (error !== null) throw new Error(error)
  }

  /** Expires the dead victim's claim on its job, and the delay of a job that it has parked. */
  async recover() {
    for (const key of await this.redis.keys(`bull:${QUEUE}:*:lock`)) await this.redis.del(key)
    await this.queue.promoteJobs()
  }

  /** Pauses a successor while its queue is empty. */
  async reportIfDrained() {
    const pending = () =>
      this.queue.getJobCountByTypes('waiting', 'active', 'delayed', 'prioritized')
    while (!this.settings.is_victim && (await pending()) === 0) {
      await this.publishOnRequest(await this.ask('drained'))
    }
  }

  /** Frees the actor's resources. The proxy drops a victim's writes by now, as if it had been killed. */
  async close() {
    this.#isDead = true
    this.worker?.close(true).catch(ignore)
    this.queue?.close().catch(ignore)
    this.redis?.disconnect()
    await this.client?.close(0).catch(ignore)
    this.sweep.end()
  }
}

class ReportingWorker extends Worker {
  async processJob(job, token) {
    await this.actor.ask('delivered')
    await super.processJob(job, token, () => false)
    await this.actor.ask('settled')
    await this.actor.reportIfDrained()
  }
}

function ignore() {
  // Connection errors are the injected faults.
}

// The pending calls of a closed actor fail, which must not end the other actors.
process.on('unhandledRejection', (error) => console.error('unhandled rejection:', error))
createInterface(process.stdin)
  .on('line', (line) => {
    const actor = new Actor(JSON.parse(line))
    actor.run().catch((error) => actor.ask('crashed', String(error)))
  })
  .on('close', () => process.exit(0))
