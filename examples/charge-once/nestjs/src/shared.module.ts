import { BullModule } from '@nestjs/bullmq'
import { Module } from '@nestjs/common'
import { TypeOrmModule } from '@nestjs/typeorm'
import { QuorlockModule } from 'quorlock/nestjs'
import { Payment } from './payment.entity.js'
import { PaymentStore } from './payment.store.js'
import { setting } from './settings.js'

const backoff = { type: 'exponential', delay: 10_000 }

/** The connections that both applications need. */
@Module({
  imports: [
    QuorlockModule.forRoot({ nodes: [setting('REDIS_URL')] }),
    TypeOrmModule.forRoot({ type: 'postgres', url: setting('DATABASE_URL'), entities: [Payment] }),
    BullModule.forRoot({ connection: { url: setting('BROKER_URL', setting('REDIS_URL')) } }),
    BullModule.registerQueue({
      name: 'payments',
      defaultJobOptions: { attempts: 10, backoff, removeOnComplete: 1000, removeOnFail: 1000 },
    }),
  ],
  providers: [PaymentStore],
  exports: [BullModule, PaymentStore],
})
export class SharedModule {}
