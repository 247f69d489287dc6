// bridge.d.ts
import { Bridge, type NativeGuard } from '../native/index.js';
import type { LossReason } from './reports.js';
/** Something that hears of what happens to it. */
export interface Listener {
    hear(news: unknown): void;
}
/** What may end a call early. */
export interface Abortable {
    readonly signal: AbortSignal | undefined;
    readonly operation: string;
    readonly resource?: string;
}
/** Whose call it is, where that is a held lock: an error of it tells why the lock was lost. */
export interface Holder {
    readonly loss: LossReason | null;
}
/** This environment's bridge to the engine; each worker has its own, and so has each copy of this module. */
export declare const bridge: Bridge;
/** The answer to the native call that `start` begins under the number it is given. */
export declare function call<T>(start: (id: number) => void, abortable?: Abortable, holder?: Holder): Promise<T>;
/** A number under which news reach `listener` as long as somebody else keeps it. */
export declare function listen(listener: Listener): number;
/** Listeners that are there until the news have come, though nobody else keeps them, each with its lock. */
export declare const kept: Map<Listener, NativeGuard>;
export declare function keep(listener: Listener, guard: NativeGuard): void;
export declare function letGo(listener: Listener): void;

// bullmq/giving-back.d.ts
import type { QueueEvents } from 'bullmq';
import type { Client } from '../client.js';
import type { Ticket } from '../ticket.js';
/**
 * Gives back the lock of a published job that will not run, from any process: of each job that waits, before a queue
 * is emptied, or of one that was removed elsewhere. `false` where the job does not have it any more, because a worker
 * has taken it over, the work is done, or the ticket has run out; and for a job that never had one.
 *
 * A job that runs all the same locks afresh. One that `job.remove()`, `queue.remove()` or `queue.clean()` takes out of
 * the queue in the process that published it needs no call; for other processes see {@link giveBackRemoved}.
 *
 * ```ts
 * for (const job of await queue.getJobs(['wait', 'delayed', 'prioritized'])) await giveBack(client, job)
 * await queue.drain(true)
 * ```
 *
 * @throws {InvalidArgumentError} where the ticket in the job's data is none
 * @throws {QuorumUnavailableError | ClientClosedError}
 */
export declare function giveBack(client: Client, job: {
    readonly data: unknown;
}): Promise<boolean>;
/** Frees the lock of a ticket whose work is not done. */
export declare function giveTicketBack(client: Client, ticket: Ticket | string): Promise<boolean>;
/** Has the lock of a published job given back when `queue` says that it was removed. */
export declare function remember(queue: object, id: string, client: Client, ticket: Ticket): void;
/**
 * Has the jobs that this process publishes by `queue` give their lock back also where another process removes them, as
 * a dashboard does, or BullMQ with the flow that they belong to.
 *
 * ```ts
 * giveBackRemoved(queue, new QueueEvents(queue.name, { connection }))
 * ```
 */
export declare function giveBackRemoved(queue: object, events: QueueEvents): void;

// bullmq/index.d.ts
/**
 * Locks that go with BullMQ jobs: taken by the publisher, given back when the work is done.
 *
 * @packageDocumentation
 */
export { giveBack, giveBackRemoved } from './giving-back.js';
export type { JobLock, Locked } from './locked-data.js';
export { lockedProcessor, type LockedProcessor, type LockedProcessorOptions, type LockedWork, type UnlockedProcessorOptions, } from './processor.js';
export { addLocked, addWithGuard, type LockedQueue, type PublishOptions } from './publish.js';

// bullmq/locked-data.d.ts
import type { Client } from '../client.js';
import type { Guard } from '../guard.js';
import type { AcquireOptions, Lock } from '../lock.js';
import type { Mode } from '../reports.js';
/** How much later than it is due a job may come and still find its lock, where its publisher named no time. */
export declare const LATE_MS = 10000;
/** The longest a ticket can be good for. */
export declare const TICKET_MS_MAX = 86400000;
/** What a locked job carries beside its own data. */
export interface JobLock {
    /** The resource that the job locks. */
    readonly resource: string;
    /**
     * The ticket of the held lock, a secret. `null` once the lock was given back without the work
     * being done: whoever takes the job then has to lock afresh.
     */
    readonly ticket: string | null;
    /** Tells whether a job in the queue is this one: a worker may have changed its ticket already. */
    readonly publication?: string;
    /** The queue of the job that the lock is for; `null` where it is known to be for another job than this. */
    readonly queue?: string | null;
    /** The id of that job, once a worker has it. */
    readonly id?: string;
    /** How long the job may wait for a worker from when it is due, as its publisher said. */
    readonly ttlMs?: number;
    /** Set where the ticket is of a try that failed: its work is certainly not done. */
    readonly failed?: boolean;
    /** Set if the processor's `key` returned `resource` for this job. The lock then follows changes of the data. */
    readonly keyed?: boolean;
    /** The names of a multi-resource lock. */
    readonly resources?: readonly string[];
    /** How a read/write lock was held. */
    readonly mode?: Mode;
    /** How many permits of a semaphore it is. */
    readonly permits?: number;
}
/** What a lock is that is no mutex: enough to take it afresh. */
export type LockKind = Pick<JobLock, 'resources' | 'mode' | 'permits'>;
/** A job's data with its lock. */
export type Locked<T> = T & {
    readonly quorlock: JobLock;
};
/** True for the data of a job that was published with its lock. */
export declare function isLocked(data: unknown): data is Locked<object>;
/** `data` with another ticket; `failed` where it is left for the next try. */
export declare function withTicket<T>(data: Locked<T>, ticket: string | null, failed?: boolean): Locked<T>;
/** What kind of lock `guard` holds. */
export declare function kindOf({ resources, mode, slots }: Guard): LockKind;
/** The lock of a job, to be taken afresh. */
export declare function freshLock(client: Client, { resource, resources, mode, permits }: JobLock): Lock<AcquireOptions>;

// bullmq/processor.d.ts
import { type Job } from 'bullmq';
import type { Client } from '../client.js';
import type { Guard } from '../guard.js';
import { type AcquireOptions } from '../lock.js';
import { type Locked } from './locked-data.js';
/** A job's work. `signal` is aborted when the lock is lost, or BullMQ cancels the job. */
export type LockedWork<T, R, G extends Guard | null = Guard> = (job: Job<Locked<T>, R>, guard: G, signal: AbortSignal) => Promise<R>;
/** How a job's lock is taken over. */
export interface LockedProcessorOptions {
    /**
     * The terms of the lease, as for `client.adopt`. With a `waitMs` a job waits so long in its worker for a lock that
     * somebody else has, in the order in which the jobs have begun, before it is put off.
     */
    readonly acquire?: Omit<AcquireOptions, 'signal'> | undefined;
    /**
     * What to do where the ticket has run out, because the job waited longer than the `ttlMs` of its
     * publication or its last worker died: lock afresh and do the work, or fail the job for good, with an
     * UnrecoverableError whose `cause` is the NotHeldError; no retry helps then. `acquire` by default.
     */
    readonly whenExpired?: 'acquire' | 'fail' | undefined;
    /**
     * A fixed delay, in milliseconds, before a job whose lock is busy is retried. By default, the delay starts at about
     * 50 ms, doubles up to about 1 s, and has random jitter.
     */
    readonly busyMs?: number | undefined;
    /**
     * Whether the job waits for unfinished work in its result, such as a child process. If `false`, the job completes when
     * `work` has returned and the promises given to `guard.keepUntil` have resolved. Default: `true`.
     */
    readonly inspectResult?: boolean | undefined;
    /**
     * What to do with a job that was published without a lock, as those that were in the queue before locks were
     * introduced, and those of a schedule: `lock` has it lock what `key` names, `fail` fails it. `lock` where there is a
     * `key`, else `fail`. See {@link UnlockedProcessorOptions} for `run`.
     */
    readonly whenUnlocked?: 'lock' | 'fail' | undefined;
    /**
     * Returns the lock name for a job, as its publisher would name it. A job that was published without a lock acquires
     * this name. If a job changes its data so that the name changes, its next attempt acquires the new name.
     */
    readonly key?: ((job: Job) => string) | undefined;
}
/** How a job's lock is taken over, in a queue in which some jobs run without one. */
export interface UnlockedProcessorOptions extends Omit<LockedProcessorOptions, 'whenUnlocked' | 'key'> {
    /** A job that was published without a lock is done without one: its work gets `null` for the guard. */
    readonly whenUnlocked: 'run';
}
/** A BullMQ processor; it needs all three arguments to be told of a cancelled job. */
export type LockedProcessor<T, R> = (job: Job<Locked<T>, R>, token?: string, signal?: AbortSignal) => Promise<R | undefined>;
/**
 * A processor for `new Worker(queue, processor)` that takes a job's lock over, keeps it renewed while
 * `work` runs, and gives it back.
 *
 * - Delivered again after the work was done: nothing is done, which the job's log says. The job completes with its
 *   earlier result where BullMQ still has that, else with `undefined`.
 * - Delivered again while another worker is at it: the job is put off and looked at later; where BullMQ counts how
 *   often a job is started (`maxStartedAttempts`), it waits in its worker instead.
 * - Too few nodes answer, or they refuse the login: the job is put off in the same way, and the process warned.
 * - A newer version has published it, with a ticket that this one cannot read: the job is put off in the same way, for a
 *   worker that is upgraded.
 * - The lock is lost while `work` runs: `signal` is aborted, the job's log says so, and the job fails
 *   with LeaseLostError where `work` returns all the same.
 * - The client is closed before or while `work` runs, as when its process shuts down: another worker does the job.
 * - The ticket ran out while the job waited: the lock is taken afresh, unless `whenExpired` is `fail`.
 * - `work` throws: that very error fails the job. Where BullMQ will try again the lock stays with the
 *   job until that try is due, and for the `ttlMs` of its publication after that; else it is given back.
 * - `work` returns a value that is not JSON-serializable: the job completes with `undefined`, and the process warns.
 * - Published without a lock, or with data that was copied from a job with one: what `whenUnlocked` says.
 *
 * @throws {InvalidArgumentError} where an argument or an option is unknown or wrong
 */
export declare function lockedProcessor<T extends object, R>(client: Client, work: LockedWork<T, R>, options?: LockedProcessorOptions): LockedProcessor<T, R>;
export declare function lockedProcessor<T extends object, R>(client: Client, work: LockedWork<T, R, Guard | null>, options: UnlockedProcessorOptions): LockedProcessor<T, R>;

