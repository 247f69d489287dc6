/** Starts the application of docs/guides/nestjs.md with breakpoints. The test writes the guide's modules. */

import type { Server } from 'node:http'
import type { AddressInfo } from 'node:net'

import { Body, Controller, Headers, Module, Param, ParseIntPipe, Post } from '@nestjs/common'
import { ModuleRef, NestFactory } from '@nestjs/core'
import { DataSource } from 'typeorm'
import { MysqlQueryRunner } from 'typeorm/driver/mysql/MysqlQueryRunner.js'
import { PostgresQueryRunner } from 'typeorm/driver/postgres/PostgresQueryRunner.js'

import { AppModule } from './app.module.js'
import { addBreakpoints } from './breakpoints.js'
import { Invoice, PaymentsService } from './payments.service.js'

@Controller('invoices')
class CheckoutController {
  constructor(
    private readonly dataSource: DataSource,
    private readonly modules: ModuleRef,
  ) {}

  /** Pays inside a transaction that reads the invoice before and after the payment. */
  @Post(':id/checkout')
  checkout(
    @Param('id', ParseIntPipe) id: number,
    @Body('amount') amount: number,
    @Headers('Idempotency-Key') key: string,
  ): Promise<Invoice> {
    return this.dataSource.transaction(async (manager) => {
      await manager.findOneByOrFail(Invoice, { id })
      await this.modules.get(PaymentsService, { strict: false }).pay(id, amount, key, manager)
      return manager.findOneByOrFail(Invoice, { id })
    })
  }
}

@Module({ imports: [AppModule], controllers: [CheckoutController] })
class TestModule {}

async function main(): Promise<void> {
  const app = await NestFactory.create(TestModule, { logger: ['error', 'warn'] })
  addBreakpoints(MysqlQueryRunner.prototype)
  addBreakpoints(PostgresQueryRunner.prototype)
  const server = (await app.listen(0, '127.0.0.1')) as Server
  console.log('port', (server.address() as AddressInfo).port)
}

void main()
