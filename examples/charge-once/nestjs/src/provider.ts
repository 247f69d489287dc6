import { Injectable, Logger } from '@nestjs/common'
import Stripe from 'stripe'
import { parseName } from './names.js'
import type { Payment, Result } from './payment.entity.js'
import { setting } from './settings.js'

/** Any other status, such as `processing` or `requires_action`, is pending until a webhook reports more. */
const RESULTS: Record<string, string> = {
  succeeded: 'paid',
  requires_payment_method: 'declined',
  canceled: 'declined',
}

/** Calls Stripe. To use another provider, replace this class. */
@Injectable()
export class Provider {
  private readonly stripe: Stripe

  constructor() {
    const key = setting('STRIPE_API_KEY', '')
    // Without a key, the provider is the local stand-in.
    const url = new URL(
      setting('STRIPE_API_URL', key ? 'https://api.stripe.com' : 'http://127.0.0.1:12111'),
    )
    this.stripe = new Stripe(key || 'sk_test_local', {
      protocol: url.protocol === 'http:' ? 'http' : 'https',
      host: url.hostname,
      port: url.port || (url.protocol === 'http:' ? 80 : 443),
      timeout: 20_000,
      maxNetworkRetries: 0, // The queue retries the job.
    })
  }

  /** Returns the attempt's result. After an error, the card may have been charged. */
  async charge({ amount, customer, payment_method }: Payment, key: string): Promise<string> {
    const charge = { amount, currency: 'usd', customer, payment_method }
    const metadata = { attempt: key } // For the webhook and resolve.py.
    try {
      const intent = await this.stripe.paymentIntents.create(
        { ...charge, metadata, confirm: true, off_session: true },
        { idempotencyKey: key },
      )
      return RESULTS[intent.status] ?? 'pending'
    } catch (error) {
      if (error instanceof Stripe.errors.StripeCardError) return 'declined'
      if (!(error instanceof Stripe.errors.StripeInvalidRequestError)) throw error
      Logger.error(`${key} was rejected: ${error.message}`) // A retry would get the same reply.
      return 'rejected'
    }
  }

  /** Returns the result in an event, if any. Throws for an invalid signature. */
  parseEvent(body: Buffer | string, signature: string, secret: string): Result | undefined {
    const { type, data } = this.stripe.webhooks.constructEvent(body, signature, secret)
    if (
      type !== 'payment_intent.succeeded' &&
      type !== 'payment_intent.payment_failed' &&
      type !== 'payment_intent.canceled'
    )
      return undefined
    const { metadata, amount, status } = data.object
    if (!metadata.attempt) return undefined // Another application made this charge.
    const attempt = parseName(metadata.attempt)
    if (!attempt) Logger.error(`ignored an event with the unrecognized name ${metadata.attempt}`)
    return attempt && { ...attempt, amount, status: RESULTS[status] ?? 'pending' }
  }
}
