//! Planted bugs: each breaks one safety rule on purpose, so that the simulation can prove it would
//! notice. They exist only with the `testing` feature.

/// Declares the bugs and their names from one list.
macro_rules! planted_bugs {
    ($( $(#[$doc:meta])* $bug:ident, )*) => {
        /// One safety rule broken on purpose.
        // Some are broken by the simulated server, and named there only.
        #[cfg_attr(not(feature = "testing"), expect(dead_code))]
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum InjectedBug { $( $(#[$doc])* $bug, )* }

        #[cfg(feature = "testing")]
        impl InjectedBug {
            /// Every planted bug.
            pub const ALL: &'static [InjectedBug] = &[ $( InjectedBug::$bug, )* ];

            /// The bug's name, as the simulation's command line takes it.
            pub const fn name(self) -> &'static str {
                match self { $( InjectedBug::$bug => stringify!($bug), )* }
            }
        }
    };
}

planted_bugs! {
    /// A grant counts however late it came.
    NoValidityCheck,
    /// n/2 votes are taken for a majority.
    HalfQuorum,
    /// The clean-up of a failed attempt goes only to the nodes that granted.
    ReleaseOnlyWhereGranted,
    /// A failed or cancelled attempt is not cleaned up at all.
    NoCleanUp,
    /// One owner token for every attempt of a client.
    OneTokenPerClient,
    /// Validity is measured on the wall clock.
    WallClock,
    /// Release deletes the key without comparing.
    PlainDelete,
    /// An extension that came after the old deadline revives the lease.
    ExtendAfterExpiry,
    /// A lease that is extended to a shorter time counts on the longer one.
    ShortenedTooLate,
    /// Extension sets the key again without comparing.
    ExtendBySet,
    /// A renewal by plain commands counts whoever has the key.
    RenewalIgnoresOwner,
    /// A renewal by plain commands gives the key its time, also where it is another's and has more.
    RenewalShortens,
    /// A renewal script shortens the expiry although the renewal has no sequence number.
    LateRenewalShortens,
    /// A renewal with a sequence number runs even if a later renewal ran first.
    RenewalSequenceIgnored,
    /// Validity starts when the votes are in, not before they were asked for.
    StartAfterSend,
    /// The drift is left out of the validity.
    NoDrift,
    /// A node that is asked again after its answer was lost counts as two votes.
    CountVotesTwice,
    /// A renewal already due is sent after the release.
    RenewAfterRelease,
    /// The token is the largest of the grants and is not written back.
    FenceWithoutWriteBack,
    /// A counter that was at the proposal already counts as if it had gone up to it.
    UnchangedCounterCounts,
    /// A key that was not counted when it was set is not counted in the second round either.
    RaiseWithoutCounting,
    /// The counter goes up before the key is set, not after.
    CountBeforeSet,
    /// The counter is not raised by release and extend.
    FenceFromGrantsOnly,
    /// Adopt sets the new owner without comparing the old one.
    AdoptWithoutCompare,
    /// An adopter that lost the majority leaves its keys in place.
    AdoptWithoutRollBack,
    /// Every attempt to adopt uses the same new owner token.
    AdoptWithOneToken,
    /// An adopted ticket can be adopted again where a late message brought its old owner back.
    TicketAdoptedTwice,
    /// An extension counts with any single node's answer.
    ExtendByOne,
    /// A lease whose majority is gone is still reported as held.
    LossNeverSignalled,
    /// The extension counts from when its answers came.
    ExtendFromReply,
    /// A candidate leads from when it was elected until it is told of the loss, whatever the clock says.
    LeaderByFlag,
    /// Who resigns gives the lock back though guards of the tenure go on.
    ResignLeavesGuards,
    /// Whether a job is done is asked before the lock is taken, and not again under it.
    OnceChecksTooEarly,
    /// A ticket that has run out is not asked for once more under the lock that was taken in its place.
    RelockChecksTooEarly,
    /// After a relock, any majority may report that the ticket is unused, including nodes that did not grant the lock.
    RelockAsksAnyMajority,
    /// The worker lock of a ticket does not exclude a second worker.
    WorkerLockIgnored,
    /// The worker lock of a ticket expires while the lease is renewed.
    WorkerLockNotRenewed,
    /// One node that does not know of a job that is done is enough to do it.
    OnceAsksOneNode,
    /// The first majority that answers decides whether a job is done, including nodes that did not grant the lock.
    OnceAsksAnyMajority,
    /// A refusal whose holder is unknown counts as a grant.
    FaultCountsAsGrant,
    /// Each node picks slots of a semaphore by itself: a counting semaphore per node.
    SlotsPickedPerNode,
    /// A lost attempt at several locks leaves what it was granted.
    MultiWithoutRollBack,
    /// A node that could grant the first of several locks counts as if it had granted all.
    SomeOfMultiCount,
    /// The renewal of several locks renews the first.
    RenewFirstOfMulti,
    /// The release of several locks deletes the first.
    ReleaseFirstOfMulti,
    /// The fencing token of several locks is written back for the first.
    RaiseFirstOfMulti,
    /// The adoption of several locks swaps the owner of the first.
    AdoptFirstOfMulti,
    /// Answers of a node that is not voting count.
    NotVotingAnswersCount,
    /// A guarded node confirms a renewal although it does not have the key.
    GuardedNodeRenewsMissingKey,
    /// When a node votes again goes by a client's wall clock.
    VotesByClientClock,
    /// A marker is trusted whatever run of the server shows it.
    MarkerOfAnyRun,
    /// An answer counts whatever run of the server is behind the connection by then.
    VoteOfAnyRun,
    /// A majority of blank nodes is taken for a new cluster.
    BlankByMajority,
    /// A node is kept from voting for the ttl of the client that finds it, not for the longest of all.
    NotVotingForOwnTtl,
    /// A marker forgets the longest ttl while leases with it live.
    MarkerForgetsTooEarly,
    /// Votes count for a ttl that the node was not told.
    TtlNotRecorded,
    /// A marker never forgets a ttl, so one long lease makes every later wait as long.
    MarkerNeverForgets,
    /// A place in a read/write lock ends by the client's clock, not by the server's.
    ClientClockForExpiry,
    /// The readers of a lock share one time, which the last to come or renew sets.
    OneTtlForAllReaders,
    /// An upgrade that found no majority is taken back by a release.
    UpgradeUndoneByRelease,
    /// New readers come in though a writer waits.
    WriterIntentIgnored,
    /// A node does what a message says, however old it is.
    OperationNumberIgnored,
    /// An upgrade does not look who reads.
    UpgradeIgnoresReaders,
    /// All to whom a client passes a lock on have the fencing token that it was won with.
    TokenSharedInHandover,
    /// Fencing tokens are given away within a client before the counters were raised to them.
    TokensNotReserved,
    /// A lock that is kept for the next caller of its client counts as given back, though nobody has come yet.
    ReleasedTooEarly,
    /// Whom the node that keeps the queue tells that the lock is taken asks no other node.
    QueueNodeTrustedAlone,
    /// A newcomer yields to waiters only if the queue node responds before the majority.
    WaitingFlagIgnored,
    /// A notified waiter leaves the queue before it holds the lock.
    PositionLeftEarly,
    /// The queue node reports a held lock without reporting the waiters that are ahead of the caller.
    WaitersOfHeldLockHidden,
    /// A waiter for several names ignores earlier waiters in the queues of its other names.
    OtherQueuesIgnored,
    /// More than one node of the list is changed at a time.
    NodesChangedTogether,
    /// The list counts as changed while locks still stand on the one before.
    ChangedBeforeMigration,
}

#[cfg(feature = "testing")]
impl InjectedBug {
    /// The bug as edits of the scripts, for the rules that servers keep: what stands there, and what stands there
    /// with the bug. An edit is made in every script that has the text, and one has to have it.
    pub fn edits(self) -> &'static [(&'static str, &'static str)] {
        match self {
            InjectedBug::PlainDelete => &[
                (
                    "redis.call('GET', KEYS[1]) == ARGV[1] then",
                    "redis.call('GET', KEYS[1]) then",
                ),
                (
                    "if value == ARGV[1] then\n    gone",
                    "if value then\n    gone",
                ),
            ],
            InjectedBug::ExtendBySet => &[
                ("if value == token then", "if true then"),
                (
                    "redis.call('PEXPIRE', lock, ttl_ms)",
                    "redis.call('SET', lock, token, 'PX', ttl_ms)",
                ),
            ],
            InjectedBug::LateRenewalShortens => &[("left > tonumber(ttl_ms)", "false")],
            InjectedBug::RenewalSequenceIgnored => &[("> tonumber(sequence)", "< 0")],
            InjectedBug::AdoptWithoutCompare => {
                &[("elseif value ~= ARGV[1] then", "elseif false then")]
            }
            InjectedBug::WorkerLockIgnored => {
                &[("if worker and worker ~= owner then", "if false then")]
            }
            InjectedBug::TicketAdoptedTwice => &[("'taken', 'PX'", "'seen', 'PX'")],
            InjectedBug::MarkerForgetsTooEarly => &[("if now >= ends then", "if true then")],
            InjectedBug::MarkerNeverForgets => &[("if now >= ends then", "if false then")],
            // A proposal of a fencing token is what the client's clock says.
            InjectedBug::ClientClockForExpiry => &[(
                "grant(token, mode, op, ARGV[4])",
                "grant(token, mode, op, math.floor(ARGV[4] + ((tonumber(ARGV[5]) or now) - now) / 1000))",
            )],
            InjectedBug::OneTtlForAllReaders => &[(
                "    redis.call('ZADD', readers, text(now + ttl_ms * 1000), owner)\n",
                "    redis.call('ZADD', readers, text(now + ttl_ms * 1000), owner)\n    \
                 for _, other in ipairs(redis.call('ZRANGE', readers, 0, -1)) do\n      \
                 redis.call('ZADD', readers, text(now + ttl_ms * 1000), other)\n    end\n",
            )],
            InjectedBug::WaitersOfHeldLockHidden => &[
                ("queue_ahead() and 1 or -1", "-1"),
                ("owner, place, score", "owner, 0, score"),
            ],
            InjectedBug::WriterIntentIgnored => &[("return not writer_waits()", "return true")],
            InjectedBug::OperationNumberIgnored => &[("done > op", "false")],
            InjectedBug::UpgradeIgnoresReaders => &[("if held then", "if held and op == 1 then")],
            _ => &[],
        }
    }
}

/// Which bugs are planted in one client; none can be without the `testing` feature.
#[derive(Debug, Clone, Default)]
pub struct InjectedBugs {
    #[cfg(feature = "testing")]
    bug: Option<InjectedBug>,
}

impl InjectedBugs {
    /// One bug.
    #[cfg(feature = "testing")]
    pub fn one(bug: InjectedBug) -> Self {
        InjectedBugs { bug: Some(bug) }
    }

    /// The bug, if there is one; a constant without the `testing` feature.
    pub fn bug(&self) -> Option<InjectedBug> {
        #[cfg(feature = "testing")]
        return self.bug;
        #[cfg(not(feature = "testing"))]
        None
    }

    /// True where `bug` is planted; a constant without the `testing` feature.
    #[inline]
    pub fn has(&self, bug: InjectedBug) -> bool {
        #[cfg(feature = "testing")]
        return self.bug == Some(bug);
        #[cfg(not(feature = "testing"))]
        {
            let _ = bug;
            false
        }
    }
}
