//! The client's channel on a connection of its own, for servers that take nothing else on a subscribed one.
//!
//! It begins and ends with the connection that serves, and is made again where it ends before. Waiters ask meanwhile.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::error::Fault;
use crate::node::redis::backoff::{Backoff, Pause};
use crate::node::redis::connection::Connection;
use crate::node::redis::dial::listen;
use crate::node::redis::owner::Dialer;

/// One that held so long worked: it is made again at once.
const STABLE_AFTER: Duration = Duration::from_secs(1);

/// A subscribed connection, or the next on its way.
pub(super) struct Subscriber {
    dialer: Arc<Dialer>,
    state: State,
    connected_at: Instant,
    backoff: Backoff,
}

enum State {
    Listening(Box<Connection>),
    Connecting(Dialling),
}

type Dialling = Pin<Box<dyn Future<Output = Result<Connection, Fault>> + Send>>;

impl Subscriber {
    /// Begins to dial, and waits for the end of that for a moment: who waits for a lock is to know at once whether it
    /// will be called.
    pub(super) async fn open(plan: &Arc<Dialer>) -> Self {
        let mut first = connect_after(plan, Duration::ZERO);
        let heard = timeout(plan.settings.connect_timeout / 4, &mut first).await;
        let mut ear = Subscriber {
            dialer: Arc::clone(plan),
            state: State::Connecting(first),
            connected_at: Instant::now(),
            backoff: Backoff::new(Arc::clone(&plan.settings.entropy)),
        };
        match heard {
            Ok(Ok(connection)) => ear.state = State::Listening(Box::new(connection)),
            Ok(Err(_)) => ear.state = ear.reconnect(),
            Err(_) => {}
        }
        ear
    }

    /// True while calls are heard.
    pub(super) fn is_listening(&self) -> bool {
        matches!(self.state, State::Listening(_))
    }

    /// Hears what has come, or dials; true where it began to listen, or ceased to.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> bool {
        let was_listening = self.is_listening();
        loop {
            let next = match &mut self.state {
                State::Listening(connection) => match connection.poll_replies(cx) {
                    Poll::Ready(Ok(())) => continue,
                    Poll::Ready(Err(_)) => self.reconnect(),
                    Poll::Pending => break,
                },
                State::Connecting(dialling) => match dialling.as_mut().poll(cx) {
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

fn connect_after(plan: &Arc<Dialer>, pause: Duration) -> Dialling {
    let plan = Arc::clone(plan);
    Box::pin(async move {
        sleep(pause).await;
        listen(&plan).await
    })
}
