import { BadRequestException, Body, Controller, HttpCode, Post } from '@nestjs/common'

import { Ledger } from './ledger.js'

/** The body of an order request. */
interface OrderRequest {
  readonly id: string
  readonly customer: string
  readonly amountCents: number
  readonly delayMs?: number
  readonly drill?: string
}

/** `POST /orders` stores an unpaid payment, which a scheduler then publishes. */
@Controller('orders')
export class OrdersController {
  #received = 0

  constructor(private readonly ledger: Ledger) {}

  @Post()
  @HttpCode(202)
  async add(@Body() order: OrderRequest): Promise<void> {
    for (const field of ['id', 'customer'] as const) {
      if (typeof order?.[field] !== 'string' || !/^[\w-]{1,64}$/.test(order[field])) {
        throw new BadRequestException(`${field} must be 1 to 64 letters, digits, - or _`)
      }
    }
    if (!Number.isSafeInteger(order.amountCents) || order.amountCents < 1) {
      throw new BadRequestException('amountCents must be a positive integer')
    }
    const number = this.#received++
    const { id, customer, amountCents, delayMs = 0, drill = '' } = order
    const byStream =
      ['crash', 'kill', 'freeze'].includes(drill) ||
      (drill === '' && delayMs === 0 && number % 2 === 1)
    const providerMs = 30 + (number % 7) * 15
    await this.ledger.add({
      order: id,
      customer,
      amountCents,
      providerMs,
      byStream,
      delayMs,
      drill,
    })
  }
}