// bullmq/publish.d.ts
import type { Job, JobsOptions } from 'bullmq';
import type { Guard } from '../guard.js';
import type { AcquireOptions } from '../lock.js';
import type { Mutex } from '../mutex.js';
import { type Locked } from './locked-data.js';
/** How a locked job is published. */
export interface PublishOptions {
    /**
     * How long the job may wait for a worker, from when it is due: its `delay` is added, up to 24 h in all. After
     * that the lock is free although the job still waits: the same work can be scheduled once more, and is then
     * done by both jobs, one after the other. Make it longer than the longest wait in your queue. The
     * lease's own ttl by default, 10 s for a job with a delay.
     */
    readonly ttlMs?: number | undefined;
    /** BullMQ's own options of the job. */
    readonly job?: JobsOptions | undefined;
}
/** What is needed of a BullMQ queue whose jobs have `Locked<T>` as their data. */
export interface LockedQueue<T> {
    add(name: string, data: Locked<T>, options?: JobsOptions): Promise<Job<Locked<T>>>;
    /** Where the queue has a delay for all its jobs. */
    readonly defaultJobOptions?: JobsOptions;
    getJob(id: string): Promise<{
        readonly data: Partial<Locked<object>>;
    } | undefined>;
}
/**
 * Locks the resource, and publishes a job that carries the lock to whoever processes it. `null`
 * where somebody else has the lock, which is to say that the work is scheduled or under way already:
 * then nothing is published.
 *
 * `null` also where BullMQ adds nothing, because it knows a job of this `jobId` or `deduplication` id:
 * the lock is given back. BullMQ keeps finished jobs by default, and knows those that failed as well.
 *
 * From here to the end of the work there is no moment in which the resource is free. Where publishing
 * fails the lock is given back; where the publisher dies, it ends with its ttl. Where the job is removed from `queue`
 * before it runs, the lock is given back; for other ways see {@link giveBack}.
 *
 * One publication is one piece of work, so a job that BullMQ repeats cannot carry a lock: let its work lock
 * for itself.
 */
export declare function addLocked<T extends object>(queue: LockedQueue<T>, mutex: Mutex, name: string, data: T, options?: PublishOptions & {
    readonly acquire?: AcquireOptions | undefined;
}): Promise<Job<Locked<T>> | null>;
/**
 * Publishes a job that carries a lock that is held already; the guard ends here in any case. `null`
 * where BullMQ adds nothing, as for {@link addLocked}.
 */
export declare function addWithGuard<T extends object>(queue: LockedQueue<T>, guard: Guard, name: string, data: T, options?: PublishOptions): Promise<Job<Locked<T>> | null>;

// client.d.ts
import { type CredentialsProvider } from './credentials.js';
import { Election, type ElectOptions } from './election.js';
import { type Guard } from './guard.js';
import { type AcquireOptions } from './lock.js';
import { Multi } from './multi.js';
import { Mutex } from './mutex.js';
import { Once } from './once.js';
import type { Health, Inspection, LockEvent, Stats } from './reports.js';
import { RwLock } from './rwlock.js';
import { Semaphore } from './semaphore.js';
import { Ticket } from './ticket.js';
/** What one {@link Client.adopt} may set apart from the client's own options. */
export interface AdoptOptions extends AcquireOptions {
    /**
     * Where the ticket has run out, takes its lock afresh, waiting for it as `acquire` does. The ticket is used up
     * with that work all the same, so that a job that is delivered once more is not done twice. False by default.
     */
    readonly relock?: boolean | undefined;
    /**
     * How long the job's queue may take to deliver it again, where its worker dies before it says that the job is
     * done: up to 366 days, 0 by default. The nodes remember for `ticketRetentionMs` after that that the work is done.
     */
    readonly redeliveryMs?: number | undefined;
}
/** How {@link Client.changeNodes} goes about it. */
export interface ChangeNodesOptions {
    /** How long to wait at most, in milliseconds; as long as the client waits by default. */
    readonly waitMs?: number | undefined;
    /** Gives up when aborted. */
    readonly signal?: AbortSignal | undefined;
}
/** Options of a {@link Client}; each is checked before any I/O. */
export interface ClientOptions {
    /** How long a lease lives without renewal: 10 ms to 24 h, 10 s by default. */
    readonly ttlMs?: number | undefined;
    /** How long `acquire` waits at most: 30 s by default. */
    readonly waitMs?: number | undefined;
    /** Whether leases are renewed in the background: yes by default. */
    readonly renew?: boolean | undefined;
    /** How long a lease may be held in all, renewals included: 1 h by default. */
    readonly holdMaxMs?: number | undefined;
    /** How often a lease may be renewed: 100,000 times by default. */
    readonly renewalsMax?: number | undefined;
    /**
     * Strict limit for the response of one node. By default a call waits for a node that the majority
     * needs for half of the ttl, and for 5 s at most.
     */
    readonly nodeTimeoutMs?: number | undefined;
    /** How long making a connection may take, each phase: 1 s by default. */
    readonly connectTimeoutMs?: number | undefined;
    /** What every key begins with: nothing by default. At most 256 bytes, no `{` or `}`. */
    readonly keyPrefix?: string | undefined;
    /** Whether leases carry a fencing token: where the nodes can count, by default. */
    readonly fencing?: 'auto' | 'required' | 'off' | undefined;
    /** How long the nodes remember that a ticket's work is done: 1 h by default. */
    readonly ticketRetentionMs?: number | undefined;
    /** The most callers of this client that may wait at once: 10,000 by default and at most. */
    readonly waitersMax?: number | undefined;
    /** Free text that `inspect` shows beside host, process and language of a holder. */
    readonly label?: string | undefined;
    /** Certificates to trust for `rediss://`, in PEM, beside the built-in roots. */
    readonly tlsCaPem?: string | undefined;
    /**
     * The certificate this client shows to servers that ask for one, as Redis and Valkey do by default, in PEM,
     * with those between it and its authority behind it. Needs `tlsKeyPem`.
     */
    readonly tlsCertPem?: string | undefined;
    /** The private key of `tlsCertPem`, in PEM, not encrypted. Never shown or logged. */
    readonly tlsKeyPem?: string | undefined;
    /**
     * `tlsCaPem` in a file. This and the files that follow are read again for each connection, so that what is renewed
     * is taken while the program runs.
     */
    readonly tlsCaFile?: string | undefined;
    /** `tlsCertPem` in a file. */
    readonly tlsCertFile?: string | undefined;
    /** `tlsKeyPem` in a file. */
    readonly tlsKeyFile?: string | undefined;
    /** A file with the user to log in as, in place of one in the URLs. */
    readonly userFile?: string | undefined;
    /** A file with the password, in place of one in the URLs. A line break at its end is no part of it. */
    readonly passwordFile?: string | undefined;
    /**
     * Asked for credentials for each connection, in time before they run out, and where a server refused the last. What
     * it throws is told to `process` as a warning, and it is asked again soon.
     */
    readonly credentials?: CredentialsProvider | undefined;
    /** `false` switches the checks of certificates off: for tests only. */
    readonly tlsVerify?: boolean | undefined;
    /**
     * Whether a node that came back without its data is kept from voting until it is safe: with three nodes
     * or more, by default.
     */
    readonly restartGuard?: 'auto' | 'on' | 'off' | undefined;
    /**
     * Whether a cluster of which every node answers and none has ever been used may be used at once: yes by
     * default; `false` waits for the longest ttl.
     */
    readonly assumeFresh?: boolean | undefined;
    /**
     * Whether a released mutex goes straight to the next caller of this client, without a word to the
     * servers: yes by default, for 10 ms at a time, and sixteen times at most while other clients wait.
     */
    readonly localHandover?: boolean | undefined;
    /**
     * How long the event loop may be blocked before its locks are given up, because a dead-locked
     * process would otherwise hold them up to `holdMaxMs`: 60 s by default, 100 ms at least.
     */
    readonly hostSilenceMaxMs?: number | undefined;
    /**
     * Hears of everything that happens to this client's locks, in the AsyncLocalStorage context in which the client
     * was made. Does not keep the process alive.
     */
    readonly onEvent?: ((event: LockEvent) => void) | undefined;
    /** The older name of `holdMaxMs`. */
    readonly holdMsMax?: number | undefined;
    /** The older name of `hostSilenceMaxMs`. */
    readonly hostSilenceMsMax?: number | undefined;
    /** The older name of `localHandover`. */
    readonly cohort?: boolean | undefined;
    /** The older name of `label`. */
    readonly owner?: string | undefined;
}
/**
 * A client of N independent Redis or Valkey servers, or of an embedded node (`memory://name`).
 *
 * Connections are made in the background; nothing here waits for them. A client does not keep the
 * process alive, nor does a held lock; a pending call does.
 *
 * ```ts
 * const client = new Client(['redis://a:6379', 'redis://b:6379', 'redis://c:6379'])
 * await client.mutex('invoice:42').using(async (guard) => {
 *   await store.write(invoice, guard.fencingToken)
 * })
 * await client.close()
 * ```
 */
export declare class Client {
    #private;
    /**
     * @param nodes `redis://`, `rediss://`, `unix://` or `memory://name` URLs, one for each server
     * @throws {InvalidArgumentError | ConfigError} naming the option or `nodes[i]`
     */
    constructor(nodes: readonly string[], options?: ClientOptions);
    /** The same as `new Client(nodes, options)`. */
    static connect(nodes: readonly string[], options?: ClientOptions): Client;
    /**
     * The mutex of this name. No I/O. A name that is empty or over 1 KiB is reported by the first call.
     *
     * @throws {InvalidArgumentError} where `name` is not a well-formed string, or holds `[object Object]` and the like
     */
    mutex(name: string): Mutex;
    /**
     * The lock of several resources at once: all of them or none. No I/O.
     *
     * @throws {InvalidArgumentError} where `names` are no well-formed strings
     */
    multi(names: readonly string[]): Multi;
    /**
     * The semaphore of this name, of which `limit` permits may be taken at a time. No I/O.
     *
     * @throws {InvalidArgumentError} where an argument has the wrong type
     */
    semaphore(name: string, limit: number): Semaphore;
    /**
     * The read/write lock of this name: many readers or one writer. No I/O.
     *
     * @throws {InvalidArgumentError} where `name` is not a well-formed string
     */
    rwlock(name: string): RwLock;
    /**
     * A job of this name that is to be done once within `retentionMs`, 1 s to 366 days. No I/O.
     * Servers that keep nothing on disk forget what was done when they restart: with those, let the
     * retention pass between two restarts.
     *
     * @throws {InvalidArgumentError} where an argument has the wrong type
     */
    once(name: string, retentionMs: number): Once;
    /**
     * Campaigns for the leadership of `name` from now on, in the background.
     *
     * @throws {InvalidArgumentError | ClientClosedError}
     */
    elect(name: string, options?: ElectOptions): Election;
    /**
     * Takes over the lock that `ticket` stands for. Exactly one of all who try wins; renewal and a new,
     * larger fencing token begin with it. The ticket's ttl was how long the lock may wait for this call; from now
     * on it is the client's, unless set.
     *
     * @throws {NotHeldError} where the ticket is used up, in use, or has run out; the message tells
     * @throws {QuorumUnavailableError | LockContendedError | AbortError | ClientClosedError}
     */
    adopt(ticket: Ticket | string, options?: AdoptOptions): Promise<Guard>;
    /**
     * Shows, node by node, who holds the mutex and the read/write lock of this name: read-only. A node that
     * does not answer is part of the result. For a semaphore: {@link Semaphore.inspect}.
     *
     * @throws {InvalidArgumentError | ClientClosedError}
     */
    inspect(name: string): Promise<Inspection>;
    /** Checks the nodes before they are relied on. Whatever is wrong with them is part of the report. */
    health(): Promise<Health>;
    /**
     * Lets a node vote that is kept from voting because it came back without its data, for every client.
     *
     * Only where no lease from before the restart can be valid any more, or none matters: a lock that the
     * node forgot may be given to a second holder.
     *
     * @param node as `health` names it
     * @throws {InvalidArgumentError} where it is none of the client's nodes, or none is kept from voting
     * @throws {QuorumUnavailableError} where it does not answer
     * @throws {ClientClosedError}
     */
    admit(node: string): Promise<void>;
    /**
     * Goes on to another list of nodes, while locks are held and waited for.
     *
     * The new list has one node more or one less than before, in any order. Resolves once every lock of this client
     * stands on it. **Only when that is so in every process may any of them take the next step**: a lock could have
     * two holders otherwise. A node that is added has no vote for the longest ttl in use, as after a restart; the client
     * goes on with its old list until then. `docs/operations.md` shows the steps for a fleet.
     *
     * ```ts
     * const client = new Client(['memory://change-a', 'memory://change-b'])
     * await client.mutex('invoice:42').using(() => client.changeNodes(['memory://change-b']))
     * ```
     *
     * @param nodes the whole new list, as the constructor takes it. The list that the client has already is no error
     * @throws {ConfigError} where the list is wrong, or differs by more than one node, or another change is under way;
     *   nothing was sent
     * @throws {QuorumUnavailableError} where the new list cannot serve in time; the client keeps the old one
     * @throws {LockTimeoutError} where the new list is in use, and some locks do not stand on it yet: call this again
     *   with the same list
     * @throws {AbortError} where it was aborted; before the new list is in use, the client keeps the old one
     * @throws {ClientClosedError}
     */
    changeNodes(nodes: readonly string[], options?: ChangeNodesOptions): Promise<void>;
    /** Returns this client's counters and timings. Does no I/O, and also works after `close()`. */
    stats(): Stats;
    /**
     * Closes: later calls fail with ClientClosedError, every lock of this client is released, and what
     * is under way may finish within `limitMs`, 5 s by default. True where all of it did.
     */
    close(limitMs?: number): Promise<boolean>;
    /** Closes the client at the end of an `await using` block. */
    [Symbol.asyncDispose](): Promise<void>;
}

