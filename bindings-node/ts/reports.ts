/** What one node said in an operation. */
export interface NodeOutcome {
  /** The node's address without user, password or query. */
  readonly node: string
  /** What it said. */
  readonly status: NodeStatus
  /** Why it could not serve, where `status` is `faulted`. */
  readonly fault: FaultClass | null
  /** The fault in a few words. */
  readonly detail: string | null
  /** From sending to the answer, or to the end of waiting for one, in milliseconds. */
  readonly elapsedMs: number
}

export type NodeStatus =
  | 'granted'
  | 'held_by_another'
  | 'queued'
  | 'missing'
  | 'spent'
  | 'faulted'
  | 'unheard'
  | 'not_asked'

export type FaultClass =
  | 'unreachable'
  | 'disconnected'
  | 'timeout'
  | 'stalled'
  | 'transient'
  | 'operator'
  | 'permission'
  | 'topology'
  | 'unsupported'
  | 'foreign_format'
  | 'protocol'
  | 'tls'
  | 'unknown'
  | 'closed'
  | 'guarded'

/** A node's failure to serve a command. */
export interface Fault {
  readonly class: FaultClass
  readonly detail: string
}

/** Why a lock was lost. */
export type LossReason =
  'majority' | 'expired' | 'hold_limit' | 'renewal_limit' | 'host_silent' | 'resigned' | 'closed'

/** What became of a release. */
export interface Released {
  /**
   * `released`: a majority deleted the key, or the next caller of the same client has the lock, and no
   * server was asked (`localHandover`). `already_expired`: there was nothing left to give back, or the
   * client was closed before: a job that is done once, or came by a ticket, does not count as done then.
   * `still_held`: other guards of the lock are left, see `Guard.reenter`.
   * `unknown`: too few nodes answered; the engine goes on releasing until they do or the ttl ends.
   */
  readonly result: 'released' | 'already_expired' | 'still_held' | 'unknown'
  /** The nodes that did not answer, where the result is `unknown`. */
  readonly nodes: readonly NodeOutcome[]
}

/** Who holds a resource, node by node. */
export interface Inspection {
  readonly resource: string
  /**
   * `host/pid/language/text` of the owner that a majority shows, `foreign` for another library's, `newer` for one that
   * only a newer version of Quorlock can read.
   */
  readonly holder: string | null
  /** Votes that make a majority. */
  readonly quorum: number
  readonly nodes: readonly NodeView[]
  /** The slots of a semaphore that a majority shows as taken, see `Semaphore.inspect`; else empty. */
  readonly slots: readonly HeldSlot[]
  /**
   * `free` or `held` if a quorum of nodes confirms it, otherwise `unknown`. `holder` alone is `null` both for a free
   * lock and during an outage. `Client.inspect` covers the mutex and the read/write lock of the name. For
   * `Semaphore.inspect`, `held` means that at least one permit is held.
   */
  readonly state: 'free' | 'held' | 'unknown'
}

/** A slot of a semaphore and who holds it, as `host/pid/language/text`. */
export interface HeldSlot {
  readonly slot: number
  readonly holder: string
}

/** What one node shows of a resource. */
export interface NodeView {
  readonly node: string
  readonly owner: string | null
  /** How long the key still lives, in milliseconds. */
  readonly remainingMs: number | null
  readonly fencingCounter: number | null
  /** Waiters in the queue there; `null` where the user may not ask. */
  readonly waiters: number | null
  /** How long its answers do not count, where it came back without its data; else `null`. */
  readonly notVotingMs: number | null
  /** The older name of `notVotingMs`. */
  readonly guardedMs: number | null
  /** Who holds the read/write lock of the name there: the strongest first. */
  readonly sharers: readonly Sharer[]
  /** Waiters for the read/write lock; `null` where the user may not ask. */
  readonly sharersWaiting: number | null
  /** Why the node did not answer, if it did not. */
  readonly fault: Fault | null
}

/** How a read/write lock is held: beside readers, beside readers with the right to write, or alone. */
export type Mode = 'read' | 'upgradeable' | 'write'

/** One holder of a read/write lock, as one node shows it. */
export interface Sharer {
  readonly mode: Mode
  readonly owner: string
  /** How long its place still lives, in milliseconds. */
  readonly remainingMs: number
}

