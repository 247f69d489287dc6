//! Checks queues and the order in which their waiters are served.

use std::fmt::Debug;

use quorlock_test_support::Server;

use super::{Checked, ensure};

/// Returns the number of waiters in the queue `key`, or 0 if the server does not reply.
pub fn queue_length(server: &Server, key: &str) -> usize {
    let reply = server.try_command(&["ZCARD", key]).ok();
    reply.and_then(|reply| reply.int()).unwrap_or(0) as usize
}

/// Checks that the `queued` waiters were served in order, and before any other caller.
pub fn first_in_first_out<T: Debug + PartialEq>(queued: &[T], served: &[T]) -> Checked {
    let first = &served[..served.len().min(queued.len() + 5)];
    ensure!(first.starts_with(queued), "served out of order: {first:?}");
    Ok(())
}
