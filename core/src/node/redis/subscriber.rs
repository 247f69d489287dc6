//! A separate Pub/Sub connection, for servers that reject other commands on a subscribed connection.
//!
//! A client receives a wake-up message on its private channel when a lock that it waits for is released. Normally the
//! command connection subscribes too, as RESP3 allows. A [`Subscriber`] lives as long as its command connection, and
//! reconnects with backoff if it fails earlier. While it is disconnected, waiters poll.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::error::Fault;
use crate::node::redis::backoff::{Backoff, Pause};
use crate::node::redis::connection::Connection;
use crate::node::redis::dialer::{Dialer, within};
use crate::protocol::{Encoded, RespValue, classify};

/// A connection that lasts this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(1);

/// A subscribed connection, or the attempt to open one.
pub(super) struct Subscriber {
    dialer: Arc<Dialer>,
    state: State,
    connected_at: Instant,
    backoff: Backoff,
}

enum State {
    Listening(Box<Connection>),
    Connecting(ConnectAttempt),
}

type ConnectAttempt = Pin<Box<dyn Future<Output = Result<Connection, Fault>> + Send>>;

impl Subscriber {
    /// Starts connecting, and waits up to a quarter of `connect_timeout` for the result. The first waiters then usually
    /// know whether they will be notified or have to poll.
    pub(super) async fn open(dialer: &Arc<Dialer>) -> Self {
        let mut first = connect_after(dialer, Duration::ZERO);
        let result = timeout(dialer.config.settings.connect_timeout / 4, &mut first).await;
        let mut subscriber = Subscriber {
            dialer: Arc::clone(dialer),
            state: State::Connecting(first),
            connected_at: Instant::now(),
            backoff: Backoff::new(Arc::clone(&dialer.config.settings.entropy)),
        };
        match result {
            Ok(Ok(connection)) => subscriber.state = State::Listening(Box::new(connection)),
            Ok(Err(_)) => subscriber.state = subscriber.reconnect(),
            Err(_) => {}
        }
        subscriber
    }

    /// Returns true while the subscription is active.
    pub(super) fn is_listening(&self) -> bool {
        matches!(self.state, State::Listening(_))
    }

    /// Dispatches received messages or continues connecting. Returns true if [`Subscriber::is_listening`] has changed.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> bool {
        let was_listening = self.is_listening();
        loop {
            let next = match &mut self.state {
                State::Listening(connection) => match connection.poll_replies(cx) {
                    Poll::Ready(Ok(())) => continue,
                    Poll::Ready(Err(_)) => self.reconnect(),
                    Poll::Pending => break,
                },
                State::Connecting(attempt) => match attempt.as_mut().poll(cx) {
                    Poll::Ready(Ok(connection)) => {
                        self.connected_at = Instant::now();
                        State::Listening(Box::new(connection))
                    }
                    Poll::Ready(Err(_)) => self.reconnect(),
                    Poll::Pending => break,
                },
            };
            self.state = next;
        }
        was_listening != self.is_listening()
    }

    fn reconnect(&mut self) -> State {
        if self.is_listening() && self.connected_at.elapsed() >= STABLE_AFTER {
            self.backoff.reset();
        }
        let (Pause::Short(pause) | Pause::Long(pause)) = self.backoff.next();
        State::Connecting(connect_after(&self.dialer, pause))
    }
}

fn connect_after(dialer: &Arc<Dialer>, pause: Duration) -> ConnectAttempt {
    let dialer = Arc::clone(dialer);
    Box::pin(async move {
        sleep(pause).await;
        subscribe(&dialer).await
    })
}

/// Opens a connection that only subscribes to the client's wake-up channel.
async fn subscribe(dialer: &Dialer) -> Result<Connection, Fault> {
    let identity = dialer.auth.identity(&dialer.config.address).await?;
    let (stream, ..) = dialer.connect_to_node(&identity).await?;
    let subscribed = async {
        let mut connection = dialer.new_connection(stream);
        connection.log_in(&identity.login).await?;
        connection.expect_subscription();
        let subscribe = Encoded::plain(&["SUBSCRIBE", &dialer.config.settings.wake_channel]);
        match connection.exchange(&[subscribe]).await?.pop() {
            Some(RespValue::Error(code, text)) => Err(classify(&code, &text)),
            _ => Ok(connection),
        }
    };
    let message = "timed out subscribing to the wake-up channel";
    within(dialer.config.settings.connect_timeout, message, subscribed).await
}
