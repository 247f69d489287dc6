import type { PaymentJob } from './job.js'
import { settings } from './settings.js'

/** A client for the ledger service. It does not import NestJS, so `settler.ts` starts quickly. */
export class Ledger {
  /** Stores an unpaid payment, unless its order is already stored. */
  async add(job: PaymentJob): Promise<void> {
    await this.#post('/payments', { order: job.order, job: JSON.stringify(job) })
  }

  /** Returns the payments that have no charge. */
  async unpaid(): Promise<{ attempt: number; job: PaymentJob }[]> {
    const answer = await fetch(`http://${settings.ledger}/unpaid`)
    const rows = (await answer.json()) as [number, string][]
    return rows.map(([attempt, job]) => ({ attempt, job: JSON.parse(job) as PaymentJob }))
  }

  /** Begins a payment. Returns its state (`open`, `charged` or `stale`) and the attempt count. */
  async begin(order: string, token: number): Promise<{ state: string; begun: number }> {
    const [state = '', begun] = (await this.#post('/begin', { order, token })).split(' ')
    return { state, begun: Number(begun) }
  }

  /** Records the charge. Returns false if the fencing token is stale. */
  async charge(order: string, token: number, amountCents: number): Promise<boolean> {
    const values = { order, token, amount_cents: amountCents, worker: settings.worker }
    return (await this.#post('/charge', values)) === 'accepted'
  }

  async #post(path: string, values: Record<string, string | number>): Promise<string> {
    const query = new URLSearchParams(
      Object.entries(values).map(([name, value]) => [name, `${value}`]),
    )
    const answer = await fetch(`http://${settings.ledger}${path}?${query}`, { method: 'POST' })
    const text = (await answer.text()).trim()
    if (!answer.ok) throw new Error(`the ledger answered ${answer.status} ${text}`)
    return text
  }
}
