//! Event counters, which show that the runs exercise each feature.

macro_rules! counts {
    ($( $name:ident = $shown:literal, )*) => {
        /// What is counted.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Count { $( #[doc = $shown] $name, )* }

        impl Count {
            /// All of them with their names.
            pub const ALL: &'static [(Count, &'static str)] = &[ $( (Count::$name, $shown), )* ];
        }
    };
}

counts! {
    Acquired = "acquisitions",
    Multi = "several locks at once",
    Permitted = "permits taken",
    Passed = "hand-overs from holder to holder",
    ServedInOrder = "waiters served ahead of later calls",
    TimedOut = "waits that timed out",
    Refused = "tries refused",
    Unavailable = "calls without a majority",
    CauseChecked = "refusals, failures and losses checked for a cause",
    Cancelled = "calls cancelled",
    Released = "releases",
    Dropped = "guards dropped",
    Lost = "leases lost",
    Extended = "extensions by hand",
    Upgraded = "upgrades",
    NotUpgraded = "upgrades that failed",
    Downgraded = "downgrades",
    Detached = "tickets made",
    Adopted = "tickets adopted",
    NotAdopted = "tickets refused",
    Written = "writes accepted",
    Rejected = "late writes rejected",
    Closed = "clients closed",
    DelayedAttempt = "connection attempts dropped or delayed",
    Sent = "commands sent",
    Ran = "commands run by servers",
    Cut = "messages lost",
    Twice = "commands run twice",
    Late = "commands run after their connection",
    Broken = "connections broken",
    Woken = "wake-ups sent",
    WakeLost = "wake-ups lost",
    Hung = "servers hung",
    Crashed = "servers crashed",
    Filled = "servers out of memory",
    RunWhileFull = "jobs started while all servers were full",
    Firewalled = "clients rejected by some servers",
    NeverHealed = "faults that never heal",
    Frozen = "processes frozen",
    Died = "processes killed",
    Wiped = "servers wiped",
    Tailed = "servers that lost a tail",
    Replaced = "servers replaced behind their connections",
    FailedOver = "lossy failovers",
    StartedLate = "clients that started late",
    BeyondLimits = "runs that ended at a limit of the short pause",
    Unheard = "votes of another run",
    NotVoting = "commands kept from nodes that do not vote",
    Probed = "locks free again after all faults",
    Elected = "tenures begun",
    AlreadyDone = "jobs found done",
    FiringCompleted = "firings completed",
    FiringSkipped = "firings found done",
    TakenOver = "takeovers from a killed runner",
    FiringResumed = "firings resumed by a new replica",
    FiringRetried = "failed runs that may be retried",
    FailureRead = "failures read by another replica",
    Requeued = "jobs requeued for their turn",
    HintDamaged = "turn hints damaged",
    RateGranted = "starts granted by a rate",
    RatePaused = "pauses of a rate",
    RateRequeued = "jobs requeued for their rate",
    Published = "jobs published",
    Duplicate = "publications reported as duplicates",
    SendFailed = "sends that failed",
    SendUnanswered = "sends that arrived without a reply",
    Retried = "retries of a job",
    RetryLost = "retries that the broker lost",
    JobCompleted = "jobs completed",
    JobFailed = "jobs that failed permanently",
    DeliverySkipped = "deliveries of a spent ticket",
    DeliveryRequeued = "rejected jobs sent to the back of a long queue",
    DeliveryDropped = "expired jobs dropped by a worker without relock",
    WorkerKilled = "workers killed by their job",
    FatalJobDropped = "messages dropped after their worker died",
    DeliveryPaused = "deliveries of a paused job",
    PublisherPaused = "paused jobs skipped without a message",
    TicketGrown = "tickets that last longer than the first ticket",
    SendHung = "sends that hung",
    RecordRemoved = "completion records removed",
    NoRecordToRemove = "forget calls that found no record",
    ForgetContended = "forget calls that found the lock held",
    ForgetInterrupted = "forget calls that failed or were cancelled",
    RunAfterForget = "jobs run again after forget",
    TicketFreed = "queued tickets freed",
    NoTicketToFree = "tickets that had lost their lock before they were freed",
    FreeInterrupted = "calls to free a ticket that failed or were cancelled",
    HolderBroken = "holders broken",
    TicketBroken = "tickets broken",
    Left = "keys left by dead processes",
    Relisted = "changes of a client's list of servers",
    Handshake = "handshakes",
    Killed = "old connections killed",
    Pipelined = "writes ahead of an earlier reply",
    ShortWrite = "short writes",
    SplitCommand = "commands split",
    SplitReply = "replies split",
    HalfWritten = "connections closed inside a command",
    ScriptMissing = "scripts missing from the cache",
    ScriptsDenied = "ACL changes that deny scripts",
    Renamed = "servers renamed",
    Failover = "Sentinel failovers",
    Redirected = "cluster redirects",
    EagerStart = "calls started eagerly",
    CallerPolled = "calls polled by their caller",
    Reclaimed = "caller-polled calls moved to the engine",
    CallerWrite = "writes on a caller's thread",
    BatchFlushed = "batches flushed by a caller",
    CallerBlocked = "callers blocked during a release",
    CallOrderChecked = "checks of call order",
}

impl Count {
    /// Returns true if only the socket mode counts this event. These counts are declared last.
    pub fn is_socket_only(self) -> bool {
        self as usize >= Count::Handshake as usize
    }
}

/// One number per [`Count`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counts(Vec<u64>);

impl Default for Counts {
    fn default() -> Self {
        Counts(vec![0; Count::ALL.len()])
    }
}

impl Counts {
    /// Increments a counter.
    pub fn add(&mut self, count: Count) {
        self.0[count as usize] += 1;
    }

    /// Returns a counter's value.
    pub fn of(&self, count: Count) -> u64 {
        self.0[count as usize]
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Counts) {
        for (sum, more) in self.0.iter_mut().zip(&other.0) {
            *sum += more;
        }
    }
}
