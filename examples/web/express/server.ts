import type { ServerResponse } from 'node:http'
import express, { type NextFunction, type Request, type Response } from 'express'
import {
  AbortError,
  Client,
  LockContendedError,
  LockTimeoutError,
  QuorumUnavailableError,
} from 'quorlock'
import { pay, PaymentRejectedError } from './payments.js'

const client = new Client('redis://localhost')
const app = express()

/** Returns a signal that is aborted when the response is complete or the caller disconnects. */
function closeSignal(response: ServerResponse): AbortSignal {
  const controller = new AbortController()
  response.once('close', () => controller.abort())
  if (response.destroyed) controller.abort()
  return controller.signal
}

app.post('/invoices/:id/pay', express.json(), async (request, response) => {
  const id = Number(request.params.id) // "42" and "042" must use the same lock.
  const amount = request.body?.amount
  const key = request.get('Idempotency-Key')
  if (!key || !Number.isInteger(id) || !Number.isInteger(amount) || amount <= 0) {
    response.status(400).json({ message: 'Send an Idempotency-Key header and a positive amount' })
    return
  }
  const options = { waitMs: 5_000, signal: closeSignal(response) }
  try {
    await client.mutex(`lock:invoice:${id}`).using(options, (guard) => pay(guard, id, amount, key))
    response.json({ paid: true })
  } catch (error) {
    if (!(error instanceof PaymentRejectedError)) throw error
    response.status(422).json({ message: error.message })
  }
})

app.use((error: unknown, request: Request, response: Response, next: NextFunction) => {
  if (error instanceof LockContendedError || error instanceof LockTimeoutError)
    response.sendStatus(409)
  else if (error instanceof QuorumUnavailableError) response.sendStatus(503)
  else if (error instanceof AbortError)
    response.end() // The caller has disconnected.
  else next(error)
})

const server = app.listen(3000)

process.once('SIGTERM', () => {
  server.close(() => void client.close())
})
