//! Options, validated as a set before any I/O.

use std::borrow::Cow;
use std::time::Duration;

use crate::config::{RestartGuard, SecretSources, TlsSettings};
use crate::error::{Error, Result};
use crate::types::{Fencing, Ttl};

/// The most local waiters of one client, over all resources.
pub const WAITERS_MAX: usize = 10_000;
/// The longest time a caller may ask to wait.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The longest default node timeout, so that a long ttl does not block callers for minutes.
const NODE_TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// Longer than a fork, a slow command or a round trip between continents.
const STALL_TIMEOUT: Duration = Duration::from_millis(250);
const MINORITY_TIMEOUT_MAX: Duration = Duration::from_millis(50);

/// How long one campaign of a candidate lasts, at least and at most.
const CAMPAIGN_MIN: Duration = Duration::from_millis(100);
const CAMPAIGN_MAX: Duration = Duration::from_secs(10);

/// The longest time to remember that a job is done.
pub(crate) const RETENTION_MAX: Duration = Duration::from_secs(366 * 24 * 60 * 60);

/// How a client works; what a call may override is in [`AcquireOptions`].
#[derive(Debug, Clone)]
pub struct Settings {
    /// How long a lease lives without renewal.
    pub ttl: Ttl,
    /// How long `acquire` waits.
    pub wait: Duration,
    /// Whether leases are renewed in the background.
    pub renew: bool,
    /// How long a lease may be held in all, renewals included.
    pub hold_max: Duration,
    /// How often a lease may be renewed.
    pub renewals_max: u32,
    /// A strict limit for the response of one node. For `None`, see [`Settings::node_timeout`].
    pub node_timeout: Option<Duration>,
    /// How long making a connection may take, handshakes included.
    pub connect_timeout: Duration,
    /// What every key begins with.
    pub key_prefix: String,
    /// Whether leases carry a fencing token.
    pub fencing: Fencing,
    /// How long a spent ticket is remembered on the nodes.
    pub ticket_retention: Duration,
    /// The most callers waiting at once.
    pub waiters_max: usize,
    /// Free text in the owner label.
    pub label: String,
    /// The caller's language in the owner label; set by the bindings.
    pub language: String,
    /// Whom `rediss://` trusts, and what it shows of itself.
    pub tls: TlsSettings,
    /// Logins and certificates that change.
    pub sources: SecretSources,
    /// Whether a client passes a mutex on among its own callers.
    pub local_handover: bool,
    /// Whether nodes that lost their data are kept from voting.
    pub restart_guard: RestartGuard,
    /// Whether a cluster of which all nodes are blank may be used at once.
    pub assume_fresh: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            ttl: Ttl::from_millis(10_000).unwrap_or(Ttl::MAX),
            wait: Duration::from_secs(30),
            renew: true,
            hold_max: Duration::from_secs(60 * 60),
            renewals_max: 100_000,
            node_timeout: None,
            connect_timeout: Duration::from_secs(1),
            key_prefix: String::new(),
            fencing: Fencing::Auto,
            ticket_retention: Duration::from_secs(60 * 60),
            waiters_max: WAITERS_MAX,
            label: String::new(),
            language: "rust".to_owned(),
            tls: TlsSettings::default(),
            sources: SecretSources::default(),
            local_handover: true,
            restart_guard: RestartGuard::Auto,
            assume_fresh: true,
        }
    }
}

impl Settings {
    /// Checks every option; the error names the first that is out of bounds.
    pub fn validate(&self) -> Result<()> {
        within("wait_ms", self.wait, Duration::ZERO, WAIT_MAX)?;
        within(
            "hold_ms_max",
            self.hold_max,
            self.ttl.as_duration(),
            Duration::MAX,
        )?;
        if let Some(timeout) = self.node_timeout {
            within(
                "node_timeout_ms",
                timeout,
                Duration::from_millis(1),
                self.ttl.as_duration(),
            )?;
        }
        within(
            "connect_timeout_ms",
            self.connect_timeout,
            Duration::from_millis(1),
            Duration::from_secs(60),
        )?;
        within(
            "ticket_retention_ms",
            self.ticket_retention,
            Duration::from_secs(1),
            Duration::from_secs(7 * 24 * 3600),
        )?;
        if self.renewals_max == 0 {
            return Err(Error::invalid(
                "renewals_max",
                "must be at least 1; set renew to false instead",
            ));
        }
        if !(1..=WAITERS_MAX).contains(&self.waiters_max) {
            return Err(Error::invalid(
                "waiters_max",
                format!("must be from 1 to {WAITERS_MAX}"),
            ));
        }
        if self.key_prefix.len() > 256 {
            return Err(Error::invalid("key_prefix", "must be at most 256 bytes"));
        }
        if self.key_prefix.contains(['{', '}']) {
            return Err(Error::invalid(
                "key_prefix",
                "must not contain { or }: they would change the keys' hash slot",
            ));
        }
        Ok(())
    }

