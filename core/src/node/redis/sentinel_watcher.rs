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
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::config::{Endpoint, Target};
use crate::error::{Fault, FaultClass};
use crate::node::redis::backoff::{Backoff, Pause};
use crate::node::redis::connection::Connection;
use crate::node::redis::dialer::{Dialer, within};
use crate::node::redis::sentinel::{CHANNELS, Event, Progress, Sentinel, endpoint};
use crate::node::redis::transport::Tls;
use crate::protocol::{Encoded, RespValue};

/// Watches the node's sentinels and never returns. Must run in the same task as the node's connection, and be polled
/// first: a notification then takes effect before any reply that arrived after it.
pub(super) async fn watch_sentinels(dialer: &Dialer) {
    if let Target::Sentinel {
        sentinels, primary, ..
    } = &dialer.config.address.target
    {
        let watchers = sentinels.iter().enumerate();
        join_all(watchers.map(|(index, at)| Watcher::new(dialer, index, at, primary).run())).await;
    }
    std::future::pending().await
}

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
    /// The sentinel's position in the URL.
    index: usize,
    at: &'a Endpoint,
    /// The name of the primary.
    name: &'a str,
    backoff: Backoff,
    /// Set when an event arrives, cleared when a poll starts.
    was_notified: Arc<AtomicBool>,
}

impl<'a> Watcher<'a> {
    fn new(dialer: &'a Dialer, index: usize, at: &'a Endpoint, name: &'a str) -> Self {
        Watcher {
            dialer,
            index,
            at,
            name,
            backoff: Backoff::new(Arc::clone(&dialer.config.settings.entropy)),
            was_notified: Arc::default(),
        }
    }

    /// Connects, and reconnects after every failure. Never returns.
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
            let is_tls_failure = tls.is_some() && fault.class == FaultClass::Tls;
            self.update(|sentinel| sentinel.fail(fault));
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
        view.send_modify(|view| change(&mut view.0[self.index]));
    }

    /// Uses one connection until it fails.
    async fn watch(&mut self, tls: Option<&Tls>) -> Result<Infallible, Fault> {
        let (mut connection, is_subscribed) = self.connect(tls).await?;
        let mut commands = vec![
            // In this order: if the promotion happens between the two, the failover still counts as in progress.
            Encoded::plain(&["SENTINEL", "MASTER", self.name]),
            Encoded::plain(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", self.name]),
        ];
        let since = Instant::now();
        loop {
            self.was_notified.store(false, Ordering::Relaxed);
            let sent_at = Instant::now();
            let (mut replies, is_prompt) = self.poll(&mut connection, &commands).await?;
            let at = endpoint(&replies.pop().unwrap_or(RespValue::Other))?;
            let progress = replies.pop().as_ref().and_then(Progress::read);
            if progress.is_none() && commands.len() > 1 {
                // `SENTINEL MASTER` is denied or its reply is invalid. Poll only the address from now on.
                commands.remove(0);
            }
            let (now, mut next) = (Instant::now(), sent_at + POLL_FAST);
            // An event that arrived during the poll may be newer than the poll's replies.
            let is_overtaken = self.was_notified.load(Ordering::Relaxed);
            self.update(|sentinel| {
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

    /// Logs in and subscribes. Also returns whether the sentinel allowed every subscription.
    async fn connect(&self, tls: Option<&Tls>) -> Result<(Connection, bool), Fault> {
        let dialer = self.dialer;
        let (stream, _) = dialer.connect_to(self.at, tls).await?;
        let (view, was_notified) = (
            dialer.sentinels.view.clone(),
            Arc::clone(&self.was_notified),
        );
        let (index, name) = (self.index, self.name.to_owned());
        let on_message = move |payload: &[u8]| {
            if let Some(event) = Event::read(payload, &name) {
                view.send_modify(|view| view.0[index].notify(event, Instant::now()));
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
            Err(fault) if tls.is_none() => Err(dialer.probe_for_tls(self.at, fault).await),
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
