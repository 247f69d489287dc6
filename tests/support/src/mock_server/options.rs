//! Options of the mock server.

use std::fmt;

use super::{Action, Hello, MockServer};

/// Called with each command that is not part of the handshake, on whichever connection it came.
pub(super) type Answer = Box<dyn FnMut(&[Vec<u8>]) -> Action + Send>;

/// The stage of a connection at which the mock server stops replying.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The TCP connection is never established, because its packets are dropped.
    Connect,
    /// The connection is established, but `HELLO` or a TLS handshake gets no reply.
    Hello,
    /// `HELLO` is answered, and nothing after it: `SELECT` and `CLIENT SETINFO` get no answer.
    Setup,
    /// The handshake is answered; commands are not.
    Commands,
}

/// How a [`MockServer`] behaves.
pub struct MockServerOptions {
    pub(super) greeting: Action,
    pub(super) hello: Hello,
    pub(super) hello_reply: Option<Action>,
    pub(super) silent_from: Option<Phase>,
    pub(super) numbers: Option<fn(usize) -> usize>,
    pub(super) answer: Answer,
}

impl MockServerOptions {
    /// Calls `answer` for each command after the handshake. `answer` returns an [`Action`] or the bytes to send.
    pub fn answering<A: Into<Action>>(
        mut answer: impl FnMut(&[Vec<u8>]) -> A + Send + 'static,
    ) -> MockServerOptions {
        MockServerOptions {
            greeting: Action::Nothing,
            hello: Hello::default(),
            hello_reply: None,
            silent_from: None,
            numbers: None,
            answer: Box::new(move |command| answer(command).into()),
        }
    }

    /// Replies by command name, ignoring case. An unlisted command gets `-ERR unknown command`.
    pub fn table(rows: &[(&str, Action)]) -> MockServerOptions {
        let rows: Vec<(String, Action)> = rows
            .iter()
            .map(|(name, action)| ((*name).to_owned(), action.clone()))
            .collect();
        MockServerOptions::answering(move |command| {
            let name = command.first().map(Vec::as_slice).unwrap_or_default();
            let row = rows
                .iter()
                .find(|(row, _)| row.as_bytes().eq_ignore_ascii_case(name));
            row.map_or_else(
                || Action::send("-ERR unknown command\r\n"),
                |(_, action)| action.clone(),
            )
        })
    }

    /// Sets an action to perform as soon as a connection is accepted, such as sending `-ERR max number of clients
    /// reached`.
    #[must_use]
    pub fn greeting(mut self, action: Action) -> MockServerOptions {
        self.greeting = action;
        self
    }

    /// Sets the fields of the reply to `HELLO`.
    #[must_use]
    pub fn hello(mut self, hello: Hello) -> MockServerOptions {
        self.hello = hello;
        self
    }

    /// Replaces the reply to `HELLO` with `action`.
    #[must_use]
    pub fn hello_reply(mut self, action: Action) -> MockServerOptions {
        self.hello_reply = Some(action);
        self
    }

    /// Stops replying at `phase`. The server still reads commands.
    #[must_use]
    pub fn silent_from(mut self, phase: Phase) -> MockServerOptions {
        self.silent_from = Some(phase);
        self
    }

    /// Makes `CLIENT INFO` report `of(index)` as the client's ID and port. `index` counts connections from 0.
    #[must_use]
    pub fn numbers(mut self, of: fn(usize) -> usize) -> MockServerOptions {
        self.numbers = Some(of);
        self
    }

    /// Starts the server. Panics if that fails.
    pub fn start(self) -> MockServer {
        MockServer::start_with(self)
            .unwrap_or_else(|error| panic!("cannot start the mock server: {error}"))
    }

    pub(super) fn is_silent_at(&self, phase: Phase) -> bool {
        self.silent_from.is_some_and(|from| from <= phase)
    }
}

impl fmt::Debug for MockServerOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MockServerOptions")
            .field("silent_from", &self.silent_from)
            .finish_non_exhaustive()
    }
}
