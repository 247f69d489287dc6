//! Serves one client connection of a `Service`, and manages its upstream connection.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::sleep;

use super::Shared;
use super::frames::Frames;
use super::rule::{Change, Decision, Handler, is};
use crate::reply::encode_command;
use crate::socket::ShutdownOnDrop;
use crate::{Reply, lock};

/// An outstanding reply. Replies are sent in the order of their commands.
enum PendingReply {
    /// A reply that a rule produced. It waits for the earlier replies.
    Ready(Vec<u8>),
    /// Replies that the server has yet to send, and the changes to apply to the last one.
    Awaited {
        answers: usize,
        changes: Vec<Change>,
    },
    /// Replies to commands that were replayed on a new server. The client does not receive them.
    Replayed { answers: usize },
}

/// A client's connection. It stays open when the service switches to another server.
struct Link {
    shared: Arc<Shared>,
    id: u64,
    client: Frames,
    server: Frames,
    /// The configuration version that this connection has applied.
    version: u64,
    handlers: Vec<Handler>,
    pending: VecDeque<PendingReply>,
    /// The commands to replay on a new server: authentication, database selection and subscriptions.
    session: Vec<Vec<Vec<u8>>>,
    /// If true, no more commands are read, and the connection closes after the outstanding replies.
    is_ending: bool,
}

/// How long a configuration change waits for outstanding replies before it fails them.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a client until the client or the server disconnects.
pub(super) async fn serve(shared: Arc<Shared>, id: u64, client: Frames) -> io::Result<()> {
    let (version, handlers) = lock(&shared.state).begin();
    let server = connect_upstream(&shared, id).await?;
    let mut link = Link {
        shared,
        id,
        client,
        server,
        version,
        handlers,
        pending: VecDeque::new(),
        session: Vec::new(),
        is_ending: false,
    };
    link.shared.note_version(id, version);
    link.run().await
}

/// Connects to the current upstream server.
async fn connect_upstream(shared: &Shared, id: u64) -> io::Result<Frames> {
    loop {
        let upstream = lock(&shared.state).upstream(id);
        match TcpStream::connect(upstream).await {
            Ok(server) => {
                server.set_nodelay(true)?;
                return Ok(Frames::new(ShutdownOnDrop(server)));
            }
            Err(_) if shared.keeps_connections => sleep(Duration::from_millis(2)).await,
            Err(error) => return Err(error),
        }
    }
}

impl Link {
    async fn run(&mut self) -> io::Result<()> {
        let mut versions = self.shared.versions.subscribe();
        while !self.is_ending || !self.pending.is_empty() {
            let is_behind = *versions.borrow_and_update() != self.version;
            if is_behind && self.pending.is_empty() {
                self.apply_config().await?;
                continue;
            }
            let idle_max = lock(&self.shared.state).idle_max;
            tokio::select! {
                // Detect a closed upstream connection before sending a command on it.
                biased;
                changed = versions.changed() => if changed.is_err() {
                    return Ok(());
                },
                answer = self.server.next() => match answer {
                    Ok((raw, reply)) => self.answer(raw, reply).await?,
                    Err(_) if is_behind || self.shared.keeps_connections => {
                        self.fail_pending().await?;
                        self.change_servers().await?;
                    }
                    Err(error) => return Err(error),
                },
                // During a switch, new commands wait for the new server.
                command = self.client.next(), if !is_behind && !self.is_ending => {
                    self.handle_command(command?.1.into_command()?).await?;
                }
                () = sleep(DRAIN_TIMEOUT), if is_behind => self.fail_pending().await?,
                () = sleep(idle_max.unwrap_or_default()), if idle_max.is_some() => return Ok(()),
            }
        }
        Ok(())
    }

    /// Applies the current rules, and switches servers if the upstream has changed.
    async fn apply_config(&mut self) -> io::Result<()> {
        let (version, handlers) = lock(&self.shared.state).begin();
        if lock(&self.shared.state).switched_at > self.version {
            self.change_servers().await?;
        }
        (self.version, self.handlers) = (version, handlers);
        self.shared.note_version(self.id, version);
        Ok(())
    }

    /// Connects to the current server, and replays this connection's session commands.
    async fn change_servers(&mut self) -> io::Result<()> {
        self.server = connect_upstream(&self.shared, self.id).await?;
        for command in self.session.clone() {
            self.send_upstream(&command).await?;
            let answers = reply_count(&command);
            self.pending.push_back(PendingReply::Replayed { answers });
        }
        Ok(())
    }

    /// Fails the commands that wait for the server, and keeps the client connected.
    async fn fail_pending(&mut self) -> io::Result<()> {
        for pending in std::mem::take(&mut self.pending) {
            match pending {
                PendingReply::Ready(answer) => self.client.send(&answer).await?,
                // A command gets one error, even if it would have had several replies.
                PendingReply::Awaited { .. } => {
                    self.client.send(b"-ERR upstream failure\r\n").await?
                }
                PendingReply::Replayed { .. } => {}
            }
        }
        Ok(())
    }