/** What is known of the nodes, and what is wrong with them. */
export interface Health {
  /** What this client runs as: the native module, or WebAssembly where there is none. */
  readonly engine: 'native' | 'webassembly'
  /** True where a majority can be reached: locks can be had. */
  readonly hasQuorum: boolean
  readonly quorum: number
  readonly nodes: readonly NodeHealth[]
  /** Everything worth a look, most serious first. */
  readonly warnings: readonly HealthWarning[]
}

/** What one node says of itself, as far as its user may ask. */
export interface NodeHealth {
  readonly node: string
  readonly fault: Fault | null
  readonly roundTripMs: number
  /** `redis`, `valkey` or `memory`. */
  readonly server: string | null
  readonly version: string | null
  /** `standalone`, `cluster` or `sentinel`. */
  readonly mode: string | null
  /** `master` or `slave`. */
  readonly role: string | null
  readonly appendOnly: boolean | null
  readonly eviction: string | null
  readonly replicas: number | null
  /** How long its answers do not count, where it came back without its data; else `null`. */
  readonly notVotingMs: number | null
  /** The older name of `notVotingMs`. */
  readonly guardedMs: number | null
}

/** One thing worth a look. */
export interface HealthWarning {
  readonly name:
    | 'same_server'
    | 'not_primary'
    | 'mode'
    | 'evicts'
    | 'guarded'
    | 'few_rights'
    | 'no_channels'
    | 'unguarded'
    | 'run_unknown'
    | 'active_replicas'
    | 'no_persistence'
    | 'weak_vote'
    | 'few_replicas'
    | 'unreachable'
    | 'refuses_writes'
    | 'too_slow'
    | 'even_nodes'
    | 'no_spare'
    | 'unreadable_ca'
    | 'sentinel_acl'
  readonly message: string
}

/** What one client did since it was made. */
export interface Stats {
  readonly acquired: number
  /** Tries that found somebody else holding the lock. */
  readonly contended: number
  readonly failed: number
  readonly renewed: number
  readonly lost: number
  readonly released: number
  readonly detached: number
  readonly adopted: number
  /** Nodes that could not serve their part of a failed call. */
  readonly nodeFaults: number
  /** Rounds it took to win, in all. */
  readonly rounds: number
  /** Time from the call to the lock, over all locks won. */
  readonly waitedMs: number
  /** Time locks were held, over all given back. */
  readonly heldMs: number
  /** The least validity that was left when a renewal was confirmed; `null` before the first. */
  readonly renewalMarginMinMs: number | null
  /** The older name of `renewalMarginMinMs`. */
  readonly renewalMarginMsMin: number | null
  /** How often a node was lost. */
  readonly nodesLost: number
  /** How often a node became so slow that its votes did not count. */
  readonly nodesSlow: number
  /** How often a node that was lost or slow came back. */
  readonly nodesBack: number
}

/** One thing that happened to a lock of a client. */
export interface LockEvent {
  readonly kind:
    | 'acquired'
    | 'contended'
    | 'failed'
    | 'renewed'
    | 'lost'
    | 'released'
    | 'detached'
    | 'adopted'
    | 'guarded'
    | 'admitted'
    | 'unverified'
    | 'unshared'
    | 'left_behind'
    | 'warned'
    | 'node_lost'
    | 'node_slow'
    | 'node_back'
  /** The resource; empty where it is about a node. */
  readonly resource: string
  /**
   * `failed`: the error's code. `lost`: the reason. `released`: `released`, `already_expired` or
   * `unknown`. `detached`: the ticket's id. `guarded`, `admitted`, `left_behind`, `unshared`,
   * `unverified` (its certificate is not checked), `node_lost` (it cannot be reached or used), `node_slow` (its votes
   * come too late), `node_back`: the node. `warned`: the name of a
   * {@link HealthWarning} that weakens the locks on a node, told once when the client is first
   * connected to it. Else empty.
   */
  readonly detail: string
  /**
   * `acquired`, `adopted`, `failed`: time since the call. `renewed`: validity that was left.
   * `released`: how long the lock was held. `guarded`: until the node votes. `node_slow`: how long its
   * answers take. `node_back`: how long it was away or slow. Else 0.
   */
  readonly spanMs: number
  /** Rounds tried; 0 where there are none. */
  readonly attempts: number
  /**
   * `lost`: why nodes did not renew it, where that is the reason. `warned`: what is wrong with which
   * node, and what helps. `node_lost`, `node_slow`, `node_back`: what happened to which node, how many can vote, and
   * how many more may fail before no lock can be had. Else empty.
   */
  readonly cause: string
}
