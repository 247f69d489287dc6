//! What a Unix system gives: the clock, the machine's name, sockets with a path. And what a library owes the process
//! that it is a guest in there: it keeps off the standard streams and off the signals, and notices when its descriptors
//! were closed, whose numbers are others' from then on.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixDatagram;
pub(crate) use std::process::id as process_number;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use nix::libc::{dev_t, ino_t};
use nix::sys::signal::{SigSet, SigmaskHow};
use nix::sys::stat::fstat;
use nix::time::{ClockId, clock_gettime};
use tokio::net::{UnixSocket, UnixStream};
use tokio::runtime::Handle;

/// Linux counts suspend in this clock only. It never runs behind the monotonic clock, so a
/// deadline on it is the earlier of the two.
#[cfg(any(target_os = "linux", target_os = "android"))]
const SUSPEND_AWARE_CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;
/// Elsewhere the monotonic clock is the best there is; on macOS it counts suspend.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const COUNTS_SUSPEND: ClockId = ClockId::CLOCK_MONOTONIC;

/// The time since boot, suspend included where the system counts it.
pub(crate) fn since_boot() -> Duration {
    // A system without the boot clock (some containers' seccomp filters) still has the other one.
    let reading =
        clock_gettime(SUSPEND_AWARE_CLOCK).or_else(|_| clock_gettime(ClockId::CLOCK_MONOTONIC));
    reading.map_or(Duration::ZERO, Duration::from)
}

/// What the machine is called.
pub(crate) fn machine_name() -> Option<String> {
    let name = nix::unistd::gethostname().ok()?;
    name.into_string().ok()
}

/// Whether a server can be reached by a path: `unix://`.
pub(crate) const HAS_PATH_SOCKETS: bool = true;

/// Whether work can go on beside other work.
pub(crate) const HAS_THREADS: bool = true;

/// The engine has a thread of its own.
pub(crate) fn runtime_of_host() -> Option<Handle> {
    None
}

/// Connects to the socket with this path.
pub(crate) async fn connect_to_path(path: &str) -> io::Result<UnixStream> {
    off_standard_streams(UnixSocket::new_stream)?
        .connect(path)
        .await
}

/// The last number of a standard stream.
const STDERR_FD: i32 = 2;

/// Runs `open`, which opens descriptors, so that none gets the number of a standard stream that the program has
/// closed: what it prints all the same would go to a server.
pub(crate) fn off_standard_streams<T>(open: impl FnOnce() -> T) -> T {
    let mut taken = Vec::new();
    // A folder: nothing can be read from it nor written to it, as if the number were free.
    while let Ok(folder) = File::open("/") {
        if folder.as_raw_fd() > STDERR_FD {
            break;
        }
        taken.push(folder);
    }
    open()
}

/// Starts a thread that never gets a signal: they belong to the application's threads. It is born so, because one
/// that blocks them itself can get one before.
pub(crate) fn spawn_without_signals(
    thread: Builder,
    body: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let before = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK);
    let spawned = thread.spawn(body);
    if let Ok(before) = before {
        // It was in force until now, so it is valid.
        let _ = before.thread_set_mask();
    }
    spawned
}

/// A descriptor that nobody uses, and which file it is. A program that closes all it has, as daemons do, closes this
/// one as well.
struct Anchor {
    descriptor: OwnedFd,
    file: (dev_t, ino_t),
}

impl Anchor {
    fn holds(&self) -> bool {
        file(&self.descriptor) == Some(self.file)
    }
}

/// The anchor of all that the engine's threads have open.
static ANCHOR: ArcSwapOption<Anchor> = ArcSwapOption::const_empty();

/// From now on [`were_descriptors_closed`] tells.
pub(crate) fn watch_descriptors() -> io::Result<()> {
    if ANCHOR.load().as_ref().is_some_and(|anchor| anchor.holds()) {
        return Ok(());
    }
    let descriptor = off_standard_streams(UnixDatagram::unbound)?.into();
    let file = file(&descriptor).ok_or_else(io::Error::last_os_error)?;
    let before = ANCHOR.swap(Some(Arc::new(Anchor { descriptor, file })));
    // Dropped, it would close what has its number now.
    std::mem::forget(before);
    Ok(())
}

/// True once the program has closed our descriptors: their numbers must not be used any more, not even to close
/// them, because they are, or will be, its own files.
pub(crate) fn were_descriptors_closed() -> bool {
    ANCHOR.load().as_ref().is_some_and(|anchor| !anchor.holds())
}

/// Which file an open descriptor is of.
fn file(descriptor: &OwnedFd) -> Option<(dev_t, ino_t)> {
    let status = fstat(descriptor).ok()?;
    Some((status.st_dev, status.st_ino))
}
