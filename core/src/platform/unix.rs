//! The platform layer for Unix: the clock, the host name and Unix domain sockets.
//!
//! The engine runs inside other programs and must not interfere with them. Its threads therefore block all signals, and
//! its sockets never take the descriptor of a standard stream. The engine can also detect that the program has
//! closed the engine's descriptors.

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

/// On Linux, only this clock advances during system suspend. It never runs slower than `CLOCK_MONOTONIC`, so a lease
/// measured with it never expires later.
#[cfg(any(target_os = "linux", target_os = "android"))]
const SUSPEND_AWARE_CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;
/// Other systems use the monotonic clock. On macOS it advances during system suspend.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const SUSPEND_AWARE_CLOCK: ClockId = ClockId::CLOCK_MONOTONIC;

/// Returns the time since boot, including system suspend if the system supports that.
pub(crate) fn since_boot() -> Duration {
    // The seccomp filters of some containers deny CLOCK_BOOTTIME.
    let reading =
        clock_gettime(SUSPEND_AWARE_CLOCK).or_else(|_| clock_gettime(ClockId::CLOCK_MONOTONIC));
    reading.map_or(Duration::ZERO, Duration::from)
}

/// Returns the host name.
pub(crate) fn machine_name() -> Option<String> {
    let name = nix::unistd::gethostname().ok()?;
    name.into_string().ok()
}

/// Whether `unix://` URLs are supported.
pub(crate) const HAS_PATH_SOCKETS: bool = true;

/// Whether the engine can start threads.
pub(crate) const HAS_THREADS: bool = true;

/// Returns `None`, because the engine starts a dedicated thread.
pub(crate) fn runtime_of_host() -> Option<Handle> {
    None
}

/// Connects to the Unix domain socket at `path`.
pub(crate) async fn connect_to_path(path: &str) -> io::Result<UnixStream> {
    off_standard_streams(UnixSocket::new_stream)?
        .connect(path)
        .await
}

/// The highest descriptor of a standard stream.
const STDERR_FD: i32 = 2;

/// Runs `open` while descriptors 0 to 2 are occupied, so that the descriptors that it opens are higher.
///
/// If the program has closed its standard output and a socket took that number, anything that the program prints would
/// be sent to a server.
pub(crate) fn off_standard_streams<T>(open: impl FnOnce() -> T) -> T {
    let mut placeholders = Vec::new();
    // A directory is the placeholder, because reads and writes on it fail, as they do on a closed descriptor.
    while let Ok(directory) = File::open("/") {
        if directory.as_raw_fd() > STDERR_FD {
            break;
        }
        placeholders.push(directory);
    }
    open()
}

/// Starts a thread with all signals blocked, so that the application's threads receive them.
///
/// The new thread inherits the mask from the caller. If it set the mask itself, a signal could arrive first.
pub(crate) fn spawn_without_signals(
    thread: Builder,
    body: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let previous = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK);
    let spawned = thread.spawn(body);
    if let Ok(previous) = previous {
        // Restoring a mask that was just in use cannot fail.
        let _ = previous.thread_set_mask();
    }
    spawned
}

/// An unused descriptor and the identity of its file. A program that closes all its descriptors, as daemons do, also
/// closes this one. Afterwards the number is invalid or refers to a different file.
struct SentinelFd {
    descriptor: OwnedFd,
    file: (dev_t, ino_t),
}

impl SentinelFd {
    fn is_intact(&self) -> bool {
        file_id(&self.descriptor) == Some(self.file)
    }
}

/// The sentinel that represents all descriptors of the engine.
static SENTINEL: ArcSwapOption<SentinelFd> = ArcSwapOption::const_empty();

/// Opens the sentinel that [`were_descriptors_closed`] checks, unless an intact one exists.
pub(crate) fn watch_descriptors() -> io::Result<()> {
    if SENTINEL
        .load()
        .as_ref()
        .is_some_and(|sentinel| sentinel.is_intact())
    {
        return Ok(());
    }
    let descriptor = off_standard_streams(UnixDatagram::unbound)?.into();
    let file = file_id(&descriptor).ok_or_else(io::Error::last_os_error)?;
    let previous = SENTINEL.swap(Some(Arc::new(SentinelFd { descriptor, file })));
    // Dropping the old sentinel would close the program's file that now has its number.
    std::mem::forget(previous);
    Ok(())
}

/// Returns true if the program has closed the engine's descriptors. The engine must then neither use nor close them,
/// because the program can reuse their numbers for other files.
pub(crate) fn were_descriptors_closed() -> bool {
    SENTINEL
        .load()
        .as_ref()
        .is_some_and(|sentinel| !sentinel.is_intact())
}

/// Returns the device and inode of a descriptor's file, or `None` if the descriptor is closed.
fn file_id(descriptor: &OwnedFd) -> Option<(dev_t, ino_t)> {
    let status = fstat(descriptor).ok()?;
    Some((status.st_dev, status.st_ino))
}
