import { Column, Entity, PrimaryColumn } from 'typeorm'

/** The columns that this application reads. schema.sql defines the table. */
@Entity('payments', { synchronize: false })
export class Payment {
  @PrimaryColumn('int') id!: number
  @Column('int') attempt!: number
  @Column('int') amount!: number
  @Column('text') customer!: string
  @Column('text') payment_method!: string
  @Column('text') status!: string
}

/** The data of a job. */
export type Attempt = Pick<Payment, 'id' | 'attempt'>

/** The provider's result for one attempt. Its status is `paid`, `declined` or `pending`. */
export type Result = Pick<Payment, 'id' | 'attempt' | 'amount' | 'status'>