    /// Applies the rules to a command, and forwards it unless a rule replies.
    async fn handle_command(&mut self, mut command: Vec<Vec<u8>>) -> io::Result<()> {
        let mut changes = Vec::new();
        for handler in &mut self.handlers {
            let (reply, ends) = match handler(&command) {
                Decision::Pass => continue,
                Decision::Change(change) => {
                    changes.push(change);
                    continue;
                }
                Decision::Rewrite(words) => {
                    command = words;
                    continue;
                }
                Decision::Answer(reply) => (reply, false),
                Decision::ReplyAndClose(reply) => (reply, true),
            };
            self.is_ending = ends;
            self.pending.push_back(PendingReply::Ready(reply.encode()));
            self.shared.note(&reply);
            return self.send_ready_replies().await;
        }
        self.send_upstream(&command).await?;
        let answers = reply_count(&command);
        self.pending
            .push_back(PendingReply::Awaited { answers, changes });
        self.remember(command);
        Ok(())
    }

    /// Sends a command to the server. With `keeps_connections`, ignores errors, because the next read also fails.
    async fn send_upstream(&mut self, command: &[Vec<u8>]) -> io::Result<()> {
        match self.server.send(&encode_command(command)).await {
            Err(_) if self.shared.keeps_connections => Ok(()),
            sent => sent,
        }
    }

    fn remember(&mut self, command: Vec<Vec<u8>>) {
        let is_about = |what: &str| is(&command, &[what]);
        if ["HELLO", "AUTH", "SELECT"]
            .iter()
            .any(|what| is_about(what))
        {
            self.session
                .retain(|old| !old[0].eq_ignore_ascii_case(&command[0]));
            self.session.push(command);
        } else if is_about("SUBSCRIBE") || is_about("PSUBSCRIBE") {
            self.session.push(command);
        }
    }

    /// Forwards a reply from the server to the client.
    async fn answer(&mut self, raw: Vec<u8>, reply: Reply) -> io::Result<()> {
        if self.is_pubsub_message(&reply) {
            return self.client.send(&raw).await;
        }
        let is_refused = reply.error().is_some();
        let changes = match self.pending.front_mut() {
            Some(PendingReply::Awaited { answers, changes }) => {
                *answers = if is_refused { 0 } else { *answers - 1 };
                Some(if *answers == 0 {
                    std::mem::take(changes)
                } else {
                    Vec::new()
                })
            }
            Some(PendingReply::Replayed { answers }) => {
                *answers = if is_refused { 0 } else { *answers - 1 };
                None
            }
            // An unsolicited error, which the server sends before it closes the connection.
            Some(PendingReply::Ready(_)) | None => return self.client.send(&raw).await,
        };
        if changes.is_some() {
            self.shared.note(&reply);
        }
        match changes {
            Some(changes) if changes.is_empty() => self.client.send(&raw).await?,
            Some(changes) => {
                let changed = changes
                    .into_iter()
                    .fold(reply, |reply, change| change(reply));
                self.client.send(&changed.encode()).await?;
            }
            None => {}
        }
        let is_done = matches!(
            self.pending.front(),
            Some(PendingReply::Awaited { answers: 0, .. } | PendingReply::Replayed { answers: 0 })
        );
        if is_done {
            self.pending.pop_front();
        }
        self.send_ready_replies().await
    }

    /// Sends the replies from rules that are at the front of the queue.
    async fn send_ready_replies(&mut self) -> io::Result<()> {
        while let Some(PendingReply::Ready(_)) = self.pending.front() {
            if let Some(PendingReply::Ready(answer)) = self.pending.pop_front() {
                self.client.send(&answer).await?;
            }
        }
        Ok(())
    }

    /// Returns whether `reply` is a Pub/Sub message. In RESP2, such messages are ordinary arrays.
    fn is_pubsub_message(&self, reply: &Reply) -> bool {
        let items = match reply {
            Reply::Push(items) => items,
            Reply::Array(items)
                if self
                    .session
                    .iter()
                    .any(|command| is(command, &["SUBSCRIBE"])) =>
            {
                items
            }
            _ => return false,
        };
        let kind = items.first().and_then(Reply::text).unwrap_or_default();
        let answers = ["subscribe", "unsubscribe", "psubscribe", "punsubscribe"];
        match reply {
            Reply::Push(_) => !answers.contains(&&*kind),
            _ => items.len() >= 3 && (kind == "message" || kind == "pmessage"),
        }
    }
}

/// Returns the number of replies to a command. The server confirms each channel separately.
fn reply_count(command: &[Vec<u8>]) -> usize {
    let name = command.first().map(|name| name.to_ascii_uppercase());
    match name.as_deref() {
        Some(b"SUBSCRIBE" | b"UNSUBSCRIBE" | b"PSUBSCRIBE" | b"PUNSUBSCRIBE") => {
            (command.len() - 1).max(1)
        }
        _ => 1,
    }
}
