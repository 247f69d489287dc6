// Records the results that the provider reports: `node webhook.mjs`.

import express from 'express'
import { checkSchema, pool, recordResult } from './database.mjs'
import { parseEvent } from './provider.mjs'
import { setting } from './settings.mjs'
import { onShutdown } from './shutdown.mjs'

const secret = setting('STRIPE_WEBHOOK_SECRET')
await checkSchema()
const app = express()

// The endpoint needs no lock, because `recordResult` ignores a repeated result.
app.post('/webhook', express.raw({ type: '*/*', limit: '1mb' }), async (request, response) => {
  let result
  try {
    result = parseEvent(request.body, request.get('Stripe-Signature') ?? '', secret)
  } catch {
    console.warn(
      'rejected a webhook: the signature does not match STRIPE_WEBHOOK_SECRET, or is too old',
    )
    return response.sendStatus(400)
  }
  if (result !== undefined) await recordResult(result)
  return response.sendStatus(204)
})

const server = app.listen(Number(setting('PORT', '8000')), setting('LISTEN_ADDRESS', '127.0.0.1'))
server.once('listening', () => console.log('the endpoint listens at', server.address()))
onShutdown(() => server.close(() => pool.end())) // Waits for the running requests.
