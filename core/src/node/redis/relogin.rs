//! A connection that logs in anew before its login runs out, so that the server need not end it.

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

/// Whoever is asked for credentials is left alone for so long at least.
const REFRESH_PAUSE_MIN: Duration = Duration::from_secs(1);

type Fetching = Pin<Box<dyn Future<Output = Result<Identity, Fault>> + Send>>;

/// The next login of one connection.
pub(super) struct AuthRefresh {
    plan: Arc<Dialer>,
    /// Waits until it is time, and asks.
    fetching: Option<Fetching>,
    /// How many commands are to be answered before the login is, and until when it is good.
    pending_auth: Option<(usize, Option<Instant>)>,
}

impl AuthRefresh {
    /// For a connection whose login is good `until` then.
    pub(super) fn new(plan: &Arc<Dialer>, until: Option<Instant>) -> Self {
        let mut relogin = AuthRefresh {
            plan: Arc::clone(plan),
            fetching: None,
            pending_auth: None,
        };
        relogin.schedule_before(until);
        relogin
    }

    /// Asks when three quarters of the time are over: there is time left to ask again where that fails.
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

    /// What to say now to log in anew, if it is time; so many commands are unanswered.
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
                    // A certificate alone is looked at when a connection begins.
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

    /// A command was answered.
    pub(super) fn on_command_completed(&mut self) {
        if let Some((ahead, _)) = &mut self.pending_auth {
            *ahead = ahead.saturating_sub(1);
        }
    }

    /// True where the next word is the answer to the login.
    pub(super) fn is_next(&self) -> bool {
        matches!(self.pending_auth, Some((0, _)))
    }

    /// Takes in the answer. The old login holds until the server ends the connection.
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
