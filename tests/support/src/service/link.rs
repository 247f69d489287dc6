//! One connection of a client to a service, and what stands behind it.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::sleep;

use super::Shared;
use super::frames::Frames;
use super::rule::{Change, Judge, Ruling, is};
use crate::reply::encode_command;
use crate::socket::ShutdownOnDrop;
use crate::{Reply, lock};

/// What a client still has to hear, in the order of its commands.
enum Due {
    /// Made here; it waits for its turn.
    Ready(Vec<u8>),
    /// So many answers of the server, each changed by these.
    Awaited {
        answers: usize,
        changes: Vec<Change>,
    },
    /// So many answers to what was said to the server anew, of which the client hears nothing.
    Unheard { answers: usize },
}

/// A client's connection. It outlives that to the server where the service goes on with another one.
struct Link {
    shared: Arc<Shared>,
    id: u64,
    client: Frames,
    server: Frames,
    /// Which orders are followed here.
    orders: u64,
    judges: Vec<Judge>,
    due: VecDeque<Due>,
    /// What the next server has to be told before it can go on: login, database, channels.
    session: Vec<Vec<Vec<u8>>>,
    /// Nothing more is heard, and the connection ends with what is due.
    is_ending: bool,
}

/// A server that hangs is given up after this time where the service goes on with another one.
const PATIENCE: Duration = Duration::from_secs(1);

/// Serves a client until it leaves, or the server does.
pub(super) async fn serve(shared: Arc<Shared>, id: u64, client: Frames) -> io::Result<()> {
    let (orders, judges) = lock(&shared.state).begin();
    let server = dial(&shared, id).await?;
    let mut link = Link {
        shared,
        id,
        client,
        server,
        orders,
        judges,
        due: VecDeque::new(),
        session: Vec::new(),
        is_ending: false,
    };
    link.shared.note_orders(id, orders);
    link.run().await
}

/// Connects to the server of now.
async fn dial(shared: &Shared, id: u64) -> io::Result<Frames> {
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
        let mut news = self.shared.news.subscribe();
        let idle_max = self.shared.idle_max;
        while !self.is_ending || !self.due.is_empty() {
            let is_behind = *news.borrow_and_update() != self.orders;
            if is_behind && self.due.is_empty() {
                self.obey().await?;
                continue;
            }
            tokio::select! {
                // Whether the server is still there is looked at before anything is sent to it.
                biased;
                changed = news.changed() => if changed.is_err() {
                    return Ok(());
                },
                answer = self.server.next() => match answer {
                    Ok((raw, reply)) => self.answer(raw, reply).await?,
                    Err(_) if is_behind || self.shared.keeps_connections => {
                        self.fail_what_is_due().await?;
                        self.change_servers().await?;
                    }
                    Err(error) => return Err(error),
                },
                // What comes while answers of the old server are due waits for the new one.
                command = self.client.next(), if !is_behind && !self.is_ending => {
                    self.hear(command?.1.into_command()?).await?;
                }
                () = sleep(PATIENCE), if is_behind => self.fail_what_is_due().await?,
                () = sleep(idle_max.unwrap_or_default()), if idle_max.is_some() => return Ok(()),
            }
        }
        Ok(())
    }

    /// Takes over the rules and the server of now.
    async fn obey(&mut self) -> io::Result<()> {
        let (orders, judges) = lock(&self.shared.state).begin();
        if lock(&self.shared.state).moved > self.orders {
            self.change_servers().await?;
        }
        (self.orders, self.judges) = (orders, judges);
        self.shared.note_orders(self.id, orders);
        Ok(())
    }

    /// Goes on with the server of now, which is told what the last one knew of this connection.
    async fn change_servers(&mut self) -> io::Result<()> {
        self.server = dial(&self.shared, self.id).await?;
        for command in self.session.clone() {
            self.tell(&command).await?;
            let answers = answers_to(&command);
            self.due.push_back(Due::Unheard { answers });
        }
        Ok(())
    }

    /// The server has gone, and the client stays.
    async fn fail_what_is_due(&mut self) -> io::Result<()> {
        for due in std::mem::take(&mut self.due) {
            match due {
                Due::Ready(answer) => self.client.send(&answer).await?,
                // One error ends a command, however many answers it would have had.
                Due::Awaited { .. } => self.client.send(b"-ERR upstream failure\r\n").await?,
                Due::Unheard { .. } => {}
            }
        }
        Ok(())
    }

    /// Does with a command what the rules say.
    async fn hear(&mut self, mut command: Vec<Vec<u8>>) -> io::Result<()> {
        let mut changes = Vec::new();
        for judge in &mut self.judges {
            let (reply, ends) = match judge(&command) {
                Ruling::Pass => continue,
                Ruling::Change(change) => {
                    changes.push(change);
                    continue;
                }
                Ruling::Rewrite(words) => {
                    command = words;
                    continue;
                }
                Ruling::Answer(reply) => (reply, false),
                Ruling::End(reply) => (reply, true),
            };
            self.is_ending = ends;
            self.due.push_back(Due::Ready(reply.encode()));
            self.shared.note(&reply);
            return self.hand_out().await;
        }
        self.tell(&command).await?;
        let answers = answers_to(&command);
        self.due.push_back(Due::Awaited { answers, changes });
        self.remember(command);
        Ok(())
    }

    /// Sends a command to the server. That it has gone shows when its answer is read, too.
    async fn tell(&mut self, command: &[Vec<u8>]) -> io::Result<()> {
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

    /// Passes on what the server says.
    async fn answer(&mut self, raw: Vec<u8>, reply: Reply) -> io::Result<()> {
        if self.is_unasked(&reply) {
            return self.client.send(&raw).await;
        }
        let is_refused = reply.error().is_some();
        let changes = match self.due.front_mut() {
            Some(Due::Awaited { answers, changes }) => {
                *answers = if is_refused { 0 } else { *answers - 1 };
                Some(if *answers == 0 {
                    std::mem::take(changes)
                } else {
                    Vec::new()
                })
            }
            Some(Due::Unheard { answers }) => {
                *answers = if is_refused { 0 } else { *answers - 1 };
                None
            }
            // A refusal before any command: the server's last word.
            Some(Due::Ready(_)) | None => return self.client.send(&raw).await,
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
            self.due.front(),
            Some(Due::Awaited { answers: 0, .. } | Due::Unheard { answers: 0 })
        );
        if is_done {
            self.due.pop_front();
        }
        self.hand_out().await
    }

    /// Sends the answers made here whose turn has come.
    async fn hand_out(&mut self) -> io::Result<()> {
        while let Some(Due::Ready(_)) = self.due.front() {
            if let Some(Due::Ready(answer)) = self.due.pop_front() {
                self.client.send(&answer).await?;
            }
        }
        Ok(())
    }

    /// A message of a channel, and no answer. RESP2 has no form of its own for them.
    fn is_unasked(&self, reply: &Reply) -> bool {
        let items = match reply {
            Reply::Push(items) => items,
            Reply::Array(items) if self.session.iter().any(|said| is(said, &["SUBSCRIBE"])) => {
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

/// How many answers a command has: channels are confirmed one by one.
fn answers_to(command: &[Vec<u8>]) -> usize {
    let name = command.first().map(|name| name.to_ascii_uppercase());
    match name.as_deref() {
        Some(b"SUBSCRIBE" | b"UNSUBSCRIBE" | b"PSUBSCRIBE" | b"PUNSUBSCRIBE") => {
            (command.len() - 1).max(1)
        }
        _ => 1,
    }
}