// credentials.d.ts
import type { NativeAsked } from '../native/index.js';
/** Which connection credentials are asked for. */
export interface CredentialsRequest {
    /** The node's address without user and password; in a cluster that of the server. */
    readonly node: string;
    /** True where the server refused the last ones: what is kept somewhere is not good any more. */
    readonly wasRefused: boolean;
}
/** What a server is logged in to with. */
export interface Credentials {
    /** The user, where it is not the URL's. */
    readonly user?: string | undefined;
    /** The password, or the token that stands for one. */
    readonly password?: string | undefined;
    /** It is called `user`. */
    readonly username?: never;
    /**
     * For how long they are good from now on: in time before, new ones are asked for, and the connection goes on
     * with them.
     */
    readonly validForMs?: number | undefined;
    /** A certificate to show to the server, in PEM. Needs `keyPem`. */
    readonly certPem?: string | undefined;
    /** The private key of `certPem`, in PEM. */
    readonly keyPem?: string | undefined;
}
/** Gives credentials for a connection. */
export type CredentialsProvider = (request: CredentialsRequest) => Credentials | PromiseLike<Credentials>;
/**
 * Gives `asked` what `provider` finds. Where it fails, the connection has none for now and is tried again; why is what
 * calls fail with, and given back.
 */
export declare function answer(provider: CredentialsProvider, asked: NativeAsked): Promise<string | null>;

// election.d.ts
import { type QuorlockError } from './errors.js';
import { type Guard } from './guard.js';
import type { Released } from './reports.js';
/** Options of {@link Client.elect}. */
export interface ElectOptions {
    /** How long a leader's lease lives without renewal, which is always done. */
    readonly ttlMs?: number | undefined;
    /** How long a tenure may last, where leaders are to take turns. */
    readonly holdMaxMs?: number | undefined;
    /** The older name of `holdMaxMs`. */
    readonly holdMsMax?: number | undefined;
}
/** Options of {@link Election.waitUntilLeader}. */
export interface WonOptions {
    /** How long to wait at most; for as long as it takes unless given. */
    readonly waitMs?: number | undefined;
    /** Gives up waiting when aborted; the candidate goes on. */
    readonly signal?: AbortSignal | undefined;
    /** The older name of `waitMs`. */
    readonly limitMs?: number | undefined;
}
/**
 * A candidate for the leadership of one name, from {@link Client.elect}.
 *
 * It campaigns in the background, holds the mutex of that name for as long as this object lives, and
 * campaigns again where it was lost. {@link Election.resign}, the end of an `await using` block and closing
 * the client hand over at once; so does being collected as garbage together with its guards, but do not rely on when. No limit of
 * ordinary locks ends a tenure; `holdMaxMs` does, where leaders are to take turns. It does not keep the
 * process alive.
 *
 * ```ts
 * const election = client.elect('scheduler')
 * const tenure = await election.waitUntilLeader()
 * while (tenure.isHeld) await schedule(tenure.fencingToken)
 * await election.resign()
 * ```
 */
export declare class Election {
    #private;
    /** The name that is led. */
    readonly name: string;
    /** True where this candidate leads at this moment. Local; true also right after a pause. */
    get isLeader(): boolean;
    /**
     * The present tenure's fencing token, larger than every earlier one's; `null` where this candidate
     * does not lead, or tokens are not to be had. Local.
     */
    get fencingToken(): number | null;
    /** Why it could not be elected lately, if so: servers out of reach, say. It goes on. Local. */
    get trouble(): QuorlockError | null;
    /**
     * Waits until this candidate leads, and gives a guard of the tenure. The guard hears of the tenure's
     * end and has its fencing token; releasing it does not end the tenure, and it cannot be handed over.
     * Ask once in a tenure, or release what is asked for more often: where its signal was used, a guard stays in
     * memory until then.
     *
     * @throws {LockTimeoutError} where it was not elected within `waitMs`
     * @throws {NotHeldError} where it was resigned
     * @throws {AbortError | InvalidArgumentError | ClientClosedError}
     */
    waitUntilLeader(options?: WonOptions): Promise<Guard>;
    /** The older name of {@link Election.waitUntilLeader}. */
    won(options?: WonOptions): Promise<Guard>;
    /**
     * Who leads, as `host/pid/language/text`; `null` where nobody does.
     *
     * @throws {QuorumUnavailableError | ClientClosedError}
     */
    leader(): Promise<string | null>;
    /**
     * Stops being a candidate, and hands over at once where this one leads; the tenure's guards are lost
     * as `resigned`. Where there was nothing to give back the result is `already_expired`.
     */
    resign(): Promise<Released>;
    /** Resigns at the end of an `await using` block. */
    [Symbol.asyncDispose](): Promise<void>;
}

// errors.d.ts
import { type Failure } from '../native/index.js';
import type { Abortable } from './bridge.js';
import type { LossReason, NodeOutcome } from './reports.js';
/** The stable code of an error; `ABORT_ERR` is Node's own code for what an AbortSignal ended. */
export type ErrorCode = 'QUORLOCK_CONTENDED' | 'QUORLOCK_TIMEOUT' | 'QUORLOCK_QUORUM_UNAVAILABLE' | 'QUORLOCK_LEASE_LOST' | 'QUORLOCK_NOT_HELD' | 'ABORT_ERR' | 'QUORLOCK_INVALID_ARGUMENT' | 'QUORLOCK_INVALID_CONFIG' | 'QUORLOCK_CLOSED' | 'QUORLOCK_FORKED' | 'QUORLOCK_PROTOCOL' | 'QUORLOCK_INTERNAL';
/** The fields of an error other than its message. */
export interface ErrorDetails {
    /** Default: the code of the error's class. */
    readonly code?: ErrorCode;
    /** Default: the value that Quorlock reports for this code. */
    readonly isRetryable?: boolean;
    readonly field?: string | null;
    readonly argument?: string | null;
    readonly resource?: string | null;
    readonly operation?: string | null;
    readonly attempts?: number;
    readonly elapsedMs?: number;
    readonly outcomes?: readonly NodeOutcome[];
    /** Why a ticket was rejected. Used by `NotHeldError` and `InvalidArgumentError`. */
    readonly ticketState?: string | null;
    readonly cause?: unknown;
}
/**
 * The base class of all Quorlock errors. Distinguish errors by `code` or by class. Messages and fields never contain
 * passwords, tokens or raw server replies.
 *
 * All constructor arguments are optional, so a mock can throw `new LockTimeoutError()`.
 */
export declare class QuorlockError extends Error {
    /** The stable code of this kind of error. */
    readonly code: ErrorCode;
    /** True where the same call, made again later, can succeed with nothing else changed. */
    readonly isRetryable: boolean;
    /** The path of the argument or option that is wrong, such as `acquire.ttl_ms`: the same in all languages. */
    readonly field: string | null;
    /** The same as it was typed here, such as `ttlMs` or `nodes[2]`. */
    readonly argument: string | null;
    /** The resource the operation was about. */
    readonly resource: string | null;
    /** The operation, such as `acquire`. */
    readonly operation: string | null;
    /** How many rounds were tried. */
    readonly attempts: number;
    /** How long the operation ran, in milliseconds. */
    readonly elapsedMs: number;
    /** What each node said in the last round; empty where no node was asked. */
    readonly outcomes: readonly NodeOutcome[];
    constructor(message?: string, details?: ErrorDetails);
}
/** Somebody else holds the lock and the call did not wait. */
export declare class LockContendedError extends QuorlockError {
}
/** The wait ended before the lock became free. */
export declare class LockTimeoutError extends QuorlockError {
}
/** Too few nodes answered, so nobody can tell who holds the lock. */
export declare class QuorumUnavailableError extends QuorlockError {
}
/** The lock was lost while it was in use: stop, somebody else may have it. */
export declare class LeaseLostError extends QuorlockError {
    /** Why it was lost. */
    readonly loss: LossReason | null;
    constructor(message?: string, details?: ErrorDetails & {
        readonly loss?: LossReason | null;
    });
}
/** The caller does not hold what it wants to change: released, handed over, or a used ticket. */
export declare class NotHeldError extends QuorlockError {
    constructor(message?: string, details?: ErrorDetails);
    /**
     * Why a ticket was refused. `spent`: it was used and its work is done, so a duplicate can stop.
     * `adopted`: another worker has this ticket now. `expired`: its lease expired or was released, so the
     * lock must be acquired again. `null` where no ticket was refused.
     */
    get ticketState(): 'spent' | 'adopted' | 'expired' | null;
}
/** The call was given up through its AbortSignal; `cause` is the signal's reason. */
export declare class AbortError extends QuorlockError {
}
/** An argument is outside its bounds or of the wrong type; nothing was sent. */
export declare class InvalidArgumentError extends QuorlockError {
    /**
     * `newer` for a ticket that only a newer version of Quorlock can read: put its job off, and a worker that has been
     * upgraded does it.
     */
    readonly ticketState: 'newer' | null;
    constructor(message?: string, details?: ErrorDetails & {
        readonly ticketState?: string | null;
    });
}
/** The client's configuration is wrong, or the servers contradict it. */
export declare class ConfigError extends QuorlockError {
}
/** The client was closed. */
export declare class ClientClosedError extends QuorlockError {
}
/** A server broke the protocol. */
export declare class ProtocolError extends QuorlockError {
}
/** A bug in Quorlock. */
export declare class InternalError extends QuorlockError {
}
/** The class of each code of the engine's table. */
export declare const CLASSES: Readonly<Record<string, typeof QuorlockError>>;
/** The error of a failed call. */
export declare function errorOf(failure: Failure, more?: {
    readonly cause?: unknown;
    readonly loss?: string | null;
}): QuorlockError;
/** A wrong argument, refused before the engine is asked; `typed` is its name where it was given by an older one. */
export declare function invalid(field: string, message: string, typed?: string): QuorlockError;
/** A call that its AbortSignal ended. */
export declare function aborted({ operation, resource, signal }: Abortable): AbortError;

