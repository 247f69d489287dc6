//! Quorlock against real servers and injected faults, one subject per file.
//!
//! One program and not one per subject: they link in one go, and their tests, which mostly wait,
//! run beside each other.

mod abandoned;
mod awaiting;
mod breaks;
mod calling;
mod closing;
mod cluster;
mod counting;
mod diagnostics;
mod exclusion;
mod fairness;
mod forgetting;
mod fork;
mod grouped;
mod guard_wait;
mod guarded;
mod guarded_renewal;
mod handoff;
mod hostile;
mod jobs;
mod late_renewal;
mod leaders;
mod leftovers;
mod listing;
mod logins;
mod lua54;
mod marks;
mod minority;
mod multi;
mod order;
mod presence;
mod relisting;
mod renaming;
mod renewal;
mod replaced;
mod replicas;
mod replies;
mod replies_access;
mod restart;
mod restored_backup;
mod rig;
mod secrets;
mod sentinel;
mod sentinel_planned;
mod services;
mod sharding_proxy;
mod sharing;
mod stalls;
mod stored;
mod trial_lock;
mod turns;
mod unheard;
mod waiting;
mod weakness;
