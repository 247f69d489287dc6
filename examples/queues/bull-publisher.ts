// Publishes run-once jobs to a classic Bull queue.
import { BullModule, InjectQueue } from '@nestjs/bull'
import { Injectable, Module } from '@nestjs/common'
import type { Queue } from 'bull'
import { Client } from 'quorlock'
import { QuorlockModule } from 'quorlock/nestjs'

@Injectable()
export class Publisher {
  constructor(
    private readonly locks: Client,
    @InjectQueue('payments') private readonly queue: Queue,
  ) {}

  async publish(invoice: number): Promise<void> {
    const payment = this.locks.once(`settle-invoice:${invoice}`, 7 * 24 * 60 * 60 * 1000)
    const options = { attempts: 10, backoff: 5_000, removeOnComplete: true }
    await payment.publish((ticket) => this.queue.add({ invoice, ticket: ticket.encode() }, options))
  }
}

@Module({
  imports: [
    QuorlockModule.forRoot({ nodes: ['redis://localhost'] }),
    BullModule.registerQueue({ name: 'payments', url: 'redis://localhost' }),
  ],
  providers: [Publisher],
})
export class PublisherModule {}
