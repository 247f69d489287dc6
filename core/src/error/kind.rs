//! The categories by which programs handle an error: its kind, and the state of a rejected ticket (the value that
//! transfers a held lock to another process).
//!
//! All languages share these names, numbers and codes, and they never change.

use crate::error::words;

/// Declares [`ErrorKind`] from rows of the form `Name = number, code, is_retryable;`.
macro_rules! error_table {
    ($( $(#[$doc:meta])* $kind:ident = $number:literal, $code:literal, $retryable:literal; )*) => {
        /// The category of an [`Error`](crate::Error). All languages have the same kinds.
        ///
        /// The number of a kind never changes and is never reused.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum ErrorKind { $( $(#[$doc])* $kind, )* }

        impl ErrorKind {
            /// All kinds.
            pub const ALL: &'static [ErrorKind] = &[ $( ErrorKind::$kind, )* ];

            /// Returns the negative status number that the C binding uses for this kind.
            pub const fn number(self) -> i32 {
                match self { $( ErrorKind::$kind => $number, )* }
            }

            /// Returns the stable code, such as `QUORLOCK_TIMEOUT`.
            pub const fn code(self) -> &'static str {
                match self { $( ErrorKind::$kind => $code, )* }
            }

            /// Returns the name of the variant, such as `QuorumUnavailable`.
            pub const fn name(self) -> &'static str {
                match self { $( ErrorKind::$kind => stringify!($kind), )* }
            }

            /// Returns whether the same call can succeed if it is retried later.
            pub const fn is_retryable(self) -> bool {
                match self { $( ErrorKind::$kind => $retryable, )* }
            }
        }
    };
}

error_table! {
    /// The lock is already held, and the call was set not to wait.
    Contended = -1, "QUORLOCK_CONTENDED", true;
    /// The wait timed out before the lock became available.
    Timeout = -2, "QUORLOCK_TIMEOUT", true;
    /// Too few nodes responded to determine who holds the lock.
    QuorumUnavailable = -3, "QUORLOCK_QUORUM_UNAVAILABLE", true;
    /// The lock was lost while it was in use.
    LeaseLost = -4, "QUORLOCK_LEASE_LOST", false;
    /// The caller does not hold the lock: it was released or detached, or the ticket cannot be adopted.
    NotHeld = -5, "QUORLOCK_NOT_HELD", false;
    /// The caller cancelled the call.
    Cancelled = -6, "QUORLOCK_CANCELLED", true;
    /// An argument is invalid. Nothing was sent to the nodes.
    InvalidArgument = -10, "QUORLOCK_INVALID_ARGUMENT", false;
    /// The client's configuration is invalid, or does not match the servers.
    Config = -11, "QUORLOCK_INVALID_CONFIG", false;
    /// The client was closed.
    Closed = -12, "QUORLOCK_CLOSED", false;
    /// The object was created before a fork and cannot be used in the child process.
    Forked = -13, "QUORLOCK_FORKED", false;
    /// A server sent an invalid reply.
    Protocol = -20, "QUORLOCK_PROTOCOL", true;
    /// A bug in Quorlock.
    Internal = -99, "QUORLOCK_INTERNAL", false;
    /// An earlier transaction has recorded the job as done in the application's database.
    AlreadyDone = -7, "QUORLOCK_ALREADY_DONE", false;
}

/// The reason why a ticket could not be adopted or decoded. A ticket passes a held lock to another process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TicketState {
    /// The ticket's job has already completed. A duplicate of the job can be dropped.
    Spent,
    /// Another worker has adopted the ticket and holds the lock.
    Adopted,
    /// The lock expired or was released before the ticket was adopted. It can be acquired again when it is free.
    Expired,
    /// A newer version of Quorlock created the ticket. Requeue the job, so that an upgraded worker can run it.
    Newer,
}

impl TicketState {
    words! {
        /// Returns the stable lowercase name of the state.
        self;
        TicketState::Spent => "spent",
        TicketState::Adopted => "adopted",
        TicketState::Expired => "expired",
        TicketState::Newer => "newer",
    }
}
