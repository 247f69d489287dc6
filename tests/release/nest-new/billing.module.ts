/** The code that a team adds to a project from `nest new`. Each step prints a line of JSON for the test. */
import { setTimeout as sleep } from 'node:timers/promises'

import { Controller, Injectable, Module, Param, Post } from '@nestjs/common'
import { Cron, ScheduleModule } from '@nestjs/schedule'
import { currentDue, currentGuard, Locked, QuorlockModule, Scheduled } from 'quorlock/nestjs'

async function work(job: string): Promise<void> {
  const report = (step: string): void => {
    console.log(JSON.stringify({ step, job, pid: process.pid }))
  }
  report('started')
  await sleep(Number(process.env.WORK_MS))
  report(currentGuard().isHeld ? 'finished' : 'lost')
}

@Injectable()
class Billing {
  @Cron('* * * * * *', { disabled: process.env.TIMER !== 'on' })
  @Scheduled({ key: 'billing', windowMs: 1_000 })
  async bill(): Promise<void> {
    await work(currentDue().toISOString())
  }

  @Locked({ key: 'invoice:{0}', waitMs: 0 })
  async render(invoice: string): Promise<void> {
    await work(invoice)
  }
}

@Controller('invoices')
class InvoicesController {
  constructor(private readonly billing: Billing) {}

  @Post(':id')
  render(@Param('id') id: string): Promise<void> {
    return this.billing.render(id)
  }

  /** Responds immediately, so that no open request delays a shutdown. */
  @Post(':id/background')
  renderInBackground(@Param('id') id: string): void {
    void this.billing.render(id)
  }
}

@Module({
  imports: [
    ScheduleModule.forRoot(),
    QuorlockModule.forRoot({ nodes: [String(process.env.LOCK_NODES)], shutdownMs: 25_000 }),
  ],
  controllers: [InvoicesController],
  providers: [Billing],
})
export class BillingModule {}
