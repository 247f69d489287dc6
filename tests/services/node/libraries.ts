/**
 * Runs the fence with each library of docs/guides/fencing.md, and prints the outcomes as JSON.
 *
 * The arguments are the URLs of PostgreSQL with and without Quorlock's tables, and then the same for MariaDB.
 */

/* eslint @typescript-eslint/no-unused-vars: ["error", { "argsIgnorePattern": "^tx$" }] -- The functions from the guide use `tx`. */

import assert from 'node:assert/strict'

import { PrismaPg } from '@prisma/adapter-pg'
import { drizzle as drizzleMysql } from 'drizzle-orm/mysql2'
import { drizzle as drizzlePostgres } from 'drizzle-orm/node-postgres'
import { knex } from 'knex'
import mysql from 'mysql2/promise'
import pg from 'pg'
import { Client, type FenceOptions, type Guard } from 'quorlock'
import { DataSource, type EntityManager } from 'typeorm'

import { PrismaClient } from './prisma/index.js'

type Execute = (sql: string) => unknown
type Dialect = 'postgresql' | 'mysql'

/** The test replaces each call with the function that the guide lists for the library. */
declare function documented(library: string): Execute

interface Library {
  /** Runs statements on the pool. */
  readonly pool: Execute
  transaction(work: (execute: Execute) => Promise<void>): Promise<void>
}

type Connect = (url: string, dialect: Dialect) => Library | Promise<Library>

function library<Tx>(
  pool: Tx,
  transaction: (work: (tx: Tx) => Promise<void>) => Promise<void>,
  executeOn: (tx: Tx) => Execute,
): Library {
  return { pool: executeOn(pool), transaction: (work) => transaction((tx) => work(executeOn(tx))) }
}

async function manualTransaction<Tx extends { query(sql: string): unknown; release(): void }>(
  tx: Tx,
  work: (tx: Tx) => Promise<void>,
): Promise<void> {
  await tx.query('BEGIN')
  try {
    await work(tx)
    await tx.query('COMMIT')
  } catch (error) {
    await tx.query('ROLLBACK')
    throw error
  } finally {
    tx.release()
  }
}

const connectPg: Connect = (url) => {
  const pool = new pg.Pool({ connectionString: url })
  return library<pg.Pool | pg.PoolClient>(
    pool,
    async (work) => manualTransaction(await pool.connect(), work),
    (tx) => documented('pg'),
  )
}

const connectMysql2: Connect = (url) => {
  const pool = mysql.createPool(url)
  return library<mysql.Connection>(
    pool,
    async (work) => manualTransaction(await pool.getConnection(), work),
    (tx) => documented('mysql2'),
  )
}

const connectTypeorm: Connect = async (url, dialect) => {
  const type = dialect === 'mysql' ? 'mariadb' : 'postgres'
  const source = await new DataSource({ type, url }).initialize()
  return library<EntityManager>(
    source.manager,
    (work) => source.transaction(work),
    (tx) => documented('TypeORM'),
  )
}

const connectKnex: Connect = (url, dialect) => {
  const db = knex({ client: dialect === 'mysql' ? 'mysql2' : 'pg', connection: url })
  return library(
    db,
    (work) => db.transaction(work),
    (tx) => documented('Knex'),
  )
}

const connectDrizzlePostgres: Connect = (url) => {
  const db = drizzlePostgres(url)
  return library<Pick<typeof db, 'execute'>>(
    db,
    (work) => db.transaction(work),
    (tx) => documented('Drizzle'),
  )
}

const connectDrizzleMysql: Connect = (url) => {
  const db = drizzleMysql(url)
  return library<Pick<typeof db, 'execute'>>(
    db,
    (work) => db.transaction(work),
    (tx) => documented('Drizzle'),
  )
}

const connectPrisma7: Connect = (url) => {
  const db = new PrismaClient({ adapter: new PrismaPg({ connectionString: url }) })
  return library<Pick<typeof db, '$executeRawUnsafe'>>(
    db,
    (work) => db.$transaction(work, { maxWait: 60_000, timeout: 60_000 }),
    (tx) => documented('Prisma 7'),
  )
}

const connectPrisma8: Connect = async (url) => {
  // Prisma 8 has only ES modules.
  const { defineContract, postgres17, postgresDriver } =
    await import('@prisma/orm-postgres/contract-builder')
  const { default: postgres } = await import('@prisma/orm-postgres/runtime')
  const contract = defineContract({ requiredCapabilities: [...postgres17, ...postgresDriver] })
  const db = postgres({ contract, url })
  type Tx = Parameters<Parameters<typeof db.transaction>[0]>[0]
  return library<Pick<Tx, 'execute' | 'raw'>>(
    db,
    (work) => db.transaction(work),
    (tx) => documented('Prisma 8'),
  )
}

const LIBRARIES: Record<Dialect, Record<string, Connect>> = {
  postgresql: {
    pg: connectPg,
    TypeORM: connectTypeorm,
    Knex: connectKnex,
    Drizzle: connectDrizzlePostgres,
    'Prisma 7': connectPrisma7,
    'Prisma 8': connectPrisma8,
  },
  mysql: {
    mysql2: connectMysql2,
    TypeORM: connectTypeorm,
    Knex: connectKnex,
    Drizzle: connectDrizzleMysql,
  },
}

async function outcome(call: Promise<void>): Promise<string> {
  try {
    await call
    return 'accepted'
  } catch (error) {
    console.error(error)
    return (error as Error).constructor.name
  }
}

async function check(name: string, dialect: Dialect, db: Library, empty: Library): Promise<object> {
  // Separate stores let both guards be held, so only the database can reject the stale one.
  await using stale = await new Client(['memory://stale']).mutex(name).acquire()
  await using holder = await new Client(['memory://current']).mutex(name).acquire()
  assert.ok(Number(stale.fencingToken) < Number(holder.fencingToken))
  const fence = (on: Library, guard: Guard, options?: FenceOptions): Promise<string> =>
    outcome(on.transaction((execute) => guard.fence(execute, { dialect, ...options })))
  const outcomes = {
    holder: await fence(db, holder, { done: name }),
    sameHolder: await fence(db, holder),
    staleHolder: await fence(db, stale),
    repeatedJob: await fence(db, holder, { done: name }),
    pool: await outcome(db.transaction(() => holder.fence(db.pool, { dialect }))),
    wrongDialect: await fence(db, holder, { dialect: dialect === 'mysql' ? undefined : 'mysql' }),
    missingTable: await fence(empty, holder),
  }
  stale.check()
  return outcomes
}

async function main(): Promise<void> {
  const urls = { postgresql: process.argv.slice(2, 4), mysql: process.argv.slice(4, 6) }
  const results: Record<string, object> = {}
  for (const dialect of ['postgresql', 'mysql'] as const) {
    for (const [title, connect] of Object.entries(LIBRARIES[dialect])) {
      const name = `${title} on ${dialect}`
      const [db, empty] = await Promise.all(urls[dialect].map(async (url) => connect(url, dialect)))
      results[name] = await check(name, dialect, db, empty)
    }
  }
  // The pools would keep the process running.
  process.stdout.write(JSON.stringify(results), () => process.exit())
}

void main()
