//! The client's end of a simulated connection, in the form that the engine uses instead of a TCP socket.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorlock::testing::SimulatedRuntime;
use quorlock::testing::config::Endpoint;
use quorlock::testing::node::{SimulatedNetwork, SimulatedStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::counts::Count;
use crate::world::World;

/// The network of one client.
pub(super) struct ClientNetwork {
    pub(super) world: Arc<World>,
    pub(super) client: usize,
}

impl SimulatedNetwork for ClientNetwork {
    fn connect(
        &self,
        to: &Endpoint,
    ) -> Pin<Box<dyn Future<Output = io::Result<Box<dyn SimulatedStream>>> + Send>> {
        let address = SocketAddr::new(to.host.parse().expect("an IP address"), to.port);
        let world = Arc::clone(&self.world);
        let id = world.with_net(|net, now| net.open_socket(now, self.client, address));
        // The stream exists from the start, so that a cancelled attempt closes the socket.
        let stream = Stream { world, id };
        Box::pin(async move {
            let connected = poll_fn(|context| {
                stream.world.net().sockets.sockets[id].poll_connected(context.waker())
            });
            connected.await?;
            Ok(Box::new(stream) as _)
        })
    }
}

struct Stream {
    world: Arc<World>,
    /// The id of the socket.
    id: usize,
}

impl SimulatedStream for Stream {
    fn local_addr(&self) -> SocketAddr {
        self.world.net().sockets.sockets[self.id].local
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.world.net().sockets.sockets[self.id].poll_read(context.waker(), buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.world.with_net(|net, now| {
            let written = net.write_to_socket(now, self.id, context.waker(), bytes);
            if matches!(written, Poll::Ready(Ok(_))) && !SimulatedRuntime::is_engine_thread() {
                net.counts.add(Count::CallerWrite);
            }
            written
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.world
            .with_net(|net, now| net.drop_socket(now, self.id));
    }
}
