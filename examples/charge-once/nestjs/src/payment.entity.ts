import { Column, Entity, PrimaryColumn } from 'typeorm'

/** The columns that this application reads. schema.sql defines the table. */
@Entity('payments', { synchronize: false })
export class Payment {
  @PrimaryColumn('int') id!: number | string // A BIGINT or a UUID is a string.
  @Column('int') attempt!: number
  @Column('int') amount!: number
  @Column('text') customer!: string
  @Column('text') payment_method!: string
  @Column('text') status!: string
}

/** The data of a job. */
export type Attempt = Pick<Payment, 'id' | 'attempt'>

/** The provider's result for one attempt. Its status is `paid`, `declined`, `pending` or `rejected`. */
export type Result = Pick<Payment, 'id' | 'attempt' | 'amount' | 'status'>
