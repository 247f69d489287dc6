import { BullModule, InjectQueue } from '@nestjs/bullmq'
import { Module } from '@nestjs/common'
import { TypeOrmModule } from '@nestjs/typeorm'
import { Queue } from 'bullmq'
import { QuorlockModule } from 'quorlock/nestjs'
import { Payment } from './payment.entity.js'
import { PaymentStore } from './payment.store.js'
import { logError, urlSetting } from './settings.js'

const backoff = { type: 'exponential', delay: 10_000 }

/** The connections that both applications need. */
@Module({
  imports: [
    QuorlockModule.forRoot({ nodes: [urlSetting('REDIS_URL')] }),
    TypeOrmModule.forRoot({
      type: 'postgres',
      url: urlSetting('DATABASE_URL'),
      entities: [Payment],
      // With `pipeline`, pg closes a connection that has timed out. TypeORM would otherwise reuse it.
      extra: { connectionTimeoutMillis: 10_000, query_timeout: 10_000, pipeline: true },
    }),
    BullModule.forRoot({ connection: { url: urlSetting('BROKER_URL', urlSetting('REDIS_URL')) } }),
    BullModule.registerQueue({
      name: 'payments',
      defaultJobOptions: { attempts: 10, backoff, removeOnComplete: 1000, removeOnFail: 1000 },
    }),
  ],
  providers: [PaymentStore],
  exports: [BullModule, PaymentStore],
})
export class SharedModule {
  constructor(@InjectQueue('payments') queue: Queue) {
    queue.on('error', logError)
  }
}