// guard.d.ts
import { inspect } from 'node:util';
import type { NativeGuard } from '../native/index.js';
import type { Client } from './client.js';
import type { LossReason, Mode, Released } from './reports.js';
import { Ticket } from './ticket.js';
/** Options of {@link Guard.detach}. */
export interface DetachOptions {
    /**
     * How long the job may stay in its queue: the ticket is good for so long from now. 10 ms to 24 h, and never less
     * than the lease's own ttl, which is the default.
     */
    readonly ttlMs?: number | undefined;
}
/** Options of {@link Guard.extend}. */
export interface ExtendOptions {
    /**
     * How long the lock lives without renewal from now on, be that longer or shorter than before: 10 ms to 24 h. As long
     * as it did by default.
     */
    readonly ttlMs?: number | undefined;
}
/** Options of {@link Guard.upgrade}. */
export interface UpgradeOptions {
    /** How long to wait for the readers to leave, in milliseconds; as long as the client waits by default. */
    readonly waitMs?: number | undefined;
    /** Gives up waiting when aborted: the guard holds the lock as before. */
    readonly signal?: AbortSignal | undefined;
}
/**
 * A held lock, the only thing here that has state.
 *
 * The engine renews it in the background, also while the event loop is blocked, until it is
 * released, handed over, lost, or the cap on its hold time is reached.
 *
 * Keep it as long as you need the lock. Where a guard is collected as garbage the lock is given back, in the
 * middle of the work, and the process warns with the code `QUORLOCK_GUARD_NOT_KEPT`. Where its
 * {@link Guard.signal} was used it is not collected before the lock ends.
 */
export declare class Guard {
    #private;
    /** The resource this lock is for. */
    readonly resource: string;
    private constructor();
    /** The client this lock was acquired with. */
    get client(): Client;
    /**
     * True where the lock may be used at this moment. Local and synchronous; it tells the truth also
     * right after the event loop was blocked, whether or not the loss was signalled yet.
     */
    get isHeld(): boolean;
    /** How long the lock may still be used unless it is renewed, in milliseconds; 0 once it may not. */
    get remainingMs(): number;
    /**
     * The fencing token: hand it to every store you write to. It grows with each holder and stays
     * below 2^53. `null` where fencing is off or a majority of the nodes cannot count.
     */
    get fencingToken(): number | null;
    /** True where this lock came by a ticket, without a gap since the publisher acquired it. */
    get isAdopted(): boolean;
    /** True where this lock is of a job that is done once: releasing it says that it is done. */
    get isOnce(): boolean;
    /** The resources this lock is for: one, or those of a multi-resource lock. */
    get resources(): readonly string[];
    /** The slots of a semaphore that are held, each below its limit; empty for any other lock. */
    get slots(): readonly number[];
    /** How a read/write lock is held now; `null` for any other lock. */
    get mode(): Mode | null;
    /** Why the lock was lost; `null` where it was not. */
    get loss(): LossReason | null;
    /**
     * Aborted once when the lock is lost, with a {@link LeaseLostError} as its reason; never where it
     * is released or handed over first. Hand it to whatever does the work. Its listeners run in the
     * AsyncLocalStorage context in which it was first read.
     *
     * If the lease expires within 5 s, a listener keeps the process alive until the lease expires or is renewed. To wait
     * longer, use {@link Guard.waitForLoss}.
     */
    get signal(): AbortSignal;
    /**
     * Throws where the lock may not be used now. Put it before each step that needs the lock.
     *
     * @throws {LeaseLostError} where it was lost
     * @throws {NotHeldError} where it was released or handed over
     */
    check(): void;
    /**
     * One more guard of the same lock, for the same owner: a part of the work that locks for itself gets
     * it from whoever has the lock already. Local.
     *
     * Each guard is released by itself; the lock is given back with the last one, whose release says
     * whether the work is done. An inner release is `still_held`. A loss reaches all.
     *
     * @throws {LeaseLostError} where it was lost
     * @throws {NotHeldError} where this guard was released or the lock handed over
     */
    reenter(): Guard;
    /**
     * Keeps the lock until `promise` settles, even if the locked function returns or this guard is released first.
     *
     * `using` still resolves when its function returns, and the guard stays valid until the promise settles. `once.run`
     * and job processors wait for the promise. If it rejects, the job does not count as done.
     *
     * ```ts
     * await mutex.using((guard) => {
     *   const upload = startUpload()
     *   guard.keepUntil(upload.done)
     *   return upload
     * })
     * ```
     *
     * @throws {InvalidArgumentError} if `promise` is not a promise
     * @throws {LeaseLostError} if the lock was lost
     * @throws {NotHeldError} if this guard was released or detached
     */
    keepUntil(promise: PromiseLike<unknown>): void;
    /**
     * Resolves with `true` when the lock is lost, or with `false` when it is released or detached first. Unlike a held
     * lock, this call keeps the process alive.
     */
    waitForLoss(): Promise<boolean>;
    /**
     * Renews the lock now, beside the background renewal; to another time, where one is given.
     *
     * @throws {LeaseLostError} where it is lost
     * @throws {NotHeldError} where it was released or handed over
     * @throws {QuorumUnavailableError} where too few nodes confirmed in time; the old validity stands
     * @throws {InvalidArgumentError} where `ttlMs` is out of bounds
     */
    extend(options?: ExtendOptions): Promise<void>;
    /**
     * Makes this guard of a read/write lock a writer's, with a new, larger fencing token.
     *
     * An upgradeable guard waits until the readers have left; no new reader comes in meanwhile. A reader is
     * tried once, whatever the wait: two that waited would wait for each other. Where it fails or is aborted,
     * the guard holds the lock as it did before.
     *
     * ```ts
     * const guard = await client.rwlock('catalogue').upgradeable().acquire()
     * if (await isStale()) {
     *   await guard.upgrade()
     *   await refresh(guard.fencingToken)
     *   await guard.downgrade() // the others may read again, this one goes on reading
     * }
     * ```
     *
     * @throws {LockTimeoutError} where others read for all the wait
     * @throws {LockContendedError} where others read and it does not wait
     * @throws {InvalidArgumentError} where it is no read/write lock, or was re-entered
     * @throws {QuorumUnavailableError | LeaseLostError | NotHeldError | AbortError | ClientClosedError}
     */
    upgrade(options?: UpgradeOptions): Promise<void>;
    /**
     * Makes this guard of a read/write lock a reader's, at once, and lets other readers in. It keeps its
     * validity and its fencing token.
     *
     * @throws {InvalidArgumentError} where it is no read/write lock, or was re-entered
     * @throws {LeaseLostError | NotHeldError}
     */
    downgrade(): Promise<void>;
    /**
     * Gives the lock back on every node, in one round, within one node timeout. It may be called
     * again, and tells the same each time.
     *
     * @throws {NotHeldError} where the lock was handed over. That the lease had expired, or that too
     * few nodes answered, is a result and not an error.
     */
    release(): Promise<Released>;
    /**
     * Gives the lock back, and makes sure that it counts, as a job that is done once wants to know.
     *
     * @throws {LeaseLostError} where the lease was gone before: the work does not count as done
     * @throws {QuorumUnavailableError} where too few nodes confirmed in time; they are told further
     * @throws {NotHeldError} where the lock was handed over
     */
    complete(): Promise<void>;
    /**
     * Gives the lock back in the background, without saying that the work is done: a ticket that the
     * lock came by is not used up, so that a redelivery of the job may go on. For work that failed.
     * Does nothing once the lock is released or handed over.
     */
    abandon(): void;
    /**
     * Hands the lock over: the guard ends here, and whoever adopts the ticket goes on with it. Nothing
     * renews the lock until it is adopted.
     *
     * @throws {LeaseLostError} where it is lost
     * @throws {NotHeldError} where it was released or handed over
     * @throws {QuorumUnavailableError} where too few nodes confirmed; the guard still holds the lock
     * @throws {InvalidArgumentError} where `ttlMs` is out of bounds
     */
    detach(options?: DetachOptions): Promise<Ticket>;
    /**
     * Gives the lock back at the end of an `await using` block, unless it was handed over. A block may end by
     * an exception: a job that is done once, or whose lock came by a ticket, counts as done only where the
     * guard was released before.
     */
    [Symbol.asyncDispose](): Promise<void>;
    [inspect.custom](): string;
}
/** The guard of a lock that the engine won; it keeps `owner` from being collected. */
export declare function guardOf(native: NativeGuard, client: Client, resource: string, owner?: object): Guard;
/** The locks of `client` have ended with it. */
export declare function forget(client: Client): void;

// index.d.ts
/**
 * Distributed locks over independent Redis or Valkey servers.
 *
 * @packageDocumentation
 */
export { Client, type AdoptOptions, type ChangeNodesOptions, type ClientOptions } from './client.js';
export type { Credentials, CredentialsProvider, CredentialsRequest } from './credentials.js';
export { Election, type ElectOptions, type WonOptions } from './election.js';
export { AbortError, ClientClosedError, ConfigError, InternalError, InvalidArgumentError, LeaseLostError, LockContendedError, LockTimeoutError, NotHeldError, ProtocolError, QuorlockError, QuorumUnavailableError, type ErrorCode, } from './errors.js';
export { Guard, type DetachOptions, type ExtendOptions, type UpgradeOptions } from './guard.js';
export { Lock, type AcquireOptions, type InspectOptions, type Work } from './lock.js';
export { Multi } from './multi.js';
export { Mutex } from './mutex.js';
export { Once } from './once.js';
export type { Fault, FaultClass, Health, HealthWarning, HeldSlot, Inspection, LockEvent, LossReason, Mode, NodeHealth, NodeOutcome, NodeStatus, NodeView, Released, Sharer, Stats, } from './reports.js';
export { ModeLock, RwLock } from './rwlock.js';
export { Semaphore, type PermitOptions } from './semaphore.js';
export { Ticket } from './ticket.js';

// lock.d.ts
import type { NativeTerms } from '../native/index.js';
import { type Guard } from './guard.js';
/** What one call may set apart from the client's own options. */
export interface AcquireOptions {
    /** How long the lease lives without renewal, in milliseconds: 10 ms to 24 h. */
    readonly ttlMs?: number | undefined;
    /** How long to wait for the lock at most, in milliseconds; 0 means one try. */
    readonly waitMs?: number | undefined;
    /** Whether the lease is renewed in the background until it is released. */
    readonly renew?: boolean | undefined;
    /** How long the lease may be held in all, in milliseconds; there it ends and is lost. */
    readonly holdMaxMs?: number | undefined;
    /** The older name of `holdMaxMs`. */
    readonly holdMsMax?: number | undefined;
    /** Gives up waiting when aborted: nothing is left behind. */
    readonly signal?: AbortSignal | undefined;
}
export declare const ACQUIRE_OPTIONS: ReadonlySet<string>;
/** What the engine is told, and the signal that stays on this side. */
export interface Call {
    readonly terms: NativeTerms | undefined;
    readonly signal: AbortSignal | undefined;
}
/** `options` with every type checked; `known` are their names, where there are more than the usual ones. */
export declare function callOf(options: AcquireOptions | undefined, known?: ReadonlySet<string>): Call;
/** Options of calls that run a function under a lock. */
export interface InspectOptions {
    /**
     * Whether the function's result is inspected for unfinished work, such as a stream. If `false`, the lock is released
     * when the function returns, unless it called `guard.keepUntil`. Default: `true`.
     */
    readonly inspectResult?: boolean | undefined;
}
/** Separates `inspectResult` from the options for acquiring the lock. */
export declare function splitInspectOption<O extends object>(field: string, given: (O & InspectOptions) | undefined): [options: O | undefined, inspectResult: boolean | undefined];
/** Work done under a lock. */
export type Work<T> = (guard: Guard, signal: AbortSignal) => T | PromiseLike<T>;
/** The arguments `([options], work)`. Options behind `work` would not be seen, so they are refused. */
export declare function workOf<O extends AcquireOptions, T>(field: string, first: O | Work<T> | undefined, second: Work<T> | undefined): [O | undefined, Work<T>];
/**
 * A lock that is to be taken: a {@link Mutex}, a {@link Multi}, a {@link Semaphore}, or a read/write lock in one
 * mode. Making one does no I/O and keeps nothing: make it where you need it, or keep it.
 */
