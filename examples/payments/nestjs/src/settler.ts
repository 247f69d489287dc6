/** A replica of the settlement job. It shares the schedule with the replicas in Python. */
import { setTimeout as sleep } from 'node:timers/promises'

import { Client, type Guard, QuorlockError } from 'quorlock'

import { emit } from './emit.js'
import { Ledger } from './ledger.js'
import { serveMetrics } from './metrics.js'
import { setting, settings } from './settings.js'

const PERIOD_SECONDS = Number(setting('PAYMENTS_PERIOD_SECONDS'))
const FIRST_FIRING = Number(setting('PAYMENTS_FIRST_FIRING'))
const KILL_FIRING = Number(setting('PAYMENTS_KILL_FIRING'))
const TRANSFER_MS = 400

const ledger = new Ledger()

/** Runs one firing. `guard` is null in the run without locks. */
async function settle(guard: Guard | null, firing: number): Promise<void> {
  emit('settlement_started', '', { due: firing, at_ms: Date.now() })
  const { begun } = await ledger.begin(`settlement:${firing}`, guard?.fencingToken ?? 0)
  // Simulate a transfer to the shop's bank account.
  await sleep(TRANSFER_MS)
  if (firing === KILL_FIRING && begun === 1) {
    // At this point, the demo kills the replica.
    emit('settlement_awaiting_fault', '', { due: firing })
    await sleep(60_000)
  }
  guard?.check()
  emit('settlement_finished', '', { due: firing, at_ms: Date.now() })
}

const client = new Client(settings.nodes, {
  ttlMs: settings.ttlMs,
  keyPrefix: settings.keyPrefix,
  label: settings.worker,
  fencing: 'required',
})
serveMetrics(client)
const schedule = client.schedule('settlement', { retentionMs: 3_600_000 })
for (let firing = FIRST_FIRING; ; firing += PERIOD_SECONDS) {
  const due = new Date(firing * 1000)
  await sleep(Math.max(0, due.getTime() - Date.now()))
  try {
    if (settings.locks) await schedule.run({ due }, (guard) => settle(guard, firing))
    else await settle(null, firing)
  } catch (error) {
    if (!(error instanceof QuorlockError)) throw error
    process.stderr.write(`${settings.worker}: firing ${firing}: ${error.message}\n`)
    emit('settlement_failed', '', { due: firing, at_ms: Date.now(), why: error.name })
  }
}
