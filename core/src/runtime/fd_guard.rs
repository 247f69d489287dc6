//! Protects a program that closes the engine's file descriptors, as a daemon does with `closefrom(3)`.
//!
//! The program may reuse those descriptor numbers for its own files, so the engine must never read, write or close
//! them again. The platform module keeps one unused *sentinel* descriptor open, and `fstat` shows whether it is still
//! the same file. That check runs before each call, before a caller writes to a socket, and whenever the engine thread
//! parks or wakes.
//!
//! The checks cost three or more system calls for each lock, and only the C library promises this protection. So they
//! are off until [`enable_fd_guard`] is called. Fork detection (`process.rs`) is separate and always on.
//!
//! If the check fails, or the engine thread panics, the runtime is *lost*. It is then treated like state inherited
//! through a fork: it is leaked, its leases are reported lost, and the next call starts a new runtime.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread;

use tokio::runtime::Handle;

use crate::platform::{watch_descriptors, were_descriptors_closed};
use crate::runtime::locked;
use crate::runtime::process::advance_epoch;
use crate::runtime::thread::{SHARED, is_engine_thread, spawn_engine_thread};

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Turns on the detection of closed file descriptors for this process and its forked children. Call it before the first
/// client is created: an engine thread that is already running is not protected.
pub fn enable_fd_guard() {
    IS_ENABLED.store(true, Ordering::Release);
}

/// Opens the sentinel descriptor for a new runtime, if the guard is enabled. Without a sentinel, every check passes and
/// makes no system call.
pub(super) fn open_sentinel() -> io::Result<()> {
    match IS_ENABLED.load(Ordering::Acquire) {
        true => watch_descriptors(),
        false => Ok(()),
    }
}

/// Marks the runtime as lost if the program has closed its file descriptors. Runs before each call, so that the call
/// uses a new runtime.
pub(crate) fn check_descriptors() {
    // Caller-polled calls skip this system call. The send queue checks once per batch instead.
    if let Some(runtime) = SHARED.get()
        && !(runtime.caller_polled.is_watched() && Handle::try_current().is_ok())
        && were_descriptors_closed()
    {
        runtime.monitor.mark_lost();
    }
}

/// Reports that the engine thread has stopped permanently, so that clients start a new one. The C binding calls this
/// from its panic hook.
pub fn lose_engine() {
    if let Some(runtime) = SHARED.get() {
        runtime.monitor.mark_lost();
    }
}

/// Lets a blocked caller detect an engine thread that can no longer be woken, because the program has closed the
/// descriptor that wakes it.
#[derive(Default)]
pub(crate) struct StallDetector {
    wakes: u64,
    idle_checks: u32,
}

impl StallDetector {
    /// The number of consecutive checks without a wake-up after which the runtime counts as lost.
    const IDLE_CHECKS_MAX: u32 = 8;

    /// Checks whether the engine thread has woken since the last check, and tries to wake it again. A busy thread
    /// counts as responsive. Does nothing unless the guard is enabled.
    pub(crate) fn check(&mut self) {
        if !IS_ENABLED.load(Ordering::Acquire) {
            return;
        }
        let Some(runtime) = SHARED.get() else {
            return;
        };
        let (monitor, before) = (&runtime.monitor, self.wakes);
        self.wakes = monitor.wakes.load(Ordering::Acquire);
        if self.wakes != before || !monitor.is_asleep.load(Ordering::Acquire) {
            self.idle_checks = 0;
        }
        self.idle_checks += 1;
        if self.idle_checks > Self::IDLE_CHECKS_MAX {
            monitor.mark_lost();
        } else {
            runtime.spawn(Box::pin(std::future::ready(())));
        }
    }
}

/// A listener for the loss of the shared runtime.
pub(crate) trait OnRuntimeLost: Send + Sync {
    /// Reports the loss to users. Must not wake a task, because that would write to a closed descriptor.
    fn on_runtime_lost(&self);
}

/// Registers `listener` with the shared runtime, if one is running.
pub(crate) fn notify_on_runtime_lost(listener: Weak<dyn OnRuntimeLost>) {
    if let Some(runtime) = SHARED.get() {
        let mut listeners = locked(&runtime.monitor.listeners);
        listeners.retain(|other| other.strong_count() > 0);
        listeners.push(listener);
    }
}

/// Tracks whether a runtime is responsive, and handles its loss.
#[derive(Default)]
pub(super) struct RuntimeMonitor {
    is_lost: AtomicBool,
    /// Whether the engine thread is parked.
    is_asleep: AtomicBool,
    wakes: AtomicU64,
    /// The listeners to notify when the runtime is lost.
    listeners: Mutex<Vec<Weak<dyn OnRuntimeLost>>>,
}

impl RuntimeMonitor {
    /// Returns true if the runtime is lost. The engine thread skips the descriptor check, because its park hook runs
    /// that check.
    pub(super) fn is_lost(self: &Arc<Self>) -> bool {
        if !is_engine_thread() && were_descriptors_closed() {
            self.mark_lost();
        }
        self.is_lost.load(Ordering::Acquire)
    }

    /// Returns the hook that runs when the engine thread parks (`is_parking`) or unparks. If the runtime is lost, the
    /// hook stops the thread permanently, because its descriptor numbers may now refer to the program's files.
    pub(super) fn park_hook(
        self: &Arc<Self>,
        is_parking: bool,
    ) -> impl Fn() + Send + Sync + 'static {
        let monitor = Arc::clone(self);
        move || {
            monitor.is_asleep.store(is_parking, Ordering::Release);
            if !is_parking {
                monitor.wakes.fetch_add(1, Ordering::Release);
            }
            // Check the flag first: a replacement runtime may have opened a new sentinel descriptor.
            if !monitor.is_lost.load(Ordering::Acquire) {
                if !were_descriptors_closed() {
                    return;
                }
                monitor.mark_lost();
            }
            loop {
                thread::park();
            }
        }
    }

    /// Marks the runtime as lost, starts a new epoch and notifies the listeners. Does nothing the second time.
    pub(super) fn mark_lost(self: &Arc<Self>) {
        if self.is_lost.swap(true, Ordering::AcqRel) {
            return;
        }
        advance_epoch();
        let monitor = Arc::clone(self);
        // Use a new thread, because this one may hold a lease's mutex. If it cannot start, no listener is notified.
        drop(spawn_engine_thread("quorlock-lost", move || {
            monitor.notify_listeners();
        }));
    }

    /// Notifies every listener. Their callbacks must not block, as on the engine thread.
    fn notify_listeners(&self) {
        let listeners = std::mem::take(&mut *locked(&self.listeners));
        for listener in listeners.iter().filter_map(Weak::upgrade) {
            listener.on_runtime_lost();
            // Leak the listener. Dropping the last reference would send releases on the closed descriptors.
            std::mem::forget(listener);
        }
    }
}
