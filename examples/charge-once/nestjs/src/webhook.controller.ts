import { BadRequestException, Controller, Headers, Logger, Post, RawBody } from '@nestjs/common'
import { PaymentStore } from './payment.store.js'
import { Provider } from './provider.js'
import { setting } from './settings.js'

/** Records the provider's events. It needs no lock, because `recordResult` ignores a repeated result. */
@Controller('webhook')
export class WebhookController {
  private readonly secret = setting('STRIPE_WEBHOOK_SECRET')

  constructor(
    private readonly store: PaymentStore,
    private readonly provider: Provider,
  ) {}

  @Post()
  async receive(
    @RawBody() body?: Buffer,
    @Headers('stripe-signature') signature = '',
  ): Promise<void> {
    let result
    try {
      result = this.provider.parseEvent(body ?? '', signature, this.secret)
    } catch {
      Logger.warn(
        'rejected a webhook: the signature does not match STRIPE_WEBHOOK_SECRET, or is too old',
      )
      throw new BadRequestException('invalid event')
    }
    if (result !== undefined) await this.store.recordResult(result)
  }
}
