//! Forwards one proxied connection, with a separate lane for each direction.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::Flow;
use super::state::{Direction, Link, ProxyState};
use crate::Rng;
use crate::socket::{ShutdownOnDrop, reset};

/// A chunk and the earliest time to forward it. An empty chunk marks the end of the stream.
struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
}

/// Forwards one connection until it closes.
pub(crate) async fn forward(shared: Arc<ProxyState>, client: ShutdownOnDrop<TcpStream>) {
    let (link, upstream) = shared.open();
    // `Scope::cut` waits for `note_closed`, so call it only after the sockets are closed.
    forward_link(&shared, &link, client, upstream).await;
    shared.note_closed(link.id);
}

async fn forward_link(
    shared: &ProxyState,
    link: &Link,
    mut client: ShutdownOnDrop<TcpStream>,
    addr: SocketAddr,
) {
    let mut cut = link.cut.subscribe();
    let Some(mut upstream) = (tokio::select! {
        dialled = TcpStream::connect(addr) => dialled.ok().map(ShutdownOnDrop),
        _ = cut.wait_for(|cut| *cut) => None,
    }) else {
        reset(&client.0);
        return;
    };
    // Nagle's algorithm would add delays that the test did not request.
    let _ = client.0.set_nodelay(true);
    let _ = upstream.0.set_nodelay(true);

    let orderly = {
        let (from_client, to_client) = client.0.split();
        let (from_upstream, to_upstream) = upstream.0.split();
        let requests = Lane {
            shared,
            link,
            direction: Direction::Requests,
        };
        let replies = Lane {
            shared,
            link,
            direction: Direction::Replies,
        };
        // Each lane continues after the other has finished, so buffered requests arrive even if the client disconnects.
        let both = async {
            tokio::join!(
                requests.run(from_client, to_upstream),
                replies.run(from_upstream, to_client)
            )
        };
        tokio::select! {
            (requests, _) = both => requests.is_ok(),
            _ = cut.wait_for(|cut| *cut) => false,
        }
    };
    if !orderly {
        reset(&client.0);
    }
}

struct Lane<'a> {
    shared: &'a ProxyState,
    link: &'a Link,
    direction: Direction,
}

/// Counts the bytes buffered in a lane. Dropping it corrects the proxy's total if the connection is cut.
struct Waiting<'a> {
    lane: &'a Lane<'a>,
    bytes: AtomicUsize,
}

impl Lane<'_> {
    /// Forwards bytes until the end of the stream or a write error.
    async fn run(
        &self,
        from: impl AsyncRead + Unpin,
        to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let (put, take) = mpsc::unbounded_channel();
        let waiting = Waiting {
            lane: self,
            bytes: AtomicUsize::new(0),
        };
        let (_, written) = tokio::join!(
            self.read(from, put, &waiting),
            self.write(to, take, &waiting)
        );
        written
    }

    async fn read(
        &self,
        mut from: impl AsyncRead + Unpin,
        put: mpsc::UnboundedSender<Chunk>,
        waiting: &Waiting<'_>,
    ) {
        let flow = self.link.watch(self.direction);
        let mut rng = Rng::new(
            self.shared.seed
                ^ (self.link.id << 1)
                ^ u64::from(self.direction == Direction::Replies),
        );
        let mut buffer = vec![0; 64 * 1024];
        let mut due = Instant::now();
        loop {
            let count = tokio::select! {
                read = from.read(&mut buffer) => read.unwrap_or(0),
                // The writer has failed.
                () = put.closed() => return,
            };
            if count > 0 {
                waiting.add(count);
            }
            let delay = flow.borrow().delay_of_chunk(&mut rng);
            // A chunk must not overtake the previous chunk.
            due = due.max(Instant::now() + delay);
            let sent = put.send(Chunk {
                due,
                bytes: buffer[..count].to_vec(),
            });
            if count == 0 || sent.is_err() {
                return;
            }
        }
    }

    async fn write(
        &self,
        mut to: impl AsyncWrite + Unpin,
        mut take: mpsc::UnboundedReceiver<Chunk>,
        waiting: &Waiting<'_>,
    ) -> io::Result<()> {
        let mut flow = self.link.watch(self.direction);
        while let Some(Chunk { due, bytes }) = take.recv().await {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            let mut rest = bytes.as_slice();
            let end = rest.is_empty();
            let is_request = self.direction == Direction::Requests && !end;
            if let Some(interceptor) = self.shared.interceptor.get().filter(|_| is_request) {
                interceptor.apply(self.link, rest);
            }
            while end || !rest.is_empty() {
                let now = *flow.borrow_and_update();
                match now {
                    Flow::Hold => changed(&mut flow).await,
                    Flow::Discard if end => changed(&mut flow).await,
                    Flow::Discard => {
                        waiting.take(rest.len());
                        rest = &[];
                    }
                    Flow::Cut { after } => {
                        sleep(after).await;
                        self.link.cut.send_replace(true);
                        std::future::pending::<()>().await;
                    }
                    Flow::Pass | Flow::Delay { .. } | Flow::Trickle { .. } if end => {
                        return to.shutdown().await;
                    }
                    Flow::Pass | Flow::Delay { .. } => {
                        // Update the count before the write, so that it is correct when the peer reads the bytes.
                        waiting.take(rest.len());
                        to.write_all(rest).await?;
                        rest = &[];
                    }
                    Flow::Trickle { bytes, every } => {
                        let (now, later) = rest.split_at(bytes.clamp(1, rest.len()));
                        waiting.take(now.len());
                        to.write_all(now).await?;
                        rest = later;
                        tokio::select! {
                            () = sleep(every) => {}
                            () = changed(&mut flow) => {}
                        }
                    }
                }
            }
        }
        Ok(())
    }
}

/// Waits until the flow changes. This cannot fail, because the connection holds the link that owns the sender.
async fn changed(flow: &mut watch::Receiver<Flow>) {
    flow.changed().await.expect("a link outlives its lanes");
}

impl Waiting<'_> {
    fn add(&self, count: usize) {
        self.bytes.fetch_add(count, Ordering::Relaxed);
        self.lane
            .shared
            .note_read(self.lane.link, self.lane.direction, count);
    }

    fn take(&self, count: usize) {
        self.bytes.fetch_sub(count, Ordering::Relaxed);
        self.lane.shared.note_drained(self.lane.direction, count);
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let rest = *self.bytes.get_mut();
        self.take(rest);
    }
}
