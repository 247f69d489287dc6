/** The data of a payment job in the queue. */
export interface PaymentJob {
  readonly order: string
  readonly customer: string
  readonly amountCents: number
  /** The duration of the simulated call to the payment provider. */
  readonly providerMs: number
  /** Whether the job goes through the stream to Python and C, and not through BullMQ to NestJS. */
  readonly byStream: boolean
  /** How long the job waits in BullMQ. */
  readonly delayMs: number
  /** The failure to inject into this job, or an empty string. */
  readonly drill: string
}