    /// How long a spent ticket is remembered, in milliseconds.
    pub fn ticket_retention_ms(&self) -> u64 {
        u64::try_from(self.ticket_retention.as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns how long a call on a lease of `ttl` waits for a node that the majority needs. By default that is as long
    /// as half of the ttl remains, up to 5 s.
    pub fn node_timeout(&self, ttl: Ttl) -> Duration {
        let default = (ttl.as_duration() / 2).min(NODE_TIMEOUT_MAX);
        self.node_timeout.unwrap_or(default).min(ttl.as_duration())
    }

    /// Returns how long a node may be silent before calls that can do without it stop relying on it: waiters use
    /// another queue node, a split vote is given up, and the connection accepts no new acquire.
    pub fn stall_timeout(&self, ttl: Ttl) -> Duration {
        self.default_at_most(ttl, STALL_TIMEOUT)
    }

    /// Returns how long a call that wants a response from every node waits after the majority has responded.
    pub fn minority_timeout(&self, ttl: Ttl) -> Duration {
        let limit = (ttl.as_duration() / 10).clamp(Duration::from_millis(2), MINORITY_TIMEOUT_MAX);
        self.default_at_most(ttl, limit)
    }

    /// An explicit node timeout replaces all three defaults.
    fn default_at_most(&self, ttl: Ttl, limit: Duration) -> Duration {
        match self.node_timeout {
            Some(_) => self.node_timeout(ttl),
            None => self.node_timeout(ttl).min(limit),
        }
    }
}

/// What one `acquire`, `try_acquire` or `adopt` may set apart from the client's settings.
///
/// `()` converts into it, so that `acquire(())` uses the defaults.
///
/// ```
/// use quorlock::AcquireOptions;
/// use std::time::Duration;
/// let options = AcquireOptions::new().ttl(Duration::from_secs(5)).wait(Duration::from_secs(1));
/// # let _ = options;
/// ```
#[derive(Debug, Clone, Default)]
pub struct AcquireOptions {
    ttl: Option<Duration>,
    wait: Option<Duration>,
    renew: Option<bool>,
    hold_max: Option<Duration>,
    permits: Option<u32>,
    relock: bool,
    redelivery: Option<Duration>,
    /// The path of an option that was given by its older name, and that name.
    typed: Option<Box<(&'static str, Cow<'static, str>)>>,
}

impl AcquireOptions {
    /// The client's settings, nothing changed.
    pub fn new() -> Self {
        Self::default()
    }

    /// How long the lease lives without renewal: 10 ms to 24 h.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// How long to wait for the lock at most; zero means one try.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = Some(wait);
        self
    }

    /// Whether the lease is renewed in the background until it is released.
    pub fn renew(mut self, renew: bool) -> Self {
        self.renew = Some(renew);
        self
    }

    /// How long the lease may be held in all; renewal stops there and the lease is lost.
    pub fn hold_max(mut self, hold_max: Duration) -> Self {
        self.hold_max = Some(hold_max);
        self
    }

    /// How many permits of a semaphore to take, all or none: 1 to its limit, 1 unless set. Locks that
    /// have no permits refuse it.
    pub fn permits(mut self, permits: u32) -> Self {
        self.permits = Some(permits);
        self
    }

    /// For `adopt` alone: where the ticket has run out, takes its lock afresh, waiting for it as `acquire` does.
    /// The ticket is used up with that work all the same, so that a job that is delivered once more is not done
    /// twice. False unless set.
    pub fn relock(mut self, relock: bool) -> Self {
        self.relock = relock;
        self
    }

    /// For `adopt` alone: how long the job's queue may take to deliver it again, as after a visibility timeout, up to
    /// 366 days. The nodes remember for so much longer than the client's
    /// [`ticket_retention`](crate::ClientBuilder::ticket_retention) that the ticket's work is done. Zero unless set.
    pub fn redelivery(mut self, within: Duration) -> Self {
        self.redelivery = Some(within);
        self
    }

    /// Has errors about `field` name it as its caller did, by its older name. For bindings.
    #[doc(hidden)]
    pub fn typed_as(mut self, field: &'static str, name: impl Into<Cow<'static, str>>) -> Self {
        self.typed = Some(Box::new((field, name.into())));
        self
    }

    /// For adopting a ticket: the terms, and whether to relock.
    pub(crate) fn resolve_for_adopt(mut self, settings: &Settings) -> Result<(LeaseOptions, bool)> {
        let relock = std::mem::take(&mut self.relock);
        let redelivery = self.redelivery.take().unwrap_or_default();
        within("redelivery_ms", redelivery, Duration::ZERO, RETENTION_MAX)?;
        let mut terms = self.resolve(settings)?;
        let redelivery_ms = u64::try_from(redelivery.as_millis()).unwrap_or(u64::MAX);
        terms.ticket_retention_ms = terms.ticket_retention_ms.saturating_add(redelivery_ms);
        Ok((terms, relock))
    }

    /// The permits asked for, and the options of a lock that has none.
    pub(crate) fn split_permits(mut self) -> (Self, u32) {
        let permits = self.permits.take().unwrap_or(1);
        (self, permits)
    }

    /// These options over the client's settings, checked together.
    pub(crate) fn resolve(&self, settings: &Settings) -> Result<LeaseOptions> {
        self.resolve_with_default_ttl(settings, settings.ttl)
    }

    /// These options for a leader, who holds for as long as it lives.
    pub(crate) fn resolve_for_leader(&self, settings: &Settings) -> Result<LeaseOptions> {
        if self.wait.is_some() {
            let message =
                "a candidate waits for as long as it takes; limit the wait for the result";
            return Err(Error::invalid("acquire.wait_ms", message));
        }
        if self.renew == Some(false) {
            let message = "the lease of a leader is always renewed";
            return Err(Error::invalid("acquire.renew", message));
        }
        let terms = self.resolve(settings)?;
        Ok(LeaseOptions {
            // Then it stands in the queue anew, and can say what is wrong meanwhile.
            wait: settings.wait.clamp(CAMPAIGN_MIN, CAMPAIGN_MAX),
            renew: true,
            hold_max: self.hold_max.unwrap_or(Duration::MAX),
            renewals_max: u32::MAX,
            local_handover: false,
            ..terms
        })
    }

    /// The same, with another ttl where the options name none.
    pub(crate) fn resolve_with_default_ttl(
        &self,
        settings: &Settings,
        ttl: Ttl,
    ) -> Result<LeaseOptions> {
        let terms = self.terms_over(settings, ttl);
        terms.map_err(|error| match self.typed.as_deref() {
            Some((field, name)) if error.field() == Some(*field) => error.typed_as(name.clone()),
            _ => error,
        })
    }

    fn terms_over(&self, settings: &Settings, ttl: Ttl) -> Result<LeaseOptions> {
        if self.permits.is_some() {
            return Err(Error::invalid("permits", "only a semaphore has permits"));
        }
        if self.relock {
            return Err(Error::invalid("relock", "only a ticket can run out"));
        }
        if self.redelivery.is_some() {
            let message = "only a ticket comes with a job";
            return Err(Error::invalid("redelivery_ms", message));
        }
        let ttl = self
            .ttl
            .map_or(Ok(ttl), |ttl| Ttl::from_duration("acquire.ttl_ms", ttl))?;
        let wait = self.wait.unwrap_or(settings.wait);
        within("acquire.wait_ms", wait, Duration::ZERO, WAIT_MAX)?;
        let hold_max = self
            .hold_max
            .unwrap_or(settings.hold_max.max(ttl.as_duration()));
        within(
            "acquire.hold_ms_max",
            hold_max,
            ttl.as_duration(),
            Duration::MAX,
        )?;
        let renew = self.renew.unwrap_or(settings.renew);
        Ok(LeaseOptions {
            ttl,
            wait,
            renew,
            hold_max,
            renewals_max: settings.renewals_max,
            once_retention_ms: None,
            ticket_retention_ms: settings.ticket_retention_ms(),
            local_handover: settings.local_handover,
        })
    }
}

impl From<()> for AcquireOptions {
    fn from((): ()) -> Self {
        Self::default()
    }
}

/// The terms one lease is asked for on, all set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseOptions {
    /// How long it lives without renewal.
    pub ttl: Ttl,
    /// How long to wait for it.
    pub wait: Duration,
    /// Whether it is renewed.
    pub renew: bool,
    /// How long it may be held in all.
    pub hold_max: Duration,
    /// How often it may be renewed.
    pub renewals_max: u32,
    /// How long the nodes remember that its work is done, where it is to be done once.
    pub once_retention_ms: Option<u64>,
    /// How long the nodes remember that the work of its ticket is done, where it comes by one.
    pub ticket_retention_ms: u64,
    /// Whether another caller of the client may have it next without a word to the servers.
    pub local_handover: bool,
}

