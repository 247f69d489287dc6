//! The exit codes of all subcommands. Scripts depend on these values, so they must not change.
//!
//! `run` also exits with its command's code. Quorlock therefore uses the range of `sysexits.h`, which few commands
//! use, and follows the shell's conventions for 2 and from 126 upwards.

/// Success.
pub(crate) const OK: u8 = 0;
/// The command exited with 77, which would be mistaken for [`DUPLICATE`].
pub(crate) const COMMAND_FAILED: u8 = 1;
/// The user did not confirm the change.
pub(crate) const NOT_CONFIRMED: u8 = 1;
/// An argument or the configuration is invalid. Nothing was locked.
pub(crate) const USAGE: u8 = 2;
/// Fewer than a majority of nodes could be used.
pub(crate) const NO_QUORUM: u8 = 69;
/// An operating system error, or a bug in Quorlock.
pub(crate) const INTERNAL: u8 = 70;
/// Another client held the lock until `--wait` expired, or another worker has the ticket's job.
pub(crate) const NOT_ACQUIRED: u8 = 75;
/// `break` took the lock from its holder, but the lock was not free when `--wait` expired.
pub(crate) const NOT_FREE_YET: u8 = NOT_ACQUIRED;
/// `forget` or `free-queued` could not change some names.
pub(crate) const NAMES_LEFT: u8 = NOT_ACQUIRED;
/// The lock is not held as expected.
pub(crate) const NOT_HELD: u8 = 77;
/// `break` found no matching holder.
pub(crate) const NOTHING_TO_BREAK: u8 = NOT_HELD;
/// `discard` found no such unfinished firing.
pub(crate) const NOTHING_TO_DISCARD: u8 = NOT_HELD;
/// None of the names that `forget` was given is recorded as done.
pub(crate) const NOTHING_TO_FORGET: u8 = NOT_HELD;
/// The caller can drop the job. For `run`, the ticket's job is completed. For `publish`, it may also be queued or running.
pub(crate) const DUPLICATE: u8 = NOT_HELD;
/// The ticket has expired or its command failed. The job can run with `--relock`.
pub(crate) const TICKET_EXPIRED: u8 = 78;
/// The firing was skipped because it has already run, and that run failed or was interrupted.
pub(crate) const FIRING_FAILED: u8 = 79;
/// The lock was lost while the command ran.
pub(crate) const LOST: u8 = 80;
/// The command cannot be executed.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
/// The command was not found.
pub(crate) const NOT_FOUND: u8 = 127;
/// The base of the code for termination by a signal. The signal's number is added to it.
pub(crate) const SIGNALLED: u8 = 128;