export declare abstract class Lock<Options extends AcquireOptions> {
    #private;
    /**
     * Takes the lock, waiting for it: first in, first out over all processes.
     *
     * @throws {LockTimeoutError} where it cannot be had for all the wait
     * @throws {LockContendedError} where it cannot be had and `waitMs` is 0
     * @throws {QuorumUnavailableError} where too few nodes answered
     * @throws {AbortError} where `signal` is aborted first
     * @throws {InvalidArgumentError | ConfigError | ClientClosedError}
     */
    acquire(options?: Options): Promise<Guard>;
    /**
     * Takes the lock if it can be had at once; `null` where it cannot.
     *
     * @throws as {@link Lock.acquire}, without LockTimeoutError and LockContendedError
     */
    tryAcquire(options?: Options): Promise<Guard | null>;
    /**
     * Runs `work` under the lock and releases it whatever comes of it. What `work` returns or throws
     * is passed on as it is. `work` gets the guard and a signal that is aborted if the lock is lost.
     *
     * If `work` returns unfinished work, such as a generator, a new stream or a child process, the lock is held until
     * that work finishes. Start reading such a result within 10 s. See docs/return-values.md.
     *
     * ```ts
     * const sum = await client.mutex('sum').using(async (guard, signal) => {
     *   const response = await fetch(url, { signal })
     *   guard.check()
     *   return response.status
     * })
     * ```
     *
     * @throws {LeaseLostError} where the lock was lost before `work` returned
     * @throws as {@link Lock.acquire}
     */
    using<T>(work: Work<T>): Promise<T>;
    using<T>(options: (Options & InspectOptions) | undefined, work: Work<T>): Promise<T>;
}
/** Options of {@link hold}. */
interface HoldOptions extends InspectOptions {
    /** Names the function in warnings about its result. */
    readonly field?: string;
    /** Runs the function, and the body of a generator that it returns, in the function's async context. */
    readonly within?: <R>(part: () => R) => R;
}
/**
 * Runs `work` and then releases `guard`. Rejects with LeaseLostError if the lock was lost before `work` returned. An
 * adopted ticket is consumed only if the work succeeded.
 *
 * If the result contains unfinished work, or `guard.keepUntil` was called, the release happens in the background when
 * that work has finished.
 */
export declare function hold<T>(guard: Guard, work: () => T | PromiseLike<T>, { field, within, inspectResult }?: HoldOptions): Promise<T>;
export {};

// multi.d.ts
import { Lock, type AcquireOptions } from './lock.js';
/**
 * A lock on several resources that are taken and given back together.
 *
 * Each is the very lock that the mutex of its name is, and excludes it. All are asked for in one round
 * and have one guard, one renewal and one fencing token. A caller that waits holds nothing meanwhile, so
 * the order of the names does not matter. No name, more than 64, or one twice is reported by the first
 * call. Making one does no I/O.
 *
 * ```ts
 * await client.multi(['account:1', 'account:2']).using(async (guard) => {
 *   await transfer(guard.resources, guard.fencingToken)
 * })
 * ```
 */
export declare class Multi extends Lock<AcquireOptions> {
    /** The resources' names as they were given. */
    readonly names: readonly string[];
}

// mutex.d.ts
import { Lock, type AcquireOptions } from './lock.js';
/**
 * A lock that one holder has at a time, over all processes that use the same nodes and key.
 *
 * Making one does no I/O and keeps nothing: make it where you need it, or keep it.
 */
export declare class Mutex extends Lock<AcquireOptions> {
    /** The resource's name. */
    readonly name: string;
    /** No other lock will do where a mutex is asked for. */
    protected readonly kind: 'mutex';
}

// nestjs-bullmq/index.d.ts
/**
 * Locks that go with BullMQ jobs, for NestJS.
 *
 * @packageDocumentation
 */
import 'reflect-metadata';
import { WorkerHost } from '@nestjs/bullmq';
import { type OnModuleDestroy } from '@nestjs/common';
import type { Job } from 'bullmq';
import { type LockedProcessorOptions, type UnlockedProcessorOptions } from '../bullmq/processor.js';
import type { Locked } from '../bullmq/locked-data.js';
import type { Client } from '../client.js';
import type { Guard } from '../guard.js';
/**
 * A `@Processor()` whose jobs come with their lock: it is taken over, renewed, and given back around
 * {@link work}, as {@link lockedProcessor} describes. `currentGuard()` works in all that it calls.
 *
 * ```ts
 * @Processor('payments')
 * export class PaymentsProcessor extends LockedWorkerHost<Order, Receipt> {
 *   constructor(private readonly bank: Bank, private readonly store: Store) {
 *     super()
 *   }
 *
 *   async work(job: Job<Locked<Order>>, guard: Guard, signal: AbortSignal): Promise<Receipt> {
 *     // The job may come again after a worker died here: the key keeps the bank from being paid twice.
 *     const receipt = await this.bank.charge(job.data, { idempotencyKey: job.data.id, signal })
 *     await this.store.write(job.data, receipt, guard.fencingToken)
 *     return receipt
 *   }
 * }
 * ```
 *
 * An override of `process` should call `super.process()`. If it calls `this.work()` instead, that call acquires the lock.
 * If it completes a job that needs a lock without calling either, the process emits `QUORLOCK_LOCK_BYPASSED`.
 *
 * When the application shuts down, jobs that run are waited for before the client closes.
 */
export declare abstract class LockedWorkerHost<T extends object, R> extends WorkerHost implements OnModuleDestroy {
    #private;
    /**
     * @param client the one without a name by default, which Nest injects
     * @param options with `whenUnlocked: 'run'`, {@link work} gets `null` as the guard of a job without a lock
     */
    constructor(client?: Client, options?: LockedProcessorOptions | UnlockedProcessorOptions);
    /** Does the work of one job while its lock is held. */
    protected abstract work(job: Job<Locked<T>, R>, guard: Guard, signal: AbortSignal): Promise<R>;
    /** Called by BullMQ. */
    process(job: Job<Locked<T>, R>, token?: string, signal?: AbortSignal): Promise<R | undefined>;
    /** Takes no more jobs, and waits for those that run: for `shutdownMs` at most, then they lose their locks. */
    onModuleDestroy(): Promise<void>;
}

// nestjs/current-guard.d.ts
import type { Client } from '../client.js';
import type { Guard } from '../guard.js';
/** A call of a `@Locked()` method. */
export interface Doer {
    readonly self: unknown;
    readonly property: string | symbol;
    /** The undecorated method. */
    readonly method: unknown;
}
/** Work under a lock. */
export declare class Holder {
    #private;
    readonly guard: Guard;
    /** The method that holds the lock, used to detect recursion and `super` calls. `undefined` for a job. */
    readonly doer: Doer | undefined;
    /** The name of the work's function in stacks, which no other has. */
    readonly mark: string;
    constructor(guard: Guard, doer?: Doer);
    /** Runs a part of the work, with its guard as the current one. */
    readonly within: <R>(part: () => R) => R;
    /** `work`, to be seen in the stacks of whatever it waits for. */
    marked<T>(work: () => T | PromiseLike<T>): () => Promise<T>;
}
/**
 * The guard of the innermost `@Locked()` method or locked job that led here, also in what it calls:
 * its fencing token for every write, its signal for whatever can be aborted.
 *
 * @throws {NotHeldError} outside of one
 */
export declare function currentGuard(): Guard;
/** Locks of one name are apart where their kinds are. */
export type Kind = 'mutex' | 'semaphore' | 'rwlock';
/** The work that led here and holds one of `names` already. */
export declare function holdersOf(client: Client, kind: Kind, names: readonly string[]): Holder[];
/**
 * True where one of `holders` waits for the caller, who must have been suspended before. V8 tells in the stack who
 * waits for an async function, over any number of them. Where it cannot tell, as with code compiled for targets
 * without async functions, nobody seems to wait.
 */
export declare function isAwaitedBy(holders: readonly Holder[]): boolean;

// nestjs/election.d.ts
import { type FactoryProvider } from '@nestjs/common';
import type { Election, ElectOptions } from '../election.js';
/** Options of {@link provideElection}. */
export interface ElectionOptions extends ElectOptions {
    /** Which client: the one without a name by default. */
    readonly client?: string | undefined;
}
/**
 * A provider that campaigns for the leadership of `name` as long as the application runs; its shutdown
 * hands over to the next instance. {@link InjectElection} gives the `Election`.
 *
 * ```ts
 * @Injectable()
 * class Scheduler {
 *   constructor(@InjectElection('scheduler') private readonly election: Election) {}
 *
 *   @Cron('* * * * *')
 *   async tick(): Promise<void> {
 *     if (this.election.isLeader) await schedule(this.election.fencingToken)
 *   }
 * }
 *
 * @Module({ providers: [provideElection('scheduler'), Scheduler] })
 * class SchedulerModule {}
 * ```
 */
export declare function provideElection(name: string, options?: ElectionOptions): FactoryProvider<Election>;
/** Injects the `Election` that {@link provideElection} provides under this name. */
export declare function InjectElection(name: string): PropertyDecorator & ParameterDecorator;

// nestjs/exception-filter.d.ts
import { type ArgumentsHost, type ExceptionFilter, type HttpException } from '@nestjs/common';
import { ApplicationConfig, HttpAdapterHost } from '@nestjs/core';
/**
 * Returns a 409 exception for a busy lock, a 503 exception for a missing quorum, and `undefined` for any other error.
 * The response body is constant, so it never contains lock names or node addresses. `cause` is the original error.
 *
 * Use it in a catch-all exception filter: `super.catch(toHttpException(error) ?? error, host)`.
 */
export declare function toHttpException(error: unknown): HttpException | undefined;
/**
 * Responds with HTTP 409 if a lock is busy, and with 503 if too few nodes respond. Other transports keep Nest's default
 * error handling.
 *
 * `QuorlockModule` registers this filter with the lowest priority, so your own filters still receive every error that
 * they match. To give it priority over a global catch-all filter, add `@UseFilters(QuorlockExceptionFilter)`.
 */
export declare class QuorlockExceptionFilter implements ExceptionFilter {
    #private;
    /** @param adapterHost injected by Nest, or `app.get(HttpAdapterHost)` */
    constructor(adapterHost: HttpAdapterHost);
    catch(error: Error, host: ArgumentsHost): void;
}
/** Registers {@link QuorlockExceptionFilter} for the whole application. */
export declare class DefaultFilter {
    constructor(config: ApplicationConfig, adapterHost: HttpAdapterHost);
}

