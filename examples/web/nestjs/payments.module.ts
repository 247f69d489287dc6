import {
  BadRequestException,
  Body,
  Controller,
  Headers,
  Module,
  Param,
  ParseIntPipe,
  Post,
} from '@nestjs/common'
import { TypeOrmModule } from '@nestjs/typeorm'
import { Invoice, PaymentsService } from './payments.service.js'

@Controller('invoices')
export class PaymentsController {
  constructor(private readonly payments: PaymentsService) {}

  @Post(':id/pay')
  async pay(
    @Param('id', ParseIntPipe) id: number,
    @Body('amount', ParseIntPipe) amount: number,
    @Headers('Idempotency-Key') key?: string,
  ): Promise<{ paid: boolean }> {
    if (!key || amount <= 0) {
      throw new BadRequestException('Send an Idempotency-Key header and a positive amount')
    }
    await this.payments.pay(id, amount, key)
    return { paid: true }
  }
}

@Module({
  imports: [
    TypeOrmModule.forRoot({ type: 'postgres', url: process.env.DATABASE_URL, entities: [Invoice] }),
  ],
  controllers: [PaymentsController],
  providers: [PaymentsService],
})
export class PaymentsModule {}
