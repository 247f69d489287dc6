// Calls Stripe. To use another provider, replace this file.

import Stripe from 'stripe'
import { parseName } from './names.mjs'
import { STRIPE_API_KEY, STRIPE_API_URL } from './settings.mjs'

/**
 * Any other status, such as `processing` or `requires_action`, is pending until a webhook reports more.
 * @type {Record<string, string>}
 */
const RESULTS = { succeeded: 'paid', requires_payment_method: 'declined', canceled: 'declined' }
const url = new URL(STRIPE_API_URL)

export const stripe = new Stripe(STRIPE_API_KEY || 'sk_test_local', {
  protocol: url.protocol === 'http:' ? 'http' : 'https',
  host: url.hostname,
  port: url.port || (url.protocol === 'http:' ? 80 : 443),
  timeout: 20_000,
  maxNetworkRetries: 0, // The queue retries the job.
})

/**
 * Returns the attempt's result. After an error, the card may have been charged.
 * @param {import('./database.mjs').Payment} payment
 * @param {string} key
 */
export async function callProvider({ amount, customer, payment_method }, key) {
  const charge = { amount, currency: 'usd', customer, payment_method }
  const metadata = { attempt: key } // For the webhook and resolve.py.
  try {
    const intent = await stripe.paymentIntents.create(
      { ...charge, metadata, confirm: true, off_session: true },
      { idempotencyKey: key },
    )
    return RESULTS[intent.status] ?? 'pending'
  } catch (error) {
    if (error instanceof Stripe.errors.StripeCardError) return 'declined'
    if (!(error instanceof Stripe.errors.StripeInvalidRequestError)) throw error
    console.error(`${key} was rejected: ${error.message}`) // A retry would get the same reply.
    return 'rejected'
  }
}

/**
 * Returns the result in an event, if any. Throws for an invalid signature.
 * @param {Buffer} body
 * @param {string} signature
 * @param {string} secret
 * @returns {import('./database.mjs').Result | undefined}
 */
export function parseEvent(body, signature, secret) {
  const { type, data } = stripe.webhooks.constructEvent(body, signature, secret)
  if (
    type !== 'payment_intent.succeeded' &&
    type !== 'payment_intent.payment_failed' &&
    type !== 'payment_intent.canceled'
  )
    return undefined
  const { metadata, amount, status } = data.object
  if (!metadata.attempt) return undefined // Another application made this charge.
  const attempt = parseName(metadata.attempt)
  if (!attempt) console.error(`ignored an event with the unrecognized name ${metadata.attempt}`)
  return attempt && { ...attempt, amount, status: RESULTS[status] ?? 'pending' }
}