// nestjs/health.d.ts
import { Client } from '../client.js';
/** One entry of a health check's result, in the shape `@nestjs/terminus` takes. */
export type QuorlockHealthResult = Record<string, {
    readonly status: 'up' | 'down';
    /** Votes that make a majority. */
    readonly quorum: number;
    readonly nodes: number;
    readonly reachable: number;
    /** What is worth a look, such as a server that may evict locks. */
    readonly warnings: readonly string[];
}>;
/**
 * Tells whether locks can be had: up while a majority of the nodes can be reached.
 *
 * ```ts
 * health.check([() => this.quorlock.isHealthy('locks')])
 * ```
 *
 * For a client with a name: `new QuorlockHealthIndicator(client)`.
 */
export declare class QuorlockHealthIndicator {
    private readonly client;
    constructor(client: Client);
    /**
     * The client's health under `key`.
     *
     * @throws Where locks cannot be had, an error that every version of Terminus reports as `down`, with the
     * health as its `causes`.
     */
    isHealthy(key?: string): Promise<QuorlockHealthResult>;
}

// nestjs/index.d.ts
/**
 * Quorlock for NestJS: a module, a decorator, an exception filter and a health indicator.
 *
 * @packageDocumentation
 */
export { currentGuard } from './current-guard.js';
export { InjectElection, provideElection, type ElectionOptions } from './election.js';
export { QuorlockExceptionFilter, toHttpException } from './exception-filter.js';
export { QuorlockHealthIndicator, type QuorlockHealthResult } from './health.js';
export { Locked, type LockedOptions, type LockKey } from './locked.js';
export { QuorlockModule } from './module.js';
export type { QuorlockAsyncOptions, QuorlockNaming, QuorlockOptions, QuorlockOptionsFactory, } from './options.js';
export { QuorlockTestingModule } from './testing.js';
export { InjectQuorlock, quorlockToken } from './tokens.js';

// nestjs/locked.d.ts
import 'reflect-metadata';
import { type AcquireOptions } from '../lock.js';
import type { Mode } from '../reports.js';
/** A resource's name, or the names of several, made of a method's arguments. */
export type LockKey<Args extends readonly unknown[]> = string | readonly string[] | ((...args: Args) => string | readonly string[]);
/** Options of {@link Locked}. */
export interface LockedOptions<Args extends readonly unknown[]> extends Omit<AcquireOptions, 'signal'> {
    /**
     * The resource: text in which `{0}` is the first argument and `{1.order.id}` a property of the second; no
     * other braces, and what they name must be there. Or a function of the arguments; text in which an id is missing, as in
     * `payment:undefined`, is refused, as it would be one lock for everybody. An array of them is held as one lock, as
     * `client.multi` does.
     */
    readonly key: LockKey<Args>;
    /** So many calls at a time, over all processes: the limit of a semaphore instead of a mutex. */
    readonly limit?: number | undefined;
    /** The older name of `limit`. */
    readonly permits?: number | undefined;
    /** Readers beside each other, a writer alone: how to hold a read/write lock instead of a mutex. */
    readonly mode?: Mode | undefined;
    /** Which client: the one without a name by default. */
    readonly client?: string | undefined;
    /**
     * What to do where somebody else has the lock: wait for it, or do not run the method at all and
     * resolve with `undefined`. `wait` by default. `skip` keeps runs apart and does not make them one: who comes
     * right after the other has ended runs again. What is to be done once is for {@link Client.once}.
     *
     * A method that calls itself is skipped inside of itself. Where another method has the lock and waits for this one,
     * it would be skipped each time, so the call is refused.
     *
     * A call with a stalled BullMQ job as an argument waits instead of being skipped, because the holder may be the
     * job's crashed worker.
     */
    readonly whenHeld?: 'wait' | 'skip' | undefined;
    /**
     * Whether the method's result is inspected for unfinished work, such as a stream. If `false`, the lock is released when
     * the method returns, unless it called `currentGuard().keepUntil`. Invalid for a generator method. Default: `true`.
     */
    readonly inspectResult?: boolean | undefined;
}
/** A method that can be locked: one that returns a promise. It may have more arguments than its key needs. */
type Method<Args extends readonly any[]> = (...args: [...Args, ...any[]]) => Promise<any> | AsyncGenerator<any>;
/** What decorates a {@link Method}. */
type MethodOnly<Args extends readonly any[]> = <M extends Method<Args>>(target: object, property: string | symbol, descriptor: TypedPropertyDescriptor<M>) => void;
/**
 * Runs the method under a lock of a client that Nest injects, and gives the lock back whatever comes
 * of it. What the method returns or throws is passed on as it is; where the lock was lost before the
 * method ended, the call rejects with LeaseLostError. {@link currentGuard} gives the guard.
 *
 * An `async *method()` holds the lock from its first read until it finishes. If a method returns unfinished work, such as
 * an Observable, a new stream or a `StreamableFile`, the lock is held until that work finishes.
 *
 * An override does not inherit the decorator. An override with its own `@Locked()` can await `super.method()`.
 *
 * ```ts
 * @Locked({ key: 'payment:{0.id}', ttlMs: 20_000 })
 * async charge(order: Order): Promise<Receipt> {
 *   const { fencingToken, signal } = currentGuard()
 *   …
 * }
 * ```
 */
export declare function Locked<Args extends readonly any[]>(options: LockedOptions<Args> | string): MethodOnly<Args>;
export {};

// nestjs/module.d.ts
import { type DynamicModule } from '@nestjs/common';
import type { QuorlockAsyncOptions, QuorlockNaming, QuorlockOptions } from './options.js';
/**
 * Makes a client and closes it when the application has shut down: behind requests, jobs and the hooks of all other
 * modules. Once `shutdownMs` have passed, every lock is given back, and the signal of its work aborted.
 *
 * Modules that ask for the same options have one client together. For one with other options give it a `name`.
 *
 * ```ts
 * @Module({ imports: [QuorlockModule.forRoot({ nodes: ['redis://a', 'redis://b', 'redis://c'] })] })
 * export class AppModule {}
 * ```
 *
 * Signals end an application in this order only after `app.enableShutdownHooks()`.
 */
export declare class QuorlockModule {
    /** A client with these options. */
    static forRoot(options: QuorlockOptions & QuorlockNaming): DynamicModule;
    /** A client with options that something injected makes. */
    static forRootAsync(options: QuorlockAsyncOptions): DynamicModule;
}

// nestjs/options.d.ts
import type { ModuleMetadata, Type } from '@nestjs/common';
import type { ClientOptions } from '../client.js';
/** What makes a client: its nodes, its options, and how long a shutdown waits for its locks. */
export interface QuorlockOptions extends ClientOptions {
    /** `redis://`, `rediss://`, `unix://` or `memory://name` URLs, one for each server. */
    readonly nodes: readonly string[];
    /**
     * How long `@Locked()` methods and locked jobs may still run once the application shuts down: 5 s by default. Then
     * their locks are given back and their signals aborted; a second later their callers go on with LeaseLostError.
     */
    readonly shutdownMs?: number | undefined;
}
/** Which client a module makes, and who sees it. */
export interface QuorlockNaming {
    /** The client's name for `@InjectQuorlock(name)`; the client without a name by default. */
    readonly name?: string | undefined;
    /** Whether every module can inject the client: yes by default. */
    readonly isGlobal?: boolean | undefined;
}
/** Makes the options of a client, for `useClass` and `useExisting`. */
export interface QuorlockOptionsFactory {
    createQuorlockOptions(): QuorlockOptions | Promise<QuorlockOptions>;
}
/** Options that are made by something injected, such as a config service. */
export interface QuorlockAsyncOptions extends QuorlockNaming, Pick<ModuleMetadata, 'imports'> {
    readonly useFactory?: (...injected: any[]) => QuorlockOptions | Promise<QuorlockOptions>;
    readonly inject?: Extract<NonNullable<ModuleMetadata['providers']>[number], {
        inject?: unknown;
    }>['inject'];
    readonly useClass?: Type<QuorlockOptionsFactory>;
    readonly useExisting?: Type<QuorlockOptionsFactory>;
}

// nestjs/testing.d.ts
import { type DynamicModule } from '@nestjs/common';
import type { ClientOptions } from '../client.js';
import type { QuorlockNaming } from './options.js';
/**
 * For tests: a client on an embedded node of its own, so that no server is needed and no test sees
 * another's locks. The whole application locks there, also modules that import {@link QuorlockModule} with the nodes of
 * your servers. Everything else is as with that.
 *
 * ```ts
 * const app = await Test.createTestingModule({
 *   imports: [AppModule, QuorlockTestingModule.forRoot()],
 * }).compile()
 * ```
 *
 * A client with a name has a module of its own: `QuorlockTestingModule.forRoot({ name: 'reports' })`.
 */
export declare class QuorlockTestingModule {
    static forRoot(options?: ClientOptions & QuorlockNaming): DynamicModule;
}

// nestjs/tokens.d.ts
import { Client } from '../client.js';
/** What a client is provided under: its class where it has no name. */
export declare function quorlockToken(name?: string): typeof Client | string;
/**
 * Injects the client of this name, or the one without a name; that one can also be injected by its
 * type, `Client`.
 */
export declare function InjectQuorlock(name?: string): PropertyDecorator & ParameterDecorator;

// once.d.ts
import { type Guard } from './guard.js';
import { type AcquireOptions, type InspectOptions, type Work } from './lock.js';
/**
 * A job that is to be done once, whoever comes to do it: within the retention no other process that
 * uses the same nodes and name begins it again.
 *
 * It is done under the mutex of its name. Releasing the guard says that it is done; abandoning it,
 * losing it and dying do not, and the next one who comes begins it anew. The nodes remember for the
 * retention, counted from the release; a majority decides. Making one does no I/O.
 *
 * ```ts
 * const report = client.once('report:2026-11-24', 24 * 60 * 60 * 1000)
 * const guard = await report.begin()
 * if (guard !== null) {
 *   await write(guard.fencingToken)
 *   await guard.release() // done; guard.abandon() where it failed
 * }
 * ```
 */
export declare class Once {
    #private;
    /** The job's name. */
    readonly name: string;
    /** How long the nodes remember that it is done, in milliseconds. */
    readonly retentionMs: number;
    /**
     * A guard where the job is to be done here, `null` where it is done already. Somebody else who is at
     * it is waited for.
     *
     * @throws {LockTimeoutError} where somebody else is at it for all the wait
     * @throws {LockContendedError} where somebody else is at it and `waitMs` is 0
     * @throws {QuorumUnavailableError} where too few nodes answered
     * @throws {AbortError} where `signal` is aborted first
     * @throws {InvalidArgumentError | ConfigError | ClientClosedError}
     */
    begin(options?: AcquireOptions): Promise<Guard | null>;
    /**
     * Runs `work` unless the job is done already. What `work` returns says that it is done; where it
     * throws, the job is left to somebody else. True where it ran here, false where it was done.
     *
     * If `work` returns running work, such as a child process or a pipe, the job is done when that work has succeeded.
     * The result itself is discarded. See docs/return-values.md.
     *
     * @throws {LeaseLostError} where the lock was lost before the nodes were told
     * @throws {QuorumUnavailableError} also where too few nodes could be told: it may be done again
     * @throws as {@link Once.begin}
     */
    run(work: Work<unknown>): Promise<boolean>;
    run(options: (AcquireOptions & InspectOptions) | undefined, work: Work<unknown>): Promise<boolean>;
    /**
     * True where the job is done. It may be begun by somebody right after the answer.
     *
     * @throws {QuorumUnavailableError | InvalidArgumentError | ClientClosedError}
     */
    isDone(): Promise<boolean>;
}

