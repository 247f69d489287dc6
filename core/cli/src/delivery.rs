//! Handles the ticket of `quorlock run`: acquires its lock, and chooses the exit code for the job's message.
//!
//! A ticket is a secret string that transfers a held lock. The engine decides whether the job is done, held or expired.

use quorlock::{AcquireOptions, Client, Error, Guard, Ticket, Verdict, excerpt};

use crate::arguments::Run;
use crate::exit;
use crate::failure::Failure;
use crate::input::unquote;
use crate::locked_command::Outcome;
use crate::os::child::exit_code_for;
use crate::output;
use crate::settings::TICKET;

/// Decodes `--ticket`. If KEY is also given, checks that the ticket is for that lock. Rejects a ticket as KEY.
pub(crate) fn decode_ticket(arguments: &Run) -> Result<Option<Ticket>, Failure> {
    let key = arguments.lock.key.as_deref().unwrap_or_default();
    if Ticket::decode(unquote(key)).is_ok() {
        let message = "KEY: is a ticket, not the name of a lock. To run its job, set QUORLOCK_TICKET to the ticket and use \
                       `quorlock run --relock -- COMMAND`";
        return Err(Failure::new(exit::USAGE, message));
    }
    let Some(text) = &arguments.lock.ticket else {
        return check_missing_ticket(arguments).map(|()| None);
    };
    let ticket = Ticket::decode(unquote(text)).map_err(|error| {
        let source = "the string from `quorlock publish` or `quorlock ticket`";
        Failure::from(error).replace_text("the string from ticket.encode()", source)
    })?;
    if arguments.detach && ticket.is_once() {
        let message = "--ticket: the ticket of a run-once job cannot be turned into a new ticket. Pass the ticket on \
                       unchanged, or run a command with it";
        return Err(Failure::new(exit::USAGE, message));
    }
    match &arguments.lock.key {
        Some(key) if key != ticket.resource() => {
            let message = format!(
                "--ticket: the ticket is for lock {:?}, not for {:?}. Correct or omit KEY",
                excerpt(ticket.resource()),
                excerpt(key)
            );
            Err(Failure::new(exit::USAGE, message))
        }
        _ => Ok(Some(ticket)),
    }
}

/// Rejects the flags that need a ticket. Warns about an empty variable, which can mean that a message had no ticket.
fn check_missing_ticket(arguments: &Run) -> Result<(), Failure> {
    let flag = arguments.relock.then_some("--relock");
    if let Some(flag) = flag.or(arguments.keep_queued.map(|_| "--keep-queued")) {
        let message = format!(
            "{flag}: needs a ticket, but QUORLOCK_TICKET is empty or not set. Set it to the job's ticket"
        );
        return Err(Failure::new(exit::USAGE, message));
    }
    let is_empty = std::env::var_os(TICKET).is_some_and(|text| text.is_empty());
    if is_empty && !arguments.is_publisher && !arguments.lock.quiet {
        output::log(
            "warning: QUORLOCK_TICKET is empty, so KEY is locked without a ticket. Set the variable to the job's ticket, or unset it",
        );
    }
    Ok(())
}

/// Acquires the lock of `ticket`. An expired ticket is relocked with `--relock`, or if it belongs to a run-once job.
pub(crate) async fn acquire(
    client: &Client,
    arguments: &Run,
    ticket: &Ticket,
) -> Result<Guard, Failure> {
    let mut options = AcquireOptions::new();
    if let Some(ttl) = arguments.lock.ttl {
        options = options.ttl(ttl);
    }
    if let Some(wait) = arguments.lock.wait {
        options = options.wait(wait);
    }
    let keep_queued = arguments.keep_queued.unwrap_or_default();
    options = options.keep_queued(keep_queued);
    let started = match arguments.relock || ticket.is_once() || !keep_queued.is_zero() {
        true => client.start_job(ticket, options).await,
        false => client.adopt_with(ticket, options).await.map(Some),
    };
    match started {
        Ok(Some(guard)) => Ok(guard),
        Ok(None) => Err(already_done(ticket)),
        Err(error) => Err(rejection(error, ticket)),
    }
}

fn already_done(ticket: &Ticket) -> Failure {
    let detail = match ticket.is_once() {
        true => "its work is done",
        false => "cannot be adopted again",
    };
    let message = format!(
        "the ticket for lock {:?} was already used and {detail}. Skip this duplicate",
        excerpt(ticket.resource())
    );
    Failure::new(exit::DUPLICATE, message)
}

/// Converts an error from acquiring the lock of `ticket`.
fn rejection(error: Error, ticket: &Ticket) -> Failure {
    match Verdict::of_error(&error) {
        Verdict::Done => already_done(ticket),
        Verdict::Held => Failure::new(exit::NOT_ACQUIRED, Failure::from(error).message()),
        Verdict::Expired => {
            let message = format!(
                "the ticket for lock {:?} has expired, its previous command failed, or its publisher uses other nodes \
                 or another key prefix. If those settings match, run the job with `quorlock run --relock`",
                excerpt(ticket.resource())
            );
            Failure::new(exit::TICKET_EXPIRED, message)
        }
        Verdict::Unavailable | Verdict::Failed => error.into(),
    }
}

/// Returns the outcome of a command that has not succeeded, with a code other than 0 and 77. A script would drop the
/// job after either code.
pub(crate) fn as_failure(outcome: Outcome, arguments: &Run) -> Outcome {
    let code = match (outcome.code, outcome.interrupted_by) {
        (exit::OK, Some(signal)) => exit_code_for(signal),
        (exit::DUPLICATE, _) => {
            if !arguments.lock.quiet {
                output::log(
                    "the command failed with code 77. Exiting with 1, because 77 means that the job is a duplicate",
                );
            }
            exit::COMMAND_FAILED
        }
        (code, _) => code,
    };
    Outcome { code, ..outcome }
}
