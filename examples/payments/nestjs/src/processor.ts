/** A payment processor: a NestJS application without HTTP, fed by BullMQ. */
import 'reflect-metadata'

import { BullModule } from '@nestjs/bullmq'
import { Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { Client } from 'quorlock'
import { QuorlockModule } from 'quorlock/nestjs'

import { Ledger } from './ledger.js'
import { emitProcessorEvent } from './lock-events.js'
import { serveMetrics } from './metrics.js'
import { PaymentsProcessor, UnlockedProcessor } from './payments.processor.js'
import { Payments } from './payments.js'
import { connection, settings } from './settings.js'
import { emit } from './emit.js'

@Module({
  imports: [
    BullModule.forRoot({ connection }),
    BullModule.registerQueue({ name: settings.queueName }),
    QuorlockModule.forRoot({
      nodes: settings.nodes,
      ttlMs: settings.ttlMs,
      keyPrefix: settings.keyPrefix,
      label: settings.worker,
      fencing: 'required',
      onEvent: emitProcessorEvent,
    }),
  ],
  providers: [Ledger, Payments, settings.locks ? PaymentsProcessor : UnlockedProcessor],
})
class ProcessorModule {}

const app = await NestFactory.createApplicationContext(ProcessorModule, {
  logger: ['error', 'warn'],
})
app.enableShutdownHooks()
serveMetrics(app.get(Client))
emit('ready')
