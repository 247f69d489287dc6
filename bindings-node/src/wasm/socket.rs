//! Presents the JavaScript host's sockets to the engine as Tokio streams.
//!
//! Writes are buffered and sent once per turn. The host reports events through the `socket_*` exports, which update a
//! socket's state and wake the task that is waiting on it.

use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use quorlock::host::{Connecting, HostStream, Place, TlsFailure, TlsTerms};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::host;
use super::input::{text, with_input};

#[derive(Default)]
struct Sockets {
    last: u32,
    open: HashMap<u32, State>,
    /// The ids of the sockets with buffered writes.
    writing: Vec<u32>,
}

/// Sends all buffered writes, with one call to the host for each socket.
pub(super) fn flush() {
    let mut sockets = sockets();
    for id in std::mem::take(&mut sockets.writing) {
        if let Some(state) = sockets.open.get_mut(&id) {
            state.is_full = !host::send(id, &state.outbox);
            state.outbox.clear();
        }
    }
}

static SOCKETS: LazyLock<Mutex<Sockets>> = LazyLock::new(Mutex::default);

fn sockets() -> MutexGuard<'static, Sockets> {
    SOCKETS.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Default)]
struct State {
    /// Whether the most recent connect or TLS handshake has completed.
    is_ready: bool,
    local_address: Option<SocketAddr>,
    inbox: VecDeque<u8>,
    /// The bytes to send at the end of the turn.
    outbox: Vec<u8>,
    /// Whether the host's send buffer is full, so that writes must wait.
    is_full: bool,
    /// The failure keyword, once the socket has closed or failed to open. It is empty after a normal close.
    end: Option<String>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// The id of a host socket. Dropping it closes the socket.
pub(super) struct Socket(u32);

/// Opens a connection through the host.
pub(super) async fn connect(to: &Place) -> io::Result<Socket> {
    let id = {
        let mut sockets = sockets();
        sockets.last += 1;
        let id = sockets.last;
        sockets.open.insert(id, State::default());
        id
    };
    let socket = Socket(id);
    host::begin_connecting(id, to);
    socket.ready().await?;
    Ok(socket)
}

impl Socket {
    fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        work(sockets().open.entry(self.0).or_default())
    }

    async fn ready(&self) -> io::Result<()> {
        poll_fn(|context| {
            self.with(|state| match &state.end {
                Some(keyword) => Poll::Ready(Err(error(keyword))),
                None if state.is_ready => Poll::Ready(Ok(())),
                None => {
                    state.reader = Some(context.waker().clone());
                    Poll::Pending
                }
            })
        })
        .await
    }
}

/// Converts a failure keyword from `ts/wasm/socket-errors.ts` into an I/O error.
fn error(keyword: &str) -> io::Error {
    use io::ErrorKind::{
        ConnectionRefused, HostUnreachable, NotFound, PermissionDenied, UnexpectedEof,
    };
    let tls = match keyword {
        "" => return UnexpectedEof.into(),
        "refused" => return ConnectionRefused.into(),
        "no path" | "no such name" => return NotFound.into(),
        "denied" => return PermissionDenied.into(),
        "no route" => return HostUnreachable.into(),
        "expired" => TlsFailure::Expired,
        "not valid yet" => TlsFailure::NotValidYet,
        "unknown issuer" => TlsFailure::Unknown,
        "other name" => TlsFailure::OtherName,
        "revoked" => TlsFailure::Revoked,
        "authority" => TlsFailure::Authority,
        "version" => TlsFailure::Version,
        "no TLS" => TlsFailure::NoTls,
        "certificate wanted" => TlsFailure::Wanted,
        "certificate not accepted" => TlsFailure::NotAccepted,
        "certificate maybe wanted" => TlsFailure::MaybeWanted,
        "refused TLS" => TlsFailure::Refused,
        "TLS" => TlsFailure::Other,
        _ => return io::Error::other("the JavaScript runtime could not open the connection"),
    };
    io::Error::other(tls)
}

impl Drop for Socket {
    fn drop(&mut self) {
        let state = sockets().open.remove(&self.0).unwrap_or_default();
        if !state.outbox.is_empty() {
            host::send(self.0, &state.outbox);
        }
        host::end(self.0);
    }
}

impl HostStream for Socket {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.with(|state| state.local_address)
            .ok_or_else(|| io::ErrorKind::Unsupported.into())
    }

    fn secure(self: Box<Self>, terms: &TlsTerms) -> Connecting {
        self.with(|state| state.is_ready = false);
        host::begin_securing(self.0, terms);
        Box::pin(async move {
            self.ready().await?;
            Ok::<quorlock::host::Socket, io::Error>(self)
        })
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.with(|state| {
            if !state.inbox.is_empty() {
                let length = buffer.remaining().min(state.inbox.len());
                let read = state.inbox.read(buffer.initialize_unfilled_to(length))?;
                buffer.advance(read);
                return Poll::Ready(Ok(()));
            }
            match state.end.as_deref() {
                Some("") => Poll::Ready(Ok(())),
                Some(keyword) => Poll::Ready(Err(error(keyword))),
                None => {
                    state.reader = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut sockets = sockets();
        let state = sockets.open.entry(self.0).or_default();
        if state.end.is_some() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if state.is_full {
            state.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let is_first = state.outbox.is_empty();
        state.outbox.extend_from_slice(bytes);
        if is_first {
            sockets.writing.push(self.0);
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Applies `change` to the socket and wakes its tasks. Does nothing if the socket has been dropped.
fn update(id: u32, change: impl FnOnce(&mut State)) {
    let wakers = sockets().open.get_mut(&id).map(|state| {
        change(state);
        let writer = (!state.is_full || state.end.is_some()).then(|| state.writer.take());
        [state.reader.take(), writer.flatten()]
    });
    for waker in wakers.into_iter().flatten().flatten() {
        waker.wake();
    }
}

/// Reports that the socket has connected. The input buffer holds its local address, if the host knows it.
#[unsafe(no_mangle)]
pub extern "C" fn socket_ready(id: u32, length: usize) {
    let own = text(length).parse().ok();
    update(id, |state| {
        state.is_ready = true;
        state.local_address = own.or(state.local_address);
    });
}

/// Reports that the socket has received the bytes in the input buffer.
#[unsafe(no_mangle)]
pub extern "C" fn socket_received(id: u32, length: usize) {
    with_input(length, |bytes| {
        update(id, |state| state.inbox.extend(bytes))
    });
}

/// Reports that the host's send buffer has drained.
#[unsafe(no_mangle)]
pub extern "C" fn socket_drained(id: u32) {
    update(id, |state| state.is_full = false);
}

/// Reports that the socket has closed or failed to open. The input buffer holds the failure keyword.
#[unsafe(no_mangle)]
pub extern "C" fn socket_ended(id: u32, length: usize) {
    let keyword = text(length);
    update(id, |state| {
        state.end.get_or_insert(keyword);
    });
}
