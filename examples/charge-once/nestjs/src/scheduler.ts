// The scheduler application: `node dist/scheduler.js`.

import { Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { ScheduleModule } from '@nestjs/schedule'
import { BillingService } from './billing.service.js'
import { SharedModule } from './shared.module.js'

@Module({ imports: [SharedModule, ScheduleModule.forRoot()], providers: [BillingService] })
class SchedulerModule {}

const app = await NestFactory.createApplicationContext(SchedulerModule)
app.enableShutdownHooks(undefined, { useProcessExit: true })