impl LeaseOptions {
    /// True where a lease on these terms does for who asked for `other`, however long each waited.
    pub(crate) fn equals_ignoring_wait(&self, other: &LeaseOptions) -> bool {
        let wait = other.wait;
        LeaseOptions { wait, ..*self } == *other
    }
}

/// How long the nodes remember that a job is done, in milliseconds, checked.
pub fn retention_ms(retention: Duration) -> Result<u64> {
    within(
        "once.retention_ms",
        retention,
        Duration::from_secs(1),
        RETENTION_MAX,
    )?;
    Ok(u64::try_from(retention.as_millis()).unwrap_or(u64::MAX))
}

/// How long a client waits to go on to another list of nodes, where `wait` was asked for.
pub fn node_change_wait(settings: &Settings, wait: Option<Duration>) -> Result<Duration> {
    let wait = wait.unwrap_or(settings.wait);
    within("wait_ms", wait, Duration::ZERO, WAIT_MAX)?;
    Ok(wait)
}

fn within(field: &str, value: Duration, least: Duration, most: Duration) -> Result<()> {
    if (least..=most).contains(&value) {
        return Ok(());
    }
    let most = if most == Duration::MAX {
        String::new()
    } else {
        format!(" to {} ms", most.as_millis())
    };
    let message = format!(
        "must be from {} ms{most}, is {} ms",
        least.as_millis(),
        value.as_millis()
    );
    Err(Error::invalid(field, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid() {
        Settings::default().validate().expect("valid");
    }

    #[test]
    fn options_name_their_field() {
        let settings = Settings::default();
        let resolve = |options: AcquireOptions| options.resolve(&settings).map(|_| ());
        for ttl in [
            Duration::ZERO,
            Duration::from_millis(9),
            Duration::from_millis(24 * 3_600_000 + 1),
        ] {
            let error = resolve(AcquireOptions::new().ttl(ttl)).expect_err("out of bounds");
            assert_eq!(error.field(), Some("acquire.ttl_ms"));
        }
        assert!(resolve(AcquireOptions::new().ttl(Duration::from_millis(10))).is_ok());
        assert!(resolve(AcquireOptions::new().ttl(Duration::from_secs(86_400))).is_ok());
        let longer_than_cap = AcquireOptions::new()
            .ttl(Duration::from_secs(60))
            .hold_max(Duration::from_secs(59));
        assert_eq!(
            resolve(longer_than_cap).expect_err("cap").field(),
            Some("acquire.hold_ms_max")
        );
        let error = resolve(AcquireOptions::new().wait(WAIT_MAX + Duration::from_secs(1)));
        assert_eq!(
            error.expect_err("too long").field(),
            Some("acquire.wait_ms")
        );
    }

    #[test]
    fn a_ticket_is_remembered_for_longer_than_its_job_may_come_again() {
        let settings = Settings::default();
        let remembered = |hours: u64| {
            let options = AcquireOptions::new().redelivery(Duration::from_secs(hours * 3600));
            let resolved = options.resolve_for_adopt(&settings);
            resolved.map(|(terms, _)| terms.ticket_retention_ms / 3_600_000)
        };
        for hours in [0, 12, 365 * 24] {
            assert_eq!(remembered(hours).expect("valid"), hours + 1);
        }
        let error = remembered(367 * 24).expect_err("out of bounds");
        assert_eq!(error.field(), Some("redelivery_ms"));
        let options = AcquireOptions::new().redelivery(Duration::ZERO);
        let error = options.resolve(&settings).expect_err("no ticket");
        assert_eq!(error.field(), Some("redelivery_ms"));
    }
}
