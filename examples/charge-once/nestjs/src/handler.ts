// The handler application, with the worker and the webhook endpoint: `node dist/handler.js`.

import { Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import { PaymentsProcessor } from './payments.processor.js'
import { Provider } from './provider.js'
import { setting } from './settings.js'
import { SharedModule } from './shared.module.js'
import { WebhookController } from './webhook.controller.js'

@Module({
  imports: [SharedModule],
  controllers: [WebhookController],
  providers: [PaymentsProcessor, Provider],
})
class HandlerModule {}

const app = await NestFactory.create(HandlerModule, { rawBody: true })
app.enableShutdownHooks(undefined, { useProcessExit: true })
// BullMQ's `close()` waits forever while Redis is down.
process.once('SIGTERM', () => setTimeout(() => process.exit(1), 28_000).unref())
await app.listen(setting('PORT', '8000'), setting('LISTEN_ADDRESS', '127.0.0.1'))
