//! Implements `quorlock publish`: acquires a job's lock, and runs the command that sends the job with its ticket.
//!
//! The lock gets the ticket's TTL only after the command has succeeded. A publisher that is killed therefore leaves
//! either a job, or a lock that expires soon and that other publishers wait for.

use quorlock::{Client, Guard, PublishOptions};

use crate::arguments::Run;
use crate::delivery::as_failure;
use crate::exit;
use crate::failure::Failure;
use crate::locked_command::{Outcome, prepare};
use crate::os::signals::Signals;
use crate::os::supervisor::supervise;
use crate::output;
use crate::run::until_signal;

/// Publishes the job. The result has the code 0 only if the command has sent the job.
pub(crate) async fn publish(
    client: &Client,
    arguments: &Run,
    signals: &mut Signals,
) -> Result<Outcome, Failure> {
    let guard = match until_signal(acquire(client, arguments), signals).await {
        Ok(guard) => guard?,
        Err(interrupted) => return Ok(interrupted),
    };
    let outcome = send(&guard, arguments, signals).await;
    if !outcome.as_ref().is_ok_and(Outcome::has_succeeded) {
        let _ = guard.start_abandon().await;
        return outcome.map(|outcome| as_failure(outcome, arguments));
    }
    // The job is sent. An error code would make the caller send it again.
    if let Err(error) = guard.start_confirm_sent().await
        && !arguments.lock.quiet
    {
        output::log(&format!("warning: {}", Failure::from(error).message()));
    }
    // The confirmation of a run-once job returns before the nodes have replied.
    let _ = client.start_flush().await;
    outcome
}

/// Returns a guard that has offered its ticket. Fails if the job is a duplicate.
async fn acquire(client: &Client, arguments: &Run) -> Result<Guard, Failure> {
    let key = arguments.lock.key.as_deref().unwrap_or_default();
    let options = match arguments.ticket_ttl {
        Some(ttl) => PublishOptions::new().ticket_ttl(ttl),
        None => PublishOptions::new(),
    };
    let (acquiring, reason) = match arguments.once {
        Some(retention) => (
            client.once(key, retention).start_publish(options),
            "the job is already queued, running or done",
        ),
        None => (
            client.mutex(key).start_publish(options),
            "a queued job, a running job or another process holds the lock",
        ),
    };
    let duplicate = || {
        Failure::new(
            exit::DUPLICATE,
            format!("did not publish {key:?}: {reason}"),
        )
    };
    acquiring.await?.ok_or_else(duplicate)
}

/// Runs the command with the ticket that `guard` has offered.
async fn send(guard: &Guard, arguments: &Run, signals: &mut Signals) -> Result<Outcome, Failure> {
    let missing = || {
        Failure::new(
            exit::INTERNAL,
            "the lock has no ticket; please report this bug",
        )
    };
    let ticket = guard.offered_ticket().ok_or_else(missing)?;
    let mut command = prepare(guard, &arguments.command, None)?;
    command
        .env("QUORLOCK_TICKET", ticket.encode())
        // A worker can adopt the lock at any time, so the sending command must not write under it.
        .env_remove("QUORLOCK_FENCING_TOKEN");
    supervise(command, guard, arguments, signals).await
}
