use std::time::Duration;

use tokio::time::Instant;

use crate::config::Endpoint;
use crate::error::{Fault, FaultClass};
use crate::node::redis::sentinel::report::{Event, Progress};
use crate::types::quorum;

/// How long a failover is assumed to continue if its sentinel stops reporting on it.
const FAILOVER_REMEMBERED: Duration = Duration::from_secs(10);

/// A primary as the sentinels name it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node::redis) struct Primary {
    pub(in crate::node::redis) at: Endpoint,
    /// Sentinel's `config-epoch`, which each failover increases. `None` if the ACL denies `SENTINEL MASTER`.
    epoch: Option<u64>,
}

impl Primary {
    /// Returns true if the sentinels deny the command that shows a failover in progress.
    pub(in crate::node::redis) fn hides_failovers(&self) -> bool {
        self.epoch.is_none()
    }
}

/// The latest report of one sentinel.
#[derive(Default)]
pub(super) struct Sentinel {
    /// `None` until the first reply or error.
    named: Option<Result<Primary, Fault>>,
    /// The primary that this sentinel has started to replace, and when that report expires.
    replacing: Option<(Primary, Instant)>,
    /// When the last report becomes stale. `None` if the sentinel is slow or unreachable, so that it delays no lock.
    pub(super) fresh_until: Option<Instant>,
}

impl Sentinel {
    /// Records the reply to a poll. `is_overtaken` means that an event arrived during the poll and may be newer.
    pub(super) fn report(
        &mut self,
        at: Endpoint,
        progress: Option<Progress>,
        is_overtaken: bool,
        now: Instant,
    ) {
        let epoch = progress.map(|progress| progress.epoch);
        let primary = Primary { at, epoch };
        let is_over = |(old, _): &(Primary, Instant)| progress.is_some() || old.at != primary.at;
        if progress.is_some_and(|progress| progress.is_promoting) {
            self.replacing = Some((primary.clone(), now + FAILOVER_REMEMBERED));
        } else if !is_overtaken && self.replacing.as_ref().is_some_and(is_over) {
            self.replacing = None;
        }
        self.named = Some(Ok(primary));
    }

    /// Records a published event.
    pub(super) fn notify(&mut self, event: Event, now: Instant) {
        let epoch = self.primary().and_then(|primary| primary.epoch);
        match event {
            Event::Started(at) => {
                self.replacing = Some((Primary { at, epoch }, now + FAILOVER_REMEMBERED));
            }
            Event::Switched(at) => self.named = Some(Ok(Primary { at, epoch })),
        }
    }

    /// Records that the sentinel cannot be polled. A failover that it has started may still be in progress.
    pub(super) fn fail(&mut self, fault: Fault) {
        (self.named, self.fresh_until) = (Some(Err(fault)), None);
    }

    fn primary(&self) -> Option<&Primary> {
        self.named.as_ref()?.as_ref().ok()
    }

    /// Returns the primary that this sentinel is replacing, if there is one.
    pub(super) fn replacing(&self, now: Instant) -> Option<&Primary> {
        let (old, until) = self.replacing.as_ref()?;
        (*until > now).then_some(old)
    }
}

/// The latest reports of all sentinels, in the order of the URL.
pub(super) struct View(pub(super) Vec<Sentinel>);

impl View {
    pub(super) fn new(count: usize) -> Self {
        View((0..count).map(|_| Sentinel::default()).collect())
    }

    /// Returns true once every sentinel has replied or failed.
    pub(super) fn is_complete(&self) -> bool {
        self.0.iter().all(|sentinel| sentinel.named.is_some())
    }

    pub(super) fn is_stale(&self, now: Instant) -> bool {
        let mut limits = self.0.iter().filter_map(|sentinel| sentinel.fresh_until);
        limits.any(|limit| limit < now)
    }

    fn named(&self) -> impl Iterator<Item = &Primary> {
        self.0.iter().filter_map(Sentinel::primary)
    }

    /// Returns the highest epoch with which a sentinel names `at`.
    fn epoch_of(&self, at: &Endpoint) -> Option<u64> {
        let same = self.named().filter(|primary| primary.at == *at);
        same.filter_map(|primary| primary.epoch).max()
    }

    /// Returns the address that a majority of the listed sentinels names.
    pub(super) fn majority(&self) -> Option<&Endpoint> {
        let count = |at: &Endpoint| self.named().filter(|other| other.at == *at).count();
        let mut addresses = self.named().map(|primary| &primary.at);
        addresses.find(|at| count(at) >= quorum(self.0.len()))
    }

    /// Returns the primary to connect to.
    pub(super) fn primary(&self, now: Instant) -> Result<Primary, Fault> {
        let Some(at) = self.majority() else {
            return Err(self.no_majority());
        };
        let primary = Primary {
            at: at.clone(),
            epoch: self.epoch_of(at),
        };
        self.check(&primary, now).map(|()| primary)
    }

    fn no_majority(&self) -> Fault {
        let mut results = self.0.iter().filter_map(|sentinel| sentinel.named.as_ref());
        match results.find_map(|result| result.as_ref().err()) {
            Some(fault) => Fault {
                detail: format!("of a sentinel: {}", fault.detail).into(),
                may_have_run: false,
                ..fault.clone()
            },
            None => transient("the sentinels do not agree on the primary"),
        }
    }

