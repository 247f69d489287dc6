import { settings } from './settings.js'

/** A client for the ledger service. It does not import NestJS, so `settler.ts` starts quickly. */
export class Ledger {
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
