// Publishes run-once jobs to RabbitMQ. `publish` waits until RabbitMQ has confirmed the `emit`.
import { Inject, Injectable, Module } from '@nestjs/common'
import { ClientProxy, ClientsModule, Transport } from '@nestjs/microservices'
import { Client } from 'quorlock'
import { QuorlockModule } from 'quorlock/nestjs'

@Injectable()
export class Publisher {
  constructor(
    private readonly locks: Client,
    @Inject('PAYMENTS') private readonly broker: ClientProxy,
  ) {}

  async publish(invoice: number): Promise<void> {
    const payment = this.locks.once(`settle-invoice:${invoice}`, 7 * 24 * 60 * 60 * 1000)
    await payment.publish((ticket) => this.broker.emit('pay', { invoice, ticket: ticket.encode() }))
  }
}

const options = {
  urls: ['amqp://localhost'],
  queue: 'payments',
  queueOptions: { durable: true },
  persistent: true,
}

@Module({
  imports: [
    QuorlockModule.forRoot({ nodes: ['redis://localhost'] }),
    ClientsModule.register([{ name: 'PAYMENTS', transport: Transport.RMQ, options }]),
  ],
  providers: [Publisher],
})
export class PublisherModule {}
