// Sends a run-once job and its ticket in an HTTP request.
import { Client } from 'quorlock'

const client = new Client('redis://localhost')

export async function publish(invoice) {
  await client
    .once(`settle-invoice:${invoice}`, 7 * 24 * 60 * 60 * 1000)
    .publish(async (ticket) => {
      const response = await fetch('http://127.0.0.1:8000/payments', {
        method: 'POST',
        headers: { 'Content-Type': 'application/json' },
        body: JSON.stringify({ invoice, ticket: ticket.encode() }),
        signal: AbortSignal.timeout(30_000),
      })
      if (!response.ok) throw new Error(`the payment service returned status ${response.status}`)
    })
}
