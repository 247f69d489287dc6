//! Simulated TCP: two ordered packet queues for each connection, and the faults that affect them.
//!
//! Bytes are never reordered or corrupted within a connection. Apart from that:
//! * A write may accept only some of its bytes, and data may arrive in pieces that end at any byte.
//! * A connection may be reset, or may silently stop delivering until the client notices.
//! * After a reset, the server may still receive a prefix of the bytes in flight, up to half a TTL later. The prefix
//!   may end inside a command, and may arrive after the commands of the client's next connection.
//! * An attempt to connect to a server that is down is refused, dropped, or repeated by a proxy.
//!
//! Connections to sentinels are only delayed and split, because the failover guarantee assumes reachable sentinels.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::task::{Poll, Waker};

use tokio::io::ReadBuf;

use crate::counts::Count;
use crate::judge::response_times::Response;
use crate::net::calendar::Event;
use crate::net::server::Health;
use crate::net::{Net, micros};
use crate::scenario::SlowReconnect;
use crate::sockets::{SocketEvent, node_at, sentinel};

/// How many times a proxy repeats a refused attempt. This is HAProxy's default.
const PROXY_RETRIES: u8 = 3;

/// The direction in which a packet travels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    ToServer,
    ToClient,
}

enum Packet {
    /// The client opens the connection. The number counts the earlier attempts.
    Connect(u8),
    /// The server accepts the connection.
    Accept,
    /// No process listens on the address.
    Refuse,
    Data(Vec<u8>),
    /// The sender has closed the connection.
    Close,
}

/// A packet on its way. Times are in microseconds since the start of the run.
struct InFlight {
    packet: Packet,
    sent: u64,
    due: u64,
}

/// The state of a connection as the client sees it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Connecting,
    Open,
    /// The server has closed the connection. Bytes that arrived earlier can still be read.
    EndOfStream,
    Failed(io::ErrorKind),
    /// The client has dropped its stream.
    Dropped,
}

/// One connection.
pub(super) struct Socket {
    pub(super) client: usize,
    pub(super) local: SocketAddr,
    remote: SocketAddr,
    /// The index in `Net::wires` of the route, which has the latency and the partitions.
    route: usize,
    state: State,
    to_server: VecDeque<InFlight>,
    to_client: VecDeque<InFlight>,
    /// Data that has arrived. Each read returns at most one piece.
    received: VecDeque<Vec<u8>>,
    /// No packet reaches the server until the connection is reset.
    is_black_hole: bool,
    is_send_buffer_full: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Socket {
    /// Returns true if the client no longer reads from this connection.
    pub(super) fn is_abandoned(&self) -> bool {
        matches!(self.state, State::Failed(_) | State::Dropped)
    }

    /// Lets the client write again after a short write.
    pub(super) fn unblock_writes(&mut self) {
        self.is_send_buffer_full = false;
        self.writer.take().into_iter().for_each(Waker::wake);
    }

    /// Returns as soon as the server has accepted or refused the connection.
    pub(super) fn poll_connected(&mut self, waker: &Waker) -> Poll<io::Result<()>> {
        match self.state {
            State::Connecting => {
                self.reader = Some(waker.clone());
                Poll::Pending
            }
            State::Failed(kind) => Poll::Ready(Err(kind.into())),
            _ => Poll::Ready(Ok(())),
        }
    }

    /// Reads the next piece of data into `buffer`.
    pub(super) fn poll_read(
        &mut self,
        waker: &Waker,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(mut piece) = self.received.pop_front() {
            if piece.len() > buffer.remaining() {
                self.received
                    .push_front(piece.split_off(buffer.remaining()));
            }
            buffer.put_slice(&piece);
            return Poll::Ready(Ok(()));
        }
        match self.state {
            State::EndOfStream => Poll::Ready(Ok(())),
            State::Failed(kind) => Poll::Ready(Err(kind.into())),
            _ => {
                self.reader = Some(waker.clone());
                Poll::Pending
            }
        }
    }

    fn wake_reader(&mut self) {
        self.reader.take().into_iter().for_each(Waker::wake);
    }

    fn queue(&mut self, direction: Direction) -> &mut VecDeque<InFlight> {
        match direction {
            Direction::ToServer => &mut self.to_server,
            Direction::ToClient => &mut self.to_client,
        }
    }

    fn next_due(&mut self, at: u64, direction: Direction) -> Option<InFlight> {
        let queue = self.queue(direction);
        let is_due = queue.front().is_some_and(|next| next.due <= at);
        is_due.then(|| queue.pop_front()).flatten()
    }
}

impl Net {
    /// Starts to connect `client` to `remote`. Returns the id of the socket.
    pub(super) fn open_socket(&mut self, now: u64, client: usize, remote: SocketAddr) -> usize {
        let id = self.sockets.sockets.len();
        let host = 100 + u8::try_from(client).expect("few clients");
        let machine = match self.plan.slow_reconnect {
            Some(SlowReconnect::DroppedAttempts) => Ipv4Addr::new(192, 0, 2, host),
            _ => Ipv4Addr::new(127, 0, 0, host),
        };
        let port = 10_000 + u16::try_from(id % 50_000).expect("below 50,000");
        self.sockets.sockets.push(Socket {
            client,
            local: SocketAddr::from((machine, port)),
            remote,
            route: client * self.servers.len() + node_at(remote),
            state: State::Connecting,
            to_server: VecDeque::new(),
            to_client: VecDeque::new(),
            received: VecDeque::new(),
            is_black_hole: false,
            is_send_buffer_full: false,
            reader: None,
            writer: None,
        });
        let numbers = [client as u64, id as u64];
        self.trace
            .note(now, "dial", &numbers, || remote.to_string());
        self.send_packet(now, id, Direction::ToServer, Packet::Connect(0), 0);
        id
    }

