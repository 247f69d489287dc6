// Runs the jobs of bull-publisher.ts. `charge` is your function.
import { BullModule, Process, Processor } from '@nestjs/bull'
import { Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import type { Job } from 'bull'
import { Client } from 'quorlock'
import { QuorlockModule } from 'quorlock/nestjs'
import { charge } from './billing.js'

@Processor('payments')
class Payments {
  constructor(private readonly locks: Client) {}

  @Process()
  async pay({ data }: Job<{ invoice: number; ticket: string }>) {
    await this.locks.handle(data.ticket, { keepQueuedMs: 600_000 }, () => charge(data.invoice))
  }
}

@Module({
  imports: [
    QuorlockModule.forRoot({ nodes: ['redis://localhost'] }),
    BullModule.registerQueue({ name: 'payments', url: 'redis://localhost' }),
  ],
  providers: [Payments],
})
class WorkerModule {}

void NestFactory.createApplicationContext(WorkerModule)
