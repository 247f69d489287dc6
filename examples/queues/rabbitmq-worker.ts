// Runs the jobs of rabbitmq-publisher.ts. `charge` is your function.
import { setTimeout } from 'node:timers/promises'
import { Controller, Logger, Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { Ctx, EventPattern, Payload, RmqContext, Transport } from '@nestjs/microservices'
import { Client, InvalidArgumentError } from 'quorlock'
import { QuorlockModule } from 'quorlock/nestjs'
import { charge } from './billing.js'

@Controller()
class Payments {
  constructor(private readonly locks: Client) {}

  @EventPattern('pay')
  async pay(@Payload() job: { invoice: number; ticket: string }, @Ctx() context: RmqContext) {
    try {
      await this.locks.handle(job.ticket, { keepQueuedMs: 600_000 }, () => charge(job.invoice))
      context.getChannelRef().ack(context.getMessage())
    } catch (error) {
      Logger.warn(error)
      const isInvalid =
        error instanceof InvalidArgumentError &&
        error.field === 'ticket' &&
        error.ticketState !== 'newer'
      await setTimeout(1_000)
      context.getChannelRef().nack(context.getMessage(), false, !isInvalid)
    }
  }
}

@Module({
  imports: [QuorlockModule.forRoot({ nodes: ['redis://localhost'] })],
  controllers: [Payments],
})
class WorkerModule {}

const options = {
  urls: ['amqp://localhost'],
  queue: 'payments',
  queueOptions: { durable: true },
  noAck: false,
  prefetchCount: 10,
}
void NestFactory.createMicroservice(WorkerModule, { transport: Transport.RMQ, options }).then(
  (app) => app.listen(),
)
