// One replica of the NestJS application that nestjs.test.mjs deploys. It reports each job's start to its parent.
// Without `nodes`, it is a plain NestJS application that never loads Quorlock.
import 'reflect-metadata'

import { setTimeout as sleep } from 'node:timers/promises'

import { BullModule, Processor, WorkerHost } from '@nestjs/bullmq'
import { Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'

const STEP_MS = 500

const { connection, nodes, queues } = JSON.parse(process.argv[2])
const locks = nodes && {
  ...(await import('quorlock/nestjs')),
  ...(await import('quorlock/nestjs-bullmq')),
}

process.on('disconnect', () => process.exit(1))

/** Runs a job as a series of calls of `step`. */
async function run(job, step = (_, ms) => sleep(ms)) {
  process.send({ queue: job.queueName })
  for (let leftMs = job.data.ms; leftMs > 0; leftMs -= STEP_MS)
    await step(job.data.key, Math.min(leftMs, STEP_MS))
}

/**
 * Returns a processor that locks in the given style: with a ticket, with a key, or in a method that it calls.
 * The style `signal` has a key, and passes the job's signal to each step.
 */
function processorOf(style) {
  if (locks && style !== 'method') {
    return class extends locks.LockedWorkerHost {
      constructor() {
        super(undefined, style === 'ticket' ? undefined : { key: (job) => job.data.key })
      }

      work(job, _guard, signal) {
        return run(job, (_, ms) => sleep(ms, undefined, style === 'signal' ? { signal } : {}))
      }
    }
  }
  class Ordinary extends WorkerHost {
    process(job) {
      return run(job, (key, ms) => this.step(key, ms))
    }

    async step(_, ms) {
      await sleep(ms, undefined, { signal: locks?.currentGuard().signal })
    }
  }
  const { prototype } = Ordinary
  locks?.Locked('{0}')(prototype, 'step', Object.getOwnPropertyDescriptor(prototype, 'step'))
  return Ordinary
}

const providers = queues.map(({ name, style }) => {
  const processor = processorOf(style)
  Processor(name)(processor)
  return processor
})
const imports = [
  ...(locks ? [locks.QuorlockModule.forRoot({ nodes })] : []),
  BullModule.forRoot({ connection }),
  ...queues.map(({ name }) => BullModule.registerQueue({ name })),
]
// eslint-disable-next-line @typescript-eslint/no-extraneous-class
class App {}
Module({ imports, providers })(App)

const app = await NestFactory.createApplicationContext(App, { logger: ['error'] })
app.enableShutdownHooks()
