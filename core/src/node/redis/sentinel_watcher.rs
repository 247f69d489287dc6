//! Keeps a connection to each sentinel of a node, subscribes to its failover events and polls it.
//!
//! The results go to the node's `Sentinels`, which decides whether the primary may vote (count toward a lock's
//! majority). Polling covers lost events and ACL users who may not subscribe.
//!
//! If a poll is overdue, this process may have been paused and may have missed a failover. Replies from the primary are
//! then held back until the sentinel has replied or timed out.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::config::Target;
use crate::error::{Fault, FaultClass};
use crate::node::redis::backoff::{Backoff, Pause};
use crate::node::redis::connection::Connection;
use crate::node::redis::dialer::{Dialer, within};
use crate::node::redis::sentinel::{CHANNELS, Event, Progress, Sentinel, endpoint};
use crate::node::redis::sentinel_group::{Member, Peer};
use crate::node::redis::transport::Tls;
use crate::protocol::{Encoded, RespValue};
use crate::types::InjectedBug;

/// Watches the node's sentinels and never returns. Must run in the same task as the node's connection, and be polled
/// first: a notification then takes effect before any reply that arrived after it.
pub(super) async fn watch_sentinels(dialer: &Dialer) {
    let Target::Sentinel { primary, .. } = &dialer.config.address.target else {
        return std::future::pending().await;
    };
    let (mut watchers, mut next_key) = (Vec::new(), 0);
    // Only watchers add sentinels to the view, so checking the view after polling them misses none.
    poll_fn(|cx| {
        loop {
            for sentinel in &dialer.sentinels.view.borrow().sentinels {
                if sentinel.key >= next_key {
                    next_key = sentinel.key + 1;
                    let watcher = Watcher::new(dialer, sentinel, primary);
                    watchers.push((sentinel.key, Box::pin(watcher.run())));
                }
            }
            watchers.retain_mut(|(_, watcher)| watcher.as_mut().poll(cx).is_pending());
            let view = dialer.sentinels.view.borrow();
            watchers.retain(|(key, _)| view.sentinels.iter().any(|one| one.key == *key));
            if view.sentinels.iter().all(|one| one.key < next_key) {
                return Poll::Pending;
            }
        }
    })
    .await
}

/// The interval at which each sentinel is asked for the other sentinels.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);

/// The polling interval while events arrive by subscription.
const POLL_SUBSCRIBED: Duration = Duration::from_millis(250);

/// The polling interval without a subscription, and during a failover. Together with [`REPLY_WAIT`] it is shorter than
/// the 100 ms that a sentinel takes at least from starting a failover to promoting a replica.
const POLL_FAST: Duration = Duration::from_millis(50);

/// The maximum time for which an overdue poll delays replies from the primary.
const REPLY_WAIT: Duration = Duration::from_millis(40);

/// Watches one sentinel.
struct Watcher<'a> {
    dialer: &'a Dialer,
    /// The key of the sentinel's report.
    key: usize,
    member: Member,
    /// The name of the primary.
    name: &'a str,
    backoff: Backoff,
    /// Set when an event arrives, cleared when a poll starts.
    was_notified: Arc<AtomicBool>,
}

impl<'a> Watcher<'a> {
    fn new(dialer: &'a Dialer, sentinel: &Sentinel, name: &'a str) -> Self {
        Watcher {
            dialer,
            key: sentinel.key,
            member: sentinel.member.clone(),
            name,
            backoff: Backoff::new(Arc::clone(&dialer.config.settings.entropy)),
            was_notified: Arc::default(),
        }
    }

    /// Connects, and reconnects after every failure. Returns when a discovered sentinel has left the group.
    async fn run(mut self) {
        let dialer = self.dialer;
        let mut shared_tls = dialer.sentinels.tls.subscribe();
        if dialer.config.address.target.is_tls() {
            // The node publishes its TLS configuration when it first asks for the primary's address.
            let _ = shared_tls.wait_for(Option::is_some).await;
        }
        loop {
            let tls = shared_tls.borrow().clone();
            let Err(fault) = self.watch(tls.as_ref()).await;
            // The certificate may never match a discovered address. New credentials would not change that.
            let is_known = self.member.is_listed || self.member.has_ever_responded;
            let is_tls_failure = tls.is_some() && is_known && fault.class == FaultClass::Tls;
            self.update(|sentinel| sentinel.fail(fault));
            let view = &dialer.sentinels.view;
            if view.send_if_modified(|view| view.remove_if_forgotten(self.key, Instant::now())) {
                return;
            }
            let (Pause::Short(pause) | Pause::Long(pause)) = self.backoff.next();
            sleep(pause).await;
            // Certificates may have been rotated since the node last connected.
            if is_tls_failure
                && let Ok(identity) = dialer.auth.identity(&dialer.config.address).await
            {
                dialer.sentinels.tls.send_replace(identity.tls);
            }
        }
    }

    fn update(&self, change: impl FnOnce(&mut Sentinel)) {
        let view = &self.dialer.sentinels.view;
        view.send_modify(|view| view.update(self.key, Instant::now(), change));
    }