    /// Returns an error if a sentinel is replacing `primary` or has replaced it. Ignores a sentinel with an older
    /// epoch, which has missed a failover.
    pub(super) fn check(&self, primary: &Primary, now: Instant) -> Result<(), Fault> {
        let epoch = primary.epoch.max(self.epoch_of(&primary.at));
        let epochs = |other: &Primary| other.epoch.zip(epoch);
        let is_newer = |other: &Primary| {
            other.at != primary.at && epochs(other).is_some_and(|(theirs, ours)| theirs > ours)
        };
        if self.named().any(is_newer) || self.majority().is_some_and(|at| *at != primary.at) {
            return Err(transient("a Sentinel failover has replaced the primary"));
        }
        // Sentinels may spell one address differently, so the epoch identifies the primary too.
        let is_ours = |old: &Primary| {
            old.at == primary.at || epochs(old).is_some_and(|(theirs, ours)| theirs >= ours)
        };
        let mut replaced = self.0.iter().filter_map(|sentinel| sentinel.replacing(now));
        match replaced.any(is_ours) {
            true => Err(transient("a Sentinel failover is in progress")),
            false => Ok(()),
        }
    }
}

fn transient(why: &'static str) -> Fault {
    Fault::refused(FaultClass::Transient, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: u16 = 1;
    const NEW: u16 = 2;

    fn at(port: u16) -> Endpoint {
        let host = "host".to_owned();
        Endpoint { host, port }
    }

    fn report(view: &mut View, index: usize, port: u16, epoch: u64, is_promoting: bool) {
        let progress = Progress {
            epoch,
            is_promoting,
        };
        view.0[index].report(at(port), Some(progress), false, Instant::now());
    }

    /// Returns three sentinels that name `OLD` in epoch 1, and that primary.
    fn agreed() -> (View, Primary) {
        let mut view = View::new(3);
        (0..3).for_each(|index| report(&mut view, index, OLD, 1, false));
        let primary = view.primary(Instant::now()).expect("a majority");
        (view, primary)
    }

    #[test]
    fn no_primary_votes_from_the_start_of_a_failover_until_a_majority_has_switched() {
        let ((mut view, old), now) = (agreed(), Instant::now());
        let is_suspended =
            |view: &View| view.check(&old, now).is_err() && view.primary(now).is_err();
        view.0[0].notify(Event::Started(at(OLD)), now);
        assert!(is_suspended(&view), "event");
        report(&mut view, 0, OLD, 1, true);
        assert!(is_suspended(&view), "poll");
        report(&mut view, 0, NEW, 2, false);
        assert!(is_suspended(&view), "only the leader has switched");
        view.0[1].notify(Event::Switched(at(NEW)), now);
        assert!(view.check(&old, now).is_err());
        assert_eq!(view.primary(now).map(|new| new.at), Ok(at(NEW)));
    }

    #[test]
    fn aborted_failover_resumes_the_primary_but_an_overtaken_poll_does_not() {
        let ((mut view, old), now) = (agreed(), Instant::now());
        view.0[0].notify(Event::Started(at(OLD)), now);
        let idle = Progress {
            epoch: 1,
            is_promoting: false,
        };
        view.0[0].report(at(OLD), Some(idle), true, now);
        assert!(view.check(&old, now).is_err());
        view.0[0].report(at(OLD), Some(idle), false, now);
        assert_eq!(view.check(&old, now), Ok(()));
    }

    #[test]
    fn failover_is_remembered_for_a_while_after_its_sentinel_fails() {
        let ((mut view, old), now) = (agreed(), Instant::now());
        view.0[0].notify(Event::Started(at(OLD)), now);
        view.0[0].fail(transient("down"));
        assert!(view.check(&old, now).is_err());
        assert_eq!(view.check(&old, now + FAILOVER_REMEMBERED), Ok(()));
    }

    #[test]
    fn sentinel_that_missed_a_failover_is_ignored() {
        let ((mut view, _), now) = (agreed(), Instant::now());
        (0..2).for_each(|index| report(&mut view, index, NEW, 2, false));
        report(&mut view, 2, OLD, 1, true);
        let new = view.primary(now).expect("a majority");
        (0..2).for_each(|index| view.0[index].fail(transient("down")));
        assert_eq!(view.check(&new, now), Ok(()));
    }

    #[test]
    fn majority_replaces_the_primary_without_epochs() {
        let (mut view, now) = (View::new(3), Instant::now());
        (0..3).for_each(|index| view.0[index].report(at(OLD), None, false, now));
        let old = view.primary(now).expect("a majority");
        view.0[0].report(at(NEW), None, false, now);
        assert_eq!(view.check(&old, now), Ok(()));
        view.0[1].report(at(NEW), None, false, now);
        assert!(view.check(&old, now).is_err());
    }

    #[test]
    fn only_an_overdue_report_of_a_responsive_sentinel_is_stale() {
        let ((mut view, _), now) = (agreed(), Instant::now());
        let later = now + Duration::from_secs(1);
        view.0[0].fresh_until = Some(now);
        assert!(!view.is_stale(now) && view.is_stale(later));
        view.0[0].fail(transient("down"));
        assert!(!view.is_stale(later));
    }
}
