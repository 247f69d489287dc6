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
//! If the check fails, the runtime is marked as *lost*, and the next call starts a new one (see `thread.rs`).
//! [`lose_engine`] does the same after a panic. [`StallDetector`] lets a blocked caller notice that the engine thread
//! can no longer be woken.

use std::sync::Weak;
use std::sync::atomic::Ordering;

use tokio::runtime::Handle;

use crate::platform::were_descriptors_closed;
use crate::runtime::locked;
use crate::runtime::system::SHARED;
use crate::runtime::thread::{FD_GUARD_ENABLED, OnRuntimeLost};

/// Turns on the detection of closed file descriptors for this process and its forked children. Call it before the first
/// client is created: an engine thread that is already running is not protected.
pub fn enable_fd_guard() {
    FD_GUARD_ENABLED.store(true, Ordering::Release);
}

/// Marks the runtime as lost if the program has closed its file descriptors. Runs before each call, so that the call
/// uses a new runtime.
pub(crate) fn check_descriptors() {
    // Caller-polled calls skip this system call. The send queue checks once per batch instead.
    if let Some(shared) = SHARED.get()
        && !(shared.caller_polled.is_watched() && Handle::try_current().is_ok())
        && were_descriptors_closed()
    {
        shared.runtime.monitor.mark_lost();
    }
}

/// Reports that the engine thread has stopped permanently, so that clients start a new one. The C binding calls this
/// from its panic hook.
pub fn lose_engine() {
    if let Some(shared) = SHARED.get() {
        shared.runtime.monitor.mark_lost();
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
        if !FD_GUARD_ENABLED.load(Ordering::Acquire) {
            return;
        }
        let Some(shared) = SHARED.get() else {
            return;
        };
        let (monitor, before) = (&shared.runtime.monitor, self.wakes);
        self.wakes = monitor.wakes.load(Ordering::Acquire);
        if self.wakes != before || !monitor.is_asleep.load(Ordering::Acquire) {
            self.idle_checks = 0;
        }
        self.idle_checks += 1;
        if self.idle_checks > Self::IDLE_CHECKS_MAX {
            monitor.mark_lost();
        } else {
            shared.runtime.spawn(Box::pin(std::future::ready(())));
        }
    }
}

/// Registers `listener` with the shared runtime, if one is running.
pub(crate) fn notify_on_runtime_lost(listener: Weak<dyn OnRuntimeLost>) {
    if let Some(shared) = SHARED.get() {
        let mut listeners = locked(&shared.runtime.monitor.listeners);
        listeners.retain(|other| other.strong_count() > 0);
        listeners.push(listener);
    }
}