    /// Uses one connection until it fails.
    async fn watch(&mut self, tls: Option<&Tls>) -> Result<Infallible, Fault> {
        let (mut connection, is_subscribed) = self.connect(tls).await?;
        let since = Instant::now();
        let bugs = &self.dialer.config.settings.bugs;
        let mut discover_at = (!bugs.has(InjectedBug::SentinelsNotDiscovered)).then_some(since);
        // A command that the sentinel rejects is not sent again on this connection.
        let (mut asks_id, mut asks_progress) = (true, true);
        loop {
            self.was_notified.store(false, Ordering::Relaxed);
            let sent_at = Instant::now();
            let asks_peers = discover_at.is_some_and(|due| due <= sent_at);
            let query = |subcommand| Encoded::plain(&["SENTINEL", subcommand, self.name]);
            let mut commands = Vec::new();
            commands.extend(asks_id.then(|| Encoded::plain(&["SENTINEL", "MYID"])));
            commands.extend(asks_peers.then(|| query("SENTINELS")));
            // In this order: if the promotion happens between the two, the failover still counts as in progress.
            commands.extend(asks_progress.then(|| query("MASTER")));
            commands.push(query("GET-MASTER-ADDR-BY-NAME"));
            let (replies, is_prompt) = self.poll(&mut connection, &commands).await?;
            let mut replies = replies.into_iter();
            let mut reply = || replies.next().unwrap_or(RespValue::Other);
            if std::mem::take(&mut asks_id) {
                self.identify(reply())?;
            }
            let peers = asks_peers.then(|| Peer::read_all(&reply()));
            if let Some(peers) = &peers {
                discover_at = peers.is_some().then_some(sent_at + DISCOVERY_INTERVAL);
            }
            let progress = asks_progress.then(|| Progress::read(&reply())).flatten();
            asks_progress = progress.is_some();
            let at = endpoint(&reply())?;
            self.member.has_ever_responded = true;
            let (now, mut next) = (Instant::now(), sent_at + POLL_FAST);
            // An event that arrived during the poll may be newer than the poll's replies.
            let is_overtaken = self.was_notified.load(Ordering::Relaxed);
            self.update(|sentinel| {
                sentinel.member.id.clone_from(&self.member.id);
                if let Some(peers) = peers {
                    sentinel.member.peers = peers;
                }
                sentinel.report(at, progress, is_overtaken, now);
                if is_subscribed && sentinel.replacing(now).is_none() {
                    next = sent_at + POLL_SUBSCRIBED;
                }
                // The next poll is overdue after this time. A slow sentinel must not delay the primary's replies.
                sentinel.fresh_until = is_prompt.then_some(next + REPLY_WAIT);
            });
            // Keep backing off if connections fail right after their first poll.
            if sent_at >= since + POLL_SUBSCRIBED {
                self.backoff.reset();
            }
            while !self.was_notified.load(Ordering::Relaxed) && Instant::now() < next {
                match timeout_at(next, poll_fn(|cx| connection.poll_replies(cx))).await {
                    Ok(received) => received?,
                    Err(_) => break,
                }
            }
        }
    }

    /// Records the reply to `SENTINEL MYID`. Fails if a discovered address leads to an unexpected sentinel, which may
    /// belong to another deployment that uses the same name for its primary.
    fn identify(&mut self, reply: RespValue) -> Result<(), Fault> {
        let id = match reply {
            RespValue::Bytes(id) => String::from_utf8(id).ok(),
            _ => None,
        };
        if self.member.is_listed {
            self.member.id = id;
        } else if id.is_some() && id != self.member.id {
            let why = "the announced address leads to a different sentinel";
            return Err(Fault::refused(FaultClass::Transient, why));
        }
        Ok(())
    }

    /// Logs in and subscribes. Also returns whether the sentinel allowed every subscription.
    async fn connect(&self, tls: Option<&Tls>) -> Result<(Connection, bool), Fault> {
        let dialer = self.dialer;
        let at = &self.member.at;
        let tls_name = dialer.config.address.sentinel_tls_name(at);
        let (stream, _) = dialer.connect_with_name(at, tls, tls_name).await?;
        let (view, was_notified) = (
            dialer.sentinels.view.clone(),
            Arc::clone(&self.was_notified),
        );
        let (key, name) = (self.key, self.name.to_owned());
        let on_message = move |payload: &[u8]| {
            if let Some(event) = Event::read(payload, &name) {
                let now = Instant::now();
                view.send_modify(|view| view.update(key, now, |one| one.notify(event, now)));
                was_notified.store(true, Ordering::Relaxed);
            }
        };
        let mut connection = Connection::on_all_channels(stream, Box::new(on_message));
        let subscribed = async {
            connection
                .log_in(&dialer.config.address.sentinel_login)
                .await?;
            let mut is_subscribed = true;
            for channel in CHANNELS {
                connection.expect_subscription();
                let subscribe = Encoded::plain(&["SUBSCRIBE", channel]);
                is_subscribed &= connection.exchange(&[subscribe]).await? == [RespValue::Okay];
            }
            Ok(is_subscribed)
        };
        match within(dialer.config.settings.connect_timeout, NO_REPLY, subscribed).await {
            Ok(is_subscribed) => Ok((connection, is_subscribed)),
            Err(fault) if tls.is_none() && self.member.is_listed => {
                Err(dialer.probe_for_tls(at, fault).await)
            }
            Err(fault) => Err(fault),
        }
    }

    /// Sends `commands`. Returns the replies, and whether they arrived within [`REPLY_WAIT`].
    async fn poll(
        &self,
        connection: &mut Connection,
        commands: &[Encoded],
    ) -> Result<(Vec<RespValue>, bool), Fault> {
        let mut exchange = pin!(connection.exchange(commands));
        if let Ok(replies) = timeout(REPLY_WAIT, &mut exchange).await {
            return Ok((replies?, true));
        }
        self.update(|sentinel| sentinel.fresh_until = None);
        let replies = within(
            self.dialer.config.settings.connect_timeout,
            NO_REPLY,
            exchange,
        )
        .await?;
        Ok((replies, false))
    }
}

const NO_REPLY: &str = "timed out waiting for a reply";
