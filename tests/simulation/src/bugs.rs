//! Every injected bug with the scenario that shows it.

use quorlock::testing::types::InjectedBug;

use crate::scenario::Scenario;

/// The seed to begin at with `bug`. If only one run in hundreds shows it, the search starts shortly before such a run.
pub fn first_seed(bug: InjectedBug) -> u64 {
    match bug {
        InjectedBug::ChangedBeforeMigration => 940,
        InjectedBug::ExtendBySet | InjectedBug::TicketAdoptedTwice => 500,
        InjectedBug::ExtendFromReply => 550,
        InjectedBug::LateRenewalShortens => 1300,
        InjectedBug::MarkerForgetsTooEarly => 930,
        InjectedBug::MultiWithoutRollBack
        | InjectedBug::NotVotingForOwnTtl
        | InjectedBug::RenewalShortens => 310,
        InjectedBug::TtlNotRecorded => 4240,
        _ => 0,
    }
}

/// The scenario in which a bug shows soonest.
pub fn scenario_of(bug: InjectedBug) -> Scenario {
    use InjectedBug::*;
    match bug {
        StartAfterSend | ExtendFromReply => Scenario::slow(),
        HalfQuorum | OneTokenPerClient | PlainDelete => Scenario::crowd(),
        RenewAfterRelease => Scenario::lingering(),
        FenceWithoutWriteBack | UnchangedCounterCounts | RaiseWithoutCounting => {
            Scenario::disagreeing()
        }
        TokenSharedInHandover | TokensNotReserved => Scenario::cohorts(),
        ReleasedTooEarly => Scenario::returning(),
        WaitingFlagIgnored | PositionLeftEarly => Scenario::queueing_alone(),
        WaitersOfHeldLockHidden | OtherQueuesIgnored => Scenario::queueing_multi(),
        QueueNodeTrustedAlone => Scenario::left_behind(),
        // Without tokens, whose order would show it before two holders do.
        NodesChangedTogether | ChangedBeforeMigration => Scenario {
            unfenced: 1000,
            ..Scenario::relisting()
        },
        CountBeforeSet => Scenario::halting(),
        // Without tokens, whose absence would show it before two holders do.
        FaultCountsAsGrant => Scenario {
            unfenced: 1000,
            ..Scenario::crowd()
        },
        CountVotesTwice => Scenario {
            unfenced: 1000,
            ..Scenario::breaking()
        },
        ReleaseOnlyWhereGranted | NoCleanUp => Scenario::impatient(),
        WallClock => Scenario::stepping(),
        NoValidityCheck | ExtendAfterExpiry | ExtendBySet | LossNeverSignalled | ExtendByOne => {
            Scenario::frozen()
        }
        RenewalIgnoresOwner => Scenario::frozen(),
        // Whoever comes late has the shorter lease.
        RenewalShortens => Scenario {
            short_ttl: 500,
            ttl_ms: (400, 1500),
            ..Scenario::frozen()
        },
        ShortenedTooLate => Scenario::retiming(),
        LateRenewalShortens | RenewalSequenceIgnored => Scenario::late_renewals(),
        // Two nodes lose the key together, and their guards end together.
        GuardedNodeRenewsMissingKey => Scenario {
            nodes: (3, 3),
            resources: (1, 1),
            semaphore: 0,
            shared: 0,
            hand_over: 0,
            short_ttl: 0,
            extend: 0,
            try_share: 0,
            data_losses: (2, 4),
            twin_losses: 1000,
            tails: (0, 0),
            replacements: (0, 0),
            ..Scenario::guarded_renewals()
        },
        NoDrift => Scenario::drifting(),
        FenceFromGrantsOnly => Scenario::forgetful(),
        ClientClockForExpiry
        | OneTtlForAllReaders
        | UpgradeUndoneByRelease
        | UpgradeIgnoresReaders => Scenario::sharing(),
        OperationNumberIgnored => Scenario::hostile_sharing(),
        WriterIntentIgnored => Scenario::fair_sharing(),
        AdoptWithoutCompare => Scenario::hand_over(),
        AdoptWithoutRollBack => Scenario::calm_hand_over(),
        LeaderByFlag | ResignLeavesGuards => Scenario::leaders(),
        OnceChecksTooEarly => Scenario::jobs(),
        RelockChecksTooEarly => Scenario::relocking(),
        WorkerLockIgnored | WorkerLockNotRenewed => Scenario::relocking_shared(),
        RelockAsksAnyMajority => Scenario::relocking_permits(),
        OnceAsksAnyMajority => Scenario::stalled_jobs(),
        OnceAsksOneNode => Scenario::halved_jobs(),
        TicketAdoptedTwice => Scenario::late_hand_over(),
        AdoptWithOneToken => Scenario::hostile_hand_over(),
        // Without tokens, whose order would show it before one holder more does.
        SlotsPickedPerNode => Scenario {
            unfenced: 1000,
            ..Scenario::permits()
        },
        MultiWithoutRollBack => Scenario {
            semaphore: 0,
            ..Scenario::impatient_multi()
        },
        SomeOfMultiCount => Scenario::multi(),
        RenewFirstOfMulti => Scenario::frozen_multi(),
        ReleaseFirstOfMulti => Scenario::impatient_multi(),
        RaiseFirstOfMulti => Scenario::disagreeing_multi(),
        AdoptFirstOfMulti => Scenario::multi_hand_over(),
        NotVotingAnswersCount | MarkerOfAnyRun => Scenario::restarting(),
        // Without tokens, whose order would show it before two holders do.
        VoteOfAnyRun => Scenario {
            unfenced: 1000,
            ..Scenario::failing_over()
        },
        VotesByClientClock => Scenario {
            wall_ms: 900,
            unfenced: 1000,
            ..Scenario::restarting()
        },
        BlankByMajority => Scenario {
            nodes: (3, 3),
            unfenced: 1000,
            twin_losses: 700,
            ..Scenario::restarting()
        },
        MarkerForgetsTooEarly | TtlNotRecorded | MarkerNeverForgets => Scenario::remembering(),
        // Whoever has long leases is away when somebody with short ones finds the node.
        NotVotingForOwnTtl => Scenario {
            nodes: (3, 3),
            clients: (3, 5),
            unfenced: 1000,
            short_ttl: 800,
            ttl_ms: (400, 1500),
            hold_ms: (200, 1500),
            freezes: (5, 15),
            cuts: (4, 12),
            trouble_percent: (30, 150),
            ..Scenario::restarting()
        },
    }
}
