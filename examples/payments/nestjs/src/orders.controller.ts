import { BadRequestException, Body, Controller, HttpCode, Post, Res } from '@nestjs/common'

import { Scheduler } from './scheduler.js'

/** The body of an order request. */
export interface OrderRequest {
  readonly id: string
  readonly customer: string
  readonly amountCents: number
  readonly delayMs?: number
  readonly drill?: string
}

/** `POST /orders` returns 202 for a new payment, or 200 if it is already queued, running or done. */
@Controller('orders')
export class OrdersController {
  constructor(private readonly scheduler: Scheduler) {}

  @Post()
  @HttpCode(202)
  async schedule(
    @Body() order: OrderRequest,
    @Res({ passthrough: true }) response: { status(code: number): unknown },
  ): Promise<{ scheduled: boolean }> {
    for (const field of ['id', 'customer'] as const) {
      if (typeof order?.[field] !== 'string' || !/^[\w-]{1,64}$/.test(order[field])) {
        throw new BadRequestException(`${field} must be 1 to 64 letters, digits, - or _`)
      }
    }
    if (!Number.isSafeInteger(order.amountCents) || order.amountCents < 1) {
      throw new BadRequestException('amountCents must be a positive integer')
    }
    const scheduled = await this.scheduler.schedule(order)
    if (!scheduled) response.status(200)
    return { scheduled }
  }
}
