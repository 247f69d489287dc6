use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::config::Login;
use crate::error::Fault;
use crate::node::redis::identity::Identity;
use crate::node::redis::owner::Dialer;
use crate::protocol::{Encoded, RespValue, classify};

/// The minimum time between two refreshes.
const REFRESH_PAUSE_MIN: Duration = Duration::from_secs(1);

type Fetching = Pin<Box<dyn Future<Output = Result<Identity, Fault>> + Send>>;

/// Re-authenticates an open connection before its credentials expire, so that the server does not close it.
pub(super) struct AuthRefresh {
    plan: Arc<Dialer>,
    /// The timer for the next refresh, followed by the call that fetches the credentials.
    fetching: Option<Fetching>,
    /// While an `AUTH` is in flight: the number of unanswered commands before it, and the new credentials' expiry.
    pending_auth: Option<(usize, Option<Instant>)>,
}

impl AuthRefresh {
    /// Schedules the first refresh for credentials that expire at `until`. With `None`, never refreshes.
    pub(super) fn new(plan: &Arc<Dialer>, until: Option<Instant>) -> Self {
        let mut relogin = AuthRefresh {
            plan: Arc::clone(plan),
            fetching: None,
            pending_auth: None,
        };
        relogin.schedule_before(until);
        relogin
    }

    /// Schedules a refresh after three quarters of the remaining lifetime, which leaves time for retries.
    fn schedule_before(&mut self, until: Option<Instant>) {
        if let Some(until) = until {
            let left = until.saturating_duration_since(Instant::now());
            self.schedule_after(left * 3 / 4);
        }
    }

    fn schedule_after(&mut self, pause: Duration) {
        let plan = Arc::clone(&self.plan);
        self.fetching = Some(Box::pin(async move {
            sleep(pause.max(REFRESH_PAUSE_MIN)).await;
            plan.identity(&plan.address).await
        }));
    }

    /// Returns an `AUTH` command when new credentials are ready. `unanswered` is the number of commands in flight.
    pub(super) fn poll_command(
        &mut self,
        cx: &mut Context<'_>,
        unanswered: usize,
    ) -> Option<Encoded> {
        let Poll::Ready(given) = self.fetching.as_mut()?.as_mut().poll(cx) else {
            return None;
        };
        self.fetching = None;
        match given {
            Ok(identity) => {
                let words = auth_command(&identity.login);
                match words {
                    Some(_) => self.pending_auth = Some((unanswered, identity.expires_at)),
                    // A client certificate is checked only on connect, so there is nothing to send.
                    None => self.schedule_before(identity.expires_at),
                }
                words
            }
            Err(fault) => {
                self.failed(&fault);
                None
            }
        }
    }

    /// Records that the oldest command in flight has completed.
    pub(super) fn on_command_completed(&mut self) {
        if let Some((ahead, _)) = &mut self.pending_auth {
            *ahead = ahead.saturating_sub(1);
        }
    }

    /// Returns true if the next reply on the connection belongs to `AUTH`.
    pub(super) fn is_next(&self) -> bool {
        matches!(self.pending_auth, Some((0, _)))
    }

    /// Handles the reply to `AUTH`. After a rejection, the old login stays valid until the server closes the
    /// connection.
    pub(super) fn on_reply(&mut self, word: &RespValue) {
        let until = self.pending_auth.take().and_then(|(_, until)| until);
        let ended = match word {
            RespValue::Error(code, text) => Err(classify(code, text)),
            _ => Ok(()),
        };
        let sources = &self.plan.settings.sources;
        match self.plan.logins.record_login(ended, sources) {
            Ok(()) => self.schedule_before(until),
            Err(fault) => self.failed(&fault),
        }
    }

    fn failed(&mut self, fault: &Fault) {
        tracing::info!(
            target: "quorlock::node", node = %self.plan.display_address, class = fault.class.name(),
            detail = %fault.detail, "no new login"
        );
        self.schedule_after(REFRESH_PAUSE_MIN);
    }
}

fn auth_command(login: &Login) -> Option<Encoded> {
    if *login == Login::default() {
        return None;
    }
    let (user, password) = login.user_and_password();
    Some(Encoded::plain(&["AUTH", user, password]))
}