// redlock/arguments.d.ts
/** Settings of a `Redlock`, or of one call. */
export interface Settings {
    /** Number of retries. A call waits for `retryCount * retryDelay` ms. -1 waits for up to a week. Default: 10. */
    readonly retryCount: number;
    /** Time between retries, in milliseconds. A waiter is notified as soon as the lock is free. Default: 200. */
    readonly retryDelay: number;
    /** Accepted, with no effect: waiters are queued. */
    readonly retryJitter: number;
    /** Accepted, with no effect: the engine applies its own allowance for clock drift. */
    readonly driftFactor: number;
    /** Accepted, with no effect: `using` renews the lock after a third of its duration. */
    readonly automaticExtensionThreshold: number;
}

// redlock/callbacks.d.ts
/** The callbacks and disposers of redlock 4. */
/** Called once, with the error or with `null` and the result. */
export type Callback<T = void> = (error: unknown, result?: T) => void;
/** The interface that `Promise.using(disposer, work)` accepts in any copy of Bluebird. */
export interface Disposer<T> {
    promise(): Promise<T>;
    /** Returns the acquired resource, or `undefined` if there is none. */
    resource(): T | undefined;
    tryDispose(): unknown;
}
/** Returns `callback` if it is a function. `work().then(lock.unlock.bind(lock))` passes a result instead. */
export declare function callbackOf<F>(callback: F | undefined): F | undefined;
/** Returns `promise`, and calls `callback` when it settles. The result is included if `isPassedOn` is true. */
export declare function withCallback<T>(promise: Promise<T>, callback: ((error: unknown, result?: never) => void) | undefined, isPassedOn?: boolean): Promise<T>;
/** Wraps `acquired` for Bluebird's `using`, which releases the resource by calling `dispose`. */
export declare function disposerOf<T>(acquired: Promise<T>, dispose: (resource: T) => unknown): Promise<Disposer<T>>;

// redlock/clients.d.ts
/** An ioredis client (also a `Cluster`), a node-redis client, or the URL of a node. */
export type RedisClient = string | object;

// redlock/errors.d.ts
import type { RedisClient } from './clients.js';
/** The vote of each client's server in one attempt. */
export interface ExecutionStats {
    readonly membershipSize: number;
    readonly quorumSize: number;
    readonly votesFor: Set<RedisClient>;
    readonly votesAgainst: Map<RedisClient, Error>;
}
/** The result of a successful operation. */
export interface ExecutionResult {
    readonly attempts: readonly Promise<ExecutionStats>[];
}
/** The vote of a server on which the resource is locked by another holder. */
export declare class ResourceLockedError extends Error {
    readonly name = "ResourceLockedError";
}
/**
 * An operation did not reach a quorum. `cause` is Quorlock's error, with the details.
 *
 * If the call used the interface of redlock 4, `name` is `'LockError'` and `attempts` is a number.
 */
export declare class ExecutionError extends Error {
    readonly attempts: readonly Promise<ExecutionStats>[];
    readonly name = "ExecutionError";
    constructor(message: string, attempts: readonly Promise<ExecutionStats>[], options?: ErrorOptions);
}

// redlock/index.d.ts
/**
 * A drop-in replacement for the npm package `redlock`, versions 4 and 5.
 *
 * @packageDocumentation
 */
import { EventEmitter } from 'node:events';
import type { ClientOptions } from '../client.js';
import { type Settings } from './arguments.js';
import { type Callback, type Disposer } from './callbacks.js';
import type { RedisClient } from './clients.js';
import { ExecutionError, ResourceLockedError, type ExecutionResult } from './errors.js';
import { Lock } from './lock.js';
export { ExecutionError, ExecutionError as LockError, Lock, ResourceLockedError };
export type { Settings } from './arguments.js';
export type { Callback, Disposer } from './callbacks.js';
export type { RedisClient } from './clients.js';
export type { ExecutionResult, ExecutionStats } from './errors.js';
/** Aborted if the lock is lost. `error` has the reason. */
export type RedlockAbortSignal = AbortSignal & {
    readonly error?: Error;
};
export type Routine<T> = (signal: RedlockAbortSignal) => T | PromiseLike<T>;
/**
 * Implements redlock's interface on the same keys, so that both libraries exclude each other.
 *
 * ```ts
 * import Redlock from 'quorlock/redlock'
 *
 * const redlock = new Redlock([redisA, redisB, redisC], { retryCount: 10, retryDelay: 200 })
 * await redlock.using([sender, recipient], 5_000, async (signal) => {
 *   await transfer(sender, recipient)
 *   if (signal.aborted) throw signal.error
 * })
 * ```
 */
export declare class Redlock extends EventEmitter {
    #private;
    /** The location of {@link Lock} in redlock 4. */
    static readonly Lock: typeof Lock;
    /** The name of {@link ExecutionError} in redlock 4. */
    static readonly LockError: typeof ExecutionError;
    readonly clients: Set<RedisClient>;
    readonly settings: Settings;
    /**
     * @param clients one ioredis client, node-redis client or URL for each server. Quorlock reads their settings and
     * opens its own connections, which all `Redlock` objects with the same servers and options share.
     * @param settings redlock's settings, and `quorlock` with options for Quorlock's client
     * @throws {InvalidArgumentError} if a client has a setting that Quorlock cannot apply
     */
    constructor(clients: Iterable<RedisClient>, settings?: Partial<Settings> & {
        readonly quorlock?: ClientOptions | undefined;
    });
    /** {@link Redlock.clients} as an array, as in redlock 4. */
    get servers(): RedisClient[];
    /**
     * Acquires the lock on all `resources` for `duration` milliseconds, up to a day. The lock is not renewed.
     *
     * @throws {ExecutionError} if a resource is locked, or too few servers responded
     */
    acquire(resources: string | readonly string[], duration: number, settings?: Partial<Settings> | Callback<Lock>, callback?: Callback<Lock>): Promise<Lock>;
    /** The name of {@link Redlock.acquire} in redlock 4. */
    lock(resources: string | readonly string[], duration: number, callback?: Partial<Settings> | Callback<Lock>): Promise<Lock>;
    /** An alias of {@link Redlock.lockWithOptions}. */
    acquireWithOptions(resources: string | readonly string[], duration: number, settings: Partial<Settings>, callback?: Callback<Lock>): Promise<Lock>;
    /** {@link Redlock.lock} with settings for this call. */
    lockWithOptions(resources: string | readonly string[], duration: number, settings: Partial<Settings>, callback?: Callback<Lock>): Promise<Lock>;
    /**
     * Acquires the lock for Bluebird's `using`, as in redlock 4. {@link Redlock.using} does not need Bluebird.
     *
     * @param onError called if the release fails
     */
    disposer(resources: string | readonly string[], duration: number, onError?: (error: unknown) => unknown): Promise<Disposer<Lock>>;
    /** Releases `lock`. See {@link Lock.release}. */
    release(lock: Lock, settings?: Partial<Settings> | Callback): Promise<ExecutionResult>;
    /** The name of {@link Redlock.release} in redlock 4. */
    unlock(lock: Lock, callback?: Callback): Promise<ExecutionResult>;
    /** Extends `lock`. See {@link Lock.extend}. */
    extend(lock: Lock, duration: number, settings?: Partial<Settings> | Callback<Lock>): Promise<Lock>;
    /**
     * Acquires the lock, renews it while `routine` runs, and releases it.
     *
     * @throws {ExecutionError} if the lock cannot be acquired, or is lost before `routine` returns
     */
    using<T>(resources: string | readonly string[], duration: number, routine: Routine<T>): Promise<T>;
    using<T>(resources: string | readonly string[], duration: number, settings: Partial<Settings> | undefined, routine: Routine<T>): Promise<T>;
    /** Releases this object's locks and calls `quit()` on its clients. Other `Redlock` objects keep their locks. */
    quit(callback?: Callback): Promise<void>;
}
export { Redlock as default };

// redlock/lock.d.ts
import type { Guard } from '../guard.js';
import { type Callback } from './callbacks.js';
import { type ExecutionResult } from './errors.js';
import type { Redlock } from './index.js';
/** A lock that was acquired. It expires at `expiration` unless it is extended. */
export declare class Lock {
    #private;
    readonly resources: string[];
    /** A number if the lock was acquired through the interface of redlock 4. */
    readonly attempts: ExecutionResult['attempts'];
    /** Set only if the lock was acquired through the interface of redlock 4. */
    readonly attemptsRemaining: number | undefined;
    /** When the lock expires, comparable to `Date.now()`. 0 after a release. */
    expiration: number;
    /**
     * Restores a lock from its stored value, so that another process can release or extend it.
     *
     * Takes `(redlock, resource, value, expiration)` as in redlock 4, or
     * `(redlock, resources, value, attempts, expiration)` as in redlock 5.
     */
    constructor(redlock?: Redlock, resources?: string | readonly string[], value?: string, ...rest: (number | string | ExecutionResult['attempts'] | null | undefined)[]);
    get redlock(): Redlock;
    /** The name of {@link Lock.resources} in redlock 4. */
    get resource(): string[];
    /**
     * Quorlock's guard of this lock, with the fencing token and a signal that is aborted if the lock is lost.
     *
     * @throws {InvalidArgumentError} if the lock was acquired by another process
     */
    get guard(): Guard;
    /** The value of the lock's key. Anyone who knows it can release the lock. */
    get value(): string;
    /**
     * Releases the lock.
     *
     * @throws {ExecutionError} if the lock had expired, or too few servers responded
     */
    release(callback?: Callback): Promise<ExecutionResult>;
    /** The name of {@link Lock.release} in redlock 4. */
    unlock(callback?: Callback): Promise<ExecutionResult>;
    /**
     * Makes the lock expire `duration` milliseconds from now. Returns the same lock.
     *
     * @throws {ExecutionError} if the lock has expired, or too few servers responded
     */
    extend(duration: number, callback?: Callback<this>): Promise<this>;
}