    /// Accepts some or all of `bytes` from the client. Returns the number of accepted bytes.
    pub(super) fn write_to_socket(
        &mut self,
        now: u64,
        id: usize,
        waker: &Waker,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let socket = &self.sockets.sockets[id];
        if self.is_over || socket.state != State::Open {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let (client, has_faults) = (socket.client, self.has_faults(id));
        self.maybe_freeze_at_send(now, client);
        if self.processes[client].park_if_frozen(waker) {
            return Poll::Pending;
        }
        let socket = &mut self.sockets.sockets[id];
        if socket.is_send_buffer_full {
            socket.writer = Some(waker.clone());
            return Poll::Pending;
        }
        if !socket.to_server.is_empty() || !socket.to_client.is_empty() {
            self.counts.add(Count::Pipelined);
        }
        let mut length = bytes.len();
        if has_faults && length > 1 && self.rng.chance(self.sockets.scenario.short_writes) {
            self.counts.add(Count::ShortWrite);
            length = 1 + self.rng.index(length - 1);
            socket.is_send_buffer_full = true;
            let writable = Event::Socket(SocketEvent::Writable(id));
            self.calendar.enter(now + self.rng.below(2000), writable);
        }
        if has_faults && !socket.is_black_hole && self.rng.rarely(self.plan.drop_per_myriad) {
            self.counts.add(Count::Cut);
            socket.is_black_hole = true;
            // After a second of silence the client closes the connection itself.
            let longest = [20_000, 20_000, 400_000, 2_000_000][self.rng.index(4)];
            let noticed = now + self.rng.within((500, longest));
            self.disturbances.route(socket.route, noticed);
            self.calendar
                .enter(noticed, Event::Socket(SocketEvent::Reset(id)));
        }
        self.trace
            .note(now, "write", &[id as u64, length as u64], String::new);
        self.send_data(now, id, Direction::ToServer, bytes[..length].to_vec());
        Poll::Ready(Ok(length))
    }

    /// Closes the client's end. The server still receives the bytes that are in flight.
    pub(super) fn drop_socket(&mut self, now: u64, id: usize) {
        if self.sockets.sockets[id].is_black_hole {
            self.reset_socket(now, id);
        }
        let socket = &mut self.sockets.sockets[id];
        let was_abandoned = socket.is_abandoned();
        socket.state = State::Dropped;
        (socket.reader, socket.writer) = (None, None);
        if !was_abandoned && !self.is_over {
            self.trace.note(now, "close", &[id as u64], String::new);
            self.send_packet(now, id, Direction::ToServer, Packet::Close, 0);
        }
    }

    /// Sends the server's `bytes` to the client.
    pub(super) fn send_to_client(&mut self, at: u64, id: usize, bytes: Vec<u8>) {
        if !bytes.is_empty() && !self.sockets.sockets[id].is_abandoned() {
            self.send_data(at, id, Direction::ToClient, bytes);
        }
    }

    /// Closes the server's end. The server runs no more commands from this connection.
    pub(super) fn close_session(&mut self, at: u64, id: usize) {
        self.sockets.sessions.remove(&id);
        self.send_packet(at, id, Direction::ToClient, Packet::Close, 0);
    }

    /// Resets every connection on `route`.
    pub(crate) fn reset_route(&mut self, at: u64, route: usize) {
        for id in 0..self.sockets.sockets.len() {
            if self.sockets.sockets[id].route == route && self.has_faults(id) {
                self.reset_socket(at, id);
            }
        }
    }

    /// Resets every connection that has silently stopped delivering.
    pub(crate) fn reset_black_holes(&mut self, at: u64) {
        for id in 0..self.sockets.sockets.len() {
            if self.sockets.sockets[id].is_black_hole {
                self.reset_socket(at, id);
            }
        }
    }

    /// Fails the connection at the client. The server receives a random prefix of the bytes in flight, possibly late,
    /// and only then sees the connection close.
    pub(super) fn reset_socket(&mut self, at: u64, id: usize) {
        let socket = &mut self.sockets.sockets[id];
        if socket.state != State::Open {
            return;
        }
        socket.state = State::Failed(io::ErrorKind::ConnectionReset);
        socket.is_black_hole = false;
        self.disturbances.route(socket.route, at);
        socket.to_client.clear();
        socket.wake_reader();
        socket.unblock_writes();
        let in_flight = std::mem::take(&mut socket.to_server);
        let length = |one: &InFlight| match &one.packet {
            Packet::Data(bytes) => bytes.len(),
            _ => 0,
        };
        let total = in_flight.iter().map(length).sum();
        let mut kept = [0, total, self.rng.index(total)][self.rng.index(3)];
        // The same bound as in the message mode: a release's tombstone does not outlive a longer delay.
        let longest = micros(self.plan.ttl) / 2;
        let longest = [0, longest.min(5000), longest][self.rng.index(3)];
        let delay = self.rng.below(longest);
        self.counts.add(Count::Broken);
        let numbers = [id as u64, total as u64, kept as u64, delay];
        self.trace.note(at, "reset", &numbers, String::new);
        for InFlight { packet, sent, due } in in_flight {
            if let Packet::Data(mut bytes) = packet
                && kept > 0
            {
                bytes.truncate(kept);
                kept -= bytes.len();
                let (packet, due) = (Packet::Data(bytes), due.max(at) + delay);
                self.enqueue(id, Direction::ToServer, InFlight { packet, sent, due });
            }
        }
        self.send_packet(at, id, Direction::ToServer, Packet::Close, delay);
    }

    /// Passes the packets that are due to the server. A hung server accepts connections but reads nothing.
    pub(super) fn deliver_to_server(&mut self, at: u64, id: usize) {
        let session = self.sockets.sessions.get(&id);
        if session.is_some_and(|session| self.health_of(session.host) == Health::Hung) {
            return;
        }
        while !self.sockets.sockets[id].is_black_hole
            && let Some(next) = self.sockets.sockets[id].next_due(at, Direction::ToServer)
        {
            match next.packet {
                Packet::Connect(attempt) => self.connect_socket(at, id, attempt),
                Packet::Data(bytes) => {
                    self.receive(at, id, &bytes, next.sent);
                    self.record_response(at, id, next.sent);
                }
                Packet::Close => {
                    let session = self.sockets.sessions.remove(&id);
                    if session.is_some_and(|session| session.has_partial_command()) {
                        self.counts.add(Count::HalfWritten);
                    }
                }
                Packet::Accept | Packet::Refuse => unreachable!("only servers send these"),
            }
        }
    }

    /// Accepts or refuses a connection, or repeats the attempt later. Bytes that follow the attempt wait for it.
    fn connect_socket(&mut self, at: u64, id: usize, attempt: u8) {
        let Socket { remote, route, .. } = self.sockets.sockets[id];
        let is_rejected = self.wires[route].rejected_until > at && !sentinel::is_sentinel(remote);
        let is_accepted = !is_rejected && self.accept(id, remote);
        let (reply, repeats) = match self.plan.slow_reconnect {
            Some(SlowReconnect::DroppedAttempts) if !is_accepted => {
                (None, !self.sockets.sockets[id].is_abandoned())
            }
            Some(SlowReconnect::RetryingProxy) if !is_accepted && attempt == PROXY_RETRIES => {
                (Some(Packet::Close), false)
            }
            Some(SlowReconnect::RetryingProxy) => {
                ((attempt == 0).then_some(Packet::Accept), !is_accepted)
            }
            _ if is_accepted => (Some(Packet::Accept), false),
            _ => (Some(Packet::Refuse), false),
        };
        if let Some(reply) = reply {
            self.send_packet(at, id, Direction::ToClient, reply, 0);
        }
        if repeats {
            self.counts.add(Count::DelayedAttempt);
            let (packet, due) = (
                Packet::Connect(attempt.saturating_add(1)),
                at + micros(SlowReconnect::DELAY),
            );
            self.sockets.sockets[id].to_server.push_front(InFlight {
                packet,
                sent: at,
                due,
            });
            self.calendar.enter(
                due,
                Event::Socket(SocketEvent::Deliver(id, Direction::ToServer)),
            );
        }
    }

    /// Records the response time of a request that was `sent` to a server, if the server has responded `now`.
    fn record_response(&mut self, now: u64, id: usize, sent: u64) {
        let socket = &self.sockets.sockets[id];
        if let Some(last) = socket.to_client.back().filter(|last| last.sent == now)
            && !sentinel::is_sentinel(socket.remote)
        {
            let (client, node, due) = (socket.client, self.wires[socket.route].node, last.due);
            self.responses.record(Response {
                client,
                node,
                sent,
                due,
            });
        }
    }

    /// Passes the packets that are due to the client.
    pub(super) fn deliver_to_client(&mut self, at: u64, id: usize) {
        while !self.sockets.sockets[id].is_abandoned()
            && let Some(next) = self.sockets.sockets[id].next_due(at, Direction::ToClient)
        {
            let is_data = matches!(next.packet, Packet::Data(_));
            if is_data && self.has_faults(id) && self.rng.rarely(self.plan.drop_per_myriad) {
                self.counts.add(Count::Cut);
                return self.reset_socket(at, id);
            }
            let socket = &mut self.sockets.sockets[id];
            match next.packet {
                Packet::Accept => socket.state = State::Open,
                Packet::Refuse => socket.state = State::Failed(io::ErrorKind::ConnectionRefused),
                Packet::Data(bytes) => {
                    let numbers = [id as u64, bytes.len() as u64];
                    self.trace.note(at, "receive", &numbers, String::new);
                    socket.received.push_back(bytes);
                }
                Packet::Close => socket.state = State::EndOfStream,
                Packet::Connect(_) => unreachable!("only clients send this"),
            }
            socket.wake_reader();
        }
    }

    /// Returns true if the connection may suffer a fault now.
    fn has_faults(&self, id: usize) -> bool {
        let is_sentinel = sentinel::is_sentinel(self.sockets.sockets[id].remote);
        !self.is_quiet && !self.plan.calm && !is_sentinel
    }

    /// Sends `bytes`, possibly in several pieces. Pieces get an extra delay only while faults are active.
    fn send_data(&mut self, now: u64, id: usize, direction: Direction, mut bytes: Vec<u8>) {
        let mut pause = 0;
        while bytes.len() > 1 && self.rng.chance(self.sockets.scenario.splits) {
            self.counts.add(match direction {
                Direction::ToServer => Count::SplitCommand,
                Direction::ToClient => Count::SplitReply,
            });
            let rest = bytes.split_off(1 + self.rng.index(bytes.len() - 1));
            self.send_packet(now, id, direction, Packet::Data(bytes), pause);
            bytes = rest;
            if self.has_faults(id) {
                pause += self.rng.below(1500);
            }
        }
        self.send_packet(now, id, direction, Packet::Data(bytes), pause);
    }

    /// Sends `packet` with the latency of its route plus `pause`. A partition holds it until the partition ends.
    fn send_packet(&mut self, now: u64, id: usize, to: Direction, packet: Packet, pause: u64) {
        let route = &self.wires[self.sockets.sockets[id].route];
        let mut due = now + pause + self.rng.within(route.delay);
        if self.has_faults(id) {
            due = due.max(route.blocked_until);
        }
        let sent = now;
        self.enqueue(id, to, InFlight { packet, sent, due });
    }

    fn enqueue(&mut self, id: usize, direction: Direction, mut next: InFlight) {
        let queue = self.sockets.sockets[id].queue(direction);
        next.due = next.due.max(queue.back().map_or(0, |last| last.due));
        let deliver = Event::Socket(SocketEvent::Deliver(id, direction));
        self.calendar.enter(next.due, deliver);
        queue.push_back(next);
    }
}

impl SocketEvent {
    /// Returns true if this event may deliver a late command of a connection that the client has abandoned.
    pub(crate) fn may_deliver_late(&self, sockets: &super::Sockets) -> bool {
        matches!(self, SocketEvent::Deliver(id, Direction::ToServer) if sockets.sockets[*id].is_abandoned())
    }
}