// reports.d.ts
/** What one node said in an operation. */
export interface NodeOutcome {
    /** The node's address without user, password or query. */
    readonly node: string;
    /** What it said. */
    readonly status: NodeStatus;
    /** Why it could not serve, where `status` is `faulted`. */
    readonly fault: FaultClass | null;
    /** The fault in a few words. */
    readonly detail: string | null;
    /** From sending to the answer, or to the end of waiting for one, in milliseconds. */
    readonly elapsedMs: number;
}
export type NodeStatus = 'granted' | 'held_by_another' | 'queued' | 'missing' | 'spent' | 'faulted' | 'unheard' | 'not_asked';
export type FaultClass = 'unreachable' | 'disconnected' | 'timeout' | 'stalled' | 'transient' | 'operator' | 'permission' | 'topology' | 'unsupported' | 'foreign_format' | 'protocol' | 'tls' | 'unknown' | 'closed' | 'guarded';
/** A node's failure to serve a command. */
export interface Fault {
    readonly class: FaultClass;
    readonly detail: string;
}
/** Why a lock was lost. */
export type LossReason = 'majority' | 'expired' | 'hold_limit' | 'renewal_limit' | 'host_silent' | 'resigned' | 'closed';
/** What became of a release. */
export interface Released {
    /**
     * `released`: a majority deleted the key, or the next caller of the same client has the lock, and no
     * server was asked (`localHandover`). `already_expired`: there was nothing left to give back, or the
     * client was closed before: a job that is done once, or came by a ticket, does not count as done then.
     * `still_held`: other guards of the lock are left, see `Guard.reenter`.
     * `unknown`: too few nodes answered; the engine goes on releasing until they do or the ttl ends.
     */
    readonly result: 'released' | 'already_expired' | 'still_held' | 'unknown';
    /** The nodes that did not answer, where the result is `unknown`. */
    readonly nodes: readonly NodeOutcome[];
}
/** Who holds a resource, node by node. */
export interface Inspection {
    readonly resource: string;
    /**
     * `host/pid/language/text` of the owner that a majority shows, `foreign` for another library's, `newer` for one that
     * only a newer version of Quorlock can read.
     */
    readonly holder: string | null;
    /** Votes that make a majority. */
    readonly quorum: number;
    readonly nodes: readonly NodeView[];
    /** The slots of a semaphore that a majority shows as taken, see `Semaphore.inspect`; else empty. */
    readonly slots: readonly HeldSlot[];
    /**
     * `free` or `held` if a quorum of nodes confirms it, otherwise `unknown`. `holder` alone is `null` both for a free
     * lock and during an outage. `Client.inspect` covers the mutex and the read/write lock of the name. For
     * `Semaphore.inspect`, `held` means that at least one permit is held.
     */
    readonly state: 'free' | 'held' | 'unknown';
}
/** A slot of a semaphore and who holds it, as `host/pid/language/text`. */
export interface HeldSlot {
    readonly slot: number;
    readonly holder: string;
}
/** What one node shows of a resource. */
export interface NodeView {
    readonly node: string;
    readonly owner: string | null;
    /** How long the key still lives, in milliseconds. */
    readonly remainingMs: number | null;
    readonly fencingCounter: number | null;
    /** Waiters in the queue there; `null` where the user may not ask. */
    readonly waiters: number | null;
    /** How long its answers do not count, where it came back without its data; else `null`. */
    readonly notVotingMs: number | null;
    /** The older name of `notVotingMs`. */
    readonly guardedMs: number | null;
    /** Who holds the read/write lock of the name there: the strongest first. */
    readonly sharers: readonly Sharer[];
    /** Waiters for the read/write lock; `null` where the user may not ask. */
    readonly sharersWaiting: number | null;
    /** Why the node did not answer, if it did not. */
    readonly fault: Fault | null;
}
/** How a read/write lock is held: beside readers, beside readers with the right to write, or alone. */
export type Mode = 'read' | 'upgradeable' | 'write';
/** One holder of a read/write lock, as one node shows it. */
export interface Sharer {
    readonly mode: Mode;
    readonly owner: string;
    /** How long its place still lives, in milliseconds. */
    readonly remainingMs: number;
}
/** What is known of the nodes, and what is wrong with them. */
export interface Health {
    /** What this client runs as: the native module, or WebAssembly where there is none. */
    readonly engine: 'native' | 'webassembly';
    /** True where a majority can be reached: locks can be had. */
    readonly hasQuorum: boolean;
    readonly quorum: number;
    readonly nodes: readonly NodeHealth[];
    /** Everything worth a look, most serious first. */
    readonly warnings: readonly HealthWarning[];
}
/** What one node says of itself, as far as its user may ask. */
export interface NodeHealth {
    readonly node: string;
    readonly fault: Fault | null;
    readonly roundTripMs: number;
    /** `redis`, `valkey` or `memory`. */
    readonly server: string | null;
    readonly version: string | null;
    /** `standalone`, `cluster` or `sentinel`. */
    readonly mode: string | null;
    /** `master` or `slave`. */
    readonly role: string | null;
    readonly appendOnly: boolean | null;
    readonly eviction: string | null;
    readonly replicas: number | null;
    /** How long its answers do not count, where it came back without its data; else `null`. */
    readonly notVotingMs: number | null;
    /** The older name of `notVotingMs`. */
    readonly guardedMs: number | null;
}
/** One thing worth a look. */
export interface HealthWarning {
    readonly name: 'same_server' | 'not_primary' | 'mode' | 'evicts' | 'guarded' | 'few_rights' | 'no_channels' | 'unguarded' | 'run_unknown' | 'active_replicas' | 'no_persistence' | 'weak_vote' | 'few_replicas' | 'unreachable' | 'refuses_writes' | 'too_slow' | 'even_nodes' | 'no_spare' | 'unreadable_ca' | 'sentinel_acl';
    readonly message: string;
}
/** What one client did since it was made. */
export interface Stats {
    readonly acquired: number;
    /** Tries that found somebody else holding the lock. */
    readonly contended: number;
    readonly failed: number;
    readonly renewed: number;
    readonly lost: number;
    readonly released: number;
    readonly detached: number;
    readonly adopted: number;
    /** Nodes that could not serve their part of a failed call. */
    readonly nodeFaults: number;
    /** Rounds it took to win, in all. */
    readonly rounds: number;
    /** Time from the call to the lock, over all locks won. */
    readonly waitedMs: number;
    /** Time locks were held, over all given back. */
    readonly heldMs: number;
    /** The least validity that was left when a renewal was confirmed; `null` before the first. */
    readonly renewalMarginMinMs: number | null;
    /** The older name of `renewalMarginMinMs`. */
    readonly renewalMarginMsMin: number | null;
    /** How often a node was lost. */
    readonly nodesLost: number;
    /** How often a node became so slow that its votes did not count. */
    readonly nodesSlow: number;
    /** How often a node that was lost or slow came back. */
    readonly nodesBack: number;
}
/** One thing that happened to a lock of a client. */
export interface LockEvent {
    readonly kind: 'acquired' | 'contended' | 'failed' | 'renewed' | 'lost' | 'released' | 'detached' | 'adopted' | 'guarded' | 'admitted' | 'unverified' | 'unshared' | 'left_behind' | 'warned' | 'node_lost' | 'node_slow' | 'node_back';
    /** The resource; empty where it is about a node. */
    readonly resource: string;
    /**
     * `failed`: the error's code. `lost`: the reason. `released`: `released`, `already_expired` or
     * `unknown`. `detached`: the ticket's id. `guarded`, `admitted`, `left_behind`, `unshared`,
     * `unverified` (its certificate is not checked), `node_lost` (it cannot be reached or used), `node_slow` (its votes
     * come too late), `node_back`: the node. `warned`: the name of a
     * {@link HealthWarning} that weakens the locks on a node, told once when the client is first
     * connected to it. Else empty.
     */
    readonly detail: string;
    /**
     * `acquired`, `adopted`, `failed`: time since the call. `renewed`: validity that was left.
     * `released`: how long the lock was held. `guarded`: until the node votes. `node_slow`: how long its
     * answers take. `node_back`: how long it was away or slow. Else 0.
     */
    readonly spanMs: number;
    /** Rounds tried; 0 where there are none. */
    readonly attempts: number;
    /**
     * `lost`: why nodes did not renew it, where that is the reason. `warned`: what is wrong with which
     * node, and what helps. `node_lost`, `node_slow`, `node_back`: what happened to which node, how many can vote, and
     * how many more may fail before no lock can be had. Else empty.
     */
    readonly cause: string;
}

// rwlock.d.ts
import { Lock, type AcquireOptions } from './lock.js';
import type { Mode } from './reports.js';
/**
 * A lock that many readers or one writer have at a time, over all processes that use the same nodes.
 *
 * It is phase-fair: while a writer waits no new reader comes in, and the readers that it kept out go
 * before the next writer. A read/write lock and a mutex of the same name are two locks, which do not
 * exclude each other. Making one does no I/O.
 *
 * ```ts
 * const catalogue = client.rwlock('catalogue')
 * const prices = await catalogue.read().using(() => store.prices())
 * await catalogue.write().using((guard) => store.replace(prices, guard.fencingToken))
 * ```
 */
export declare class RwLock {
    #private;
    /** The lock's name. */
    readonly name: string;
    /** To read, beside other readers. No I/O. */
    read(): ModeLock;
    /** To write, alone. No I/O. */
    write(): ModeLock;
    /**
     * To read beside readers, with the right to become a writer by {@link Guard.upgrade}: one holder at a
     * time. No I/O.
     */
    upgradeable(): ModeLock;
}
/** A read/write lock to be held in one mode, from {@link RwLock}. */
export declare class ModeLock extends Lock<AcquireOptions> {
    /** The lock's name. */
    readonly name: string;
    /** How it will be held. */
    readonly mode: Mode;
}

// semaphore.d.ts
import { Lock, type AcquireOptions } from './lock.js';
import type { Inspection } from './reports.js';
/** What one call may set apart from the client's own options. */
export interface PermitOptions extends AcquireOptions {
    /** How many permits to take, all or none: 1 to the semaphore's limit, 1 by default. */
    readonly permits?: number | undefined;
}
/**
 * A lock that so many permits may be taken of at a time, over all processes.
 *
 * It consists of numbered slots, each a lock of its own on a majority of the nodes, so that there are
 * never more holders than slots; a permit is a slot. First in, first out; one that wants more than is
 * free may be passed by smaller ones sixteen times. Clients with different limits together have at most
 * the largest, and each at most its own. A limit out of bounds (1 to 1000) is reported by the first call.
 * Making one does no I/O.
 *
 * ```ts
 * await client.semaphore('printers', 3).using({ permits: 2 }, async (guard) => {
 *   await print(guard.slots)
 * })
 * ```
 */
export declare class Semaphore extends Lock<PermitOptions> {
    #private;
    /** The semaphore's name. */
    readonly name: string;
    /** How many permits there are in all. */
    readonly limit: number;
    /** The older name of `limit`. */
    readonly permits: number;
    /**
     * Shows who holds which slot, and each node's part of it: read-only. A node that does not answer is part
     * of the result.
     *
     * @throws {InvalidArgumentError | ClientClosedError}
     */
    inspect(): Promise<Inspection>;
}

// ticket.d.ts
import { inspect } from 'node:util';
import { type TicketReport } from '../native/index.js';
/**
 * The right to take over one held lock, made by `guard.detach()` and used up by
 * `client.adopt(ticket)`.
 *
 * `encode()` gives printable text for a job's data. Whoever has that text can take the lock: treat
 * it like a password. `console.log` and `JSON.stringify` show the resource and the id only, as loggers do both.
 */
export declare class Ticket {
    #private;
    private constructor();
    /**
     * Reads a ticket's text; no I/O.
     *
     * @throws {InvalidArgumentError} where the text is no ticket, cut short or changed
     */
    static decode(text: string): Ticket;
    /** The hand-over's id: safe to log, the same for every delivery of the ticket. */
    get id(): string;
    /** The resource this ticket is for. */
    get resource(): string;
    /** How long it is good for, from when it was made, until somebody adopts it. */
    get ttlMs(): number;
    /** The fencing token of the lease that was handed over; the adopter gets a larger one. */
    get fencingToken(): number | null;
    /** The ticket as printable ASCII without spaces or quotes. A secret. */
    encode(): string;
    /**
     * What a log may show. Nobody can adopt it: a job's data needs {@link Ticket.encode}, and the process warns once
     * with the code `QUORLOCK_TICKET_NOT_ENCODED`.
     */
    toJSON(): {
        readonly resource: string;
        readonly id: string;
    };
    [inspect.custom](): string;
}
/** The ticket that the engine made. */
export declare function ticketOf(report: TicketReport): Ticket;
