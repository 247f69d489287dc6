//! Implements `quorlock run` and `quorlock ticket`: acquires the lock, runs the command, and releases the lock.
//!
//! The lock is obtained in one of three ways:
//!
//! * By default, `run` acquires a mutex.
//! * With `--once`, it begins a run-once job. The nodes record its completion, so that other machines skip the job.
//! * With `--ticket`, it adopts a lock that another process acquired. A ticket is a secret string that transfers a held
//!   lock. `quorlock ticket` prints one instead of running a command, which is called detaching.
//!
//! Releasing a run-once or adopted lock records the job as completed. If the command failed or was interrupted, the
//! lock is abandoned instead: it is freed without that record, so the job can run again.
//!
//! `os::supervisor` handles signals and the loss of the lock while the command runs.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorlock::{
    AcquireOptions, Client, Error, ErrorKind, Event, EventKind, Guard, Released, Ticket,
};

use crate::arguments::Run;
use crate::attend::attend;
use crate::child::signalled;
use crate::ended::Ended;
use crate::exit;
use crate::failure::Failure;
use crate::health::together;
use crate::hold::tells_what_is_done;
use crate::output;
use crate::signals::{Signals, end_by};
use crate::summary::obstacle;
use crate::terminal::Terminal;
use crate::text::bare;

/// The default of `--ttl`.
const TTL: Duration = Duration::from_secs(10);

/// The default of `--wait`.
const WAIT: Duration = Duration::from_secs(30);

/// The maximum time to wait for slow nodes before exiting. Any key that remains expires after its TTL.
const CLOSE_MAX: Duration = Duration::from_millis(250);

/// Problems with the nodes, collected from the client's events and printed after the command exits.
#[derive(Default)]
struct Troubles {
    /// Warnings about server settings that weaken the lock, such as key eviction.
    weaknesses: Vec<String>,
    /// The warning for each node that is currently unreachable or slow, by the node's URL.
    lost: BTreeMap<String, String>,
}

impl Troubles {
    fn hear(&mut self, event: &Event) {
        let node = || event.detail.clone().into_owned();
        match event.kind {
            EventKind::Warned => self.weaknesses.push(event.cause.clone()),
            EventKind::NodeLost | EventKind::NodeSlow => {
                self.lost.insert(node(), event.cause.clone());
            }
            EventKind::NodeBack => drop(self.lost.remove(&node())),
            _ => {}
        }
    }
}

/// Runs the subcommand and returns the exit code.
pub(crate) async fn run(arguments: Run) -> Result<u8, Failure> {
    let quiet = arguments.taking.quiet;
    check_end_before(&arguments)?;
    let ticket = ticket(&arguments)?;
    let troubles = Arc::default();
    let client = connect(&arguments, &troubles)?;
    let ended = locked(&client, &arguments, ticket).await;
    // Closing also removes the keys of an interrupted acquire.
    let _ = client.close(CLOSE_MAX).await;
    if !quiet && io::stderr().is_terminal() {
        // Warnings are printed last, so that they do not mix with the command's output.
        if let Ok(troubles) = troubles.lock() {
            let weaknesses = together(troubles.weaknesses.iter());
            for trouble in weaknesses.iter().chain(troubles.lost.values()) {
                output::tell(&format!("warning: {trouble}"));
            }
        }
    }
    let ended = ended.map_err(|failure| failure.hushed(quiet))?;
    if let Some(key) = ended.key {
        end_by(key);
    }
    Ok(ended.code)
}

/// Acquires the lock, runs the command or prints a ticket, and then releases, completes or abandons the lock.
async fn locked(
    client: &Client,
    arguments: &Run,
    ticket: Option<Ticket>,
) -> Result<Ended, Failure> {
    let started = Instant::now();
    let mut signals = Signals::listen().map_err(Failure::system)?;
    let guard = {
        let taking = std::pin::pin!(take(client, arguments, ticket.as_ref()));
        tokio::select! {
            guard = taking => guard?,
            signal = signals.next_to_end_us() => {
                let key = Terminal::open().key(signal);
                return Ok(Ended { key, ..Ended::with(signalled(signal)) });
            }
        }
    };
    let Some(guard) = guard else {
        // Print only on a terminal, because cron sends mail for any output.
        if !arguments.taking.quiet && io::stderr().is_terminal() {
            output::tell("skipped: the run-once job is already done");
        }
        return Ok(Ended::with(exit::OK));
    };
    if arguments.detach {
        let code = detach(client, &guard, arguments.ticket_ttl).await?;
        return Ok(Ended::with(code));
    }
    let ended = attend(&guard, arguments, &mut signals).await;
    let had_run_out = if tells_what_is_done(&guard) && !is_done(&ended, arguments) {
        // Free the lock without recording completion, so that the job can run again.
        let is_held = guard.is_held();
        guard.abandon();
        !is_held
    } else if let Some(once) = arguments.once {
        guard.complete_for(left_of(once, started.elapsed())).await?;
        false
    } else {
        matches!(guard.release().await, Ok(Released::AlreadyExpired))
    };
    let ended = ended?;
    let code = ended.code;
    // If this process was suspended, the release can be the first to detect that the lock expired.
    if code != exit::LOST && had_run_out {
        let message = format!(
            "the lock on {:?} had run out before the command ended (with {code})",
            guard.resource()
        );
        return Err(Failure::new(exit::LOST, message));
    }
    Ok(ended)
}

/// Returns true if the command exited with 0 and was not interrupted. Many programs exit with 0 on SIGTERM although
/// their work is unfinished, so this prints a notice in that case.
fn is_done(ended: &Result<Ended, Failure>, arguments: &Run) -> bool {
    let Ok(Ended {
        code: exit::OK,
        asked_by,
        ..
    }) = ended
    else {
        return false;
    };
    let Some(signal) = asked_by else {
        return true;
    };
    if !arguments.taking.quiet {
        let open = match arguments.once {
            Some(_) => "the next run does the job again",
            None => "the ticket is not used up",
        };
        output::tell(&format!(
            "the command ended with 0 after {signal}, which does not count as done: {open}"
        ));
    }
    false
}

/// Returns how long the nodes should remember a `--once` job that completes after `elapsed`.
///
/// The period counts from the start, so a slow run does not delay the next scheduled run. A minimum applies, so that
/// the processes that waited for a very slow run still see that it completed.
fn left_of(once: Duration, elapsed: Duration) -> Duration {
    let least = (once / 10).clamp(Duration::from_secs(1), Duration::from_secs(60));
    once.saturating_sub(elapsed).max(least)
}

/// Converts the lock to a ticket and prints the ticket.
async fn detach(client: &Client, guard: &Guard, ttl: Option<Duration>) -> Result<u8, Failure> {
    let ticket = match ttl {
        Some(ttl) => guard.detach_for(ttl).await?,
        None => guard.detach().await?,
    };
    if let Err(error) = output::print(&format!("{}\n", ticket.encode())) {
        // No process received the ticket. Free the lock, which would otherwise stay held until the ticket expires.
        client.adopt(&ticket).await?.abandon();
        return Err(Failure::new(
            exit::INTERNAL,
            format!("the ticket went nowhere: {error}"),
        ));
    }
    Ok(exit::OK)
}

/// Decodes `--ticket`. If KEY is also given, checks that the ticket is for that lock.
fn ticket(arguments: &Run) -> Result<Option<Ticket>, Failure> {
    let Some(text) = &arguments.taking.ticket else {
        return Ok(None);
    };
    let ticket = Ticket::decode(bare(text))?;
    match &arguments.taking.key {
        Some(key) if key != ticket.resource() => {
            let message = format!(
                "--ticket: it is for {:?}, not for {key:?}",
                ticket.resource()
            );
            Err(Failure::new(exit::USAGE, message))
        }
        _ => Ok(Some(ticket)),
    }
}

/// Rejects an `--end-before` of more than half the TTL. A lock that is renewed on time always has more than half of
/// its TTL left, so only a larger value could terminate a command whose lock is healthy.
fn check_end_before(arguments: &Run) -> Result<(), Failure> {
    let longest = arguments.taking.ttl.unwrap_or(TTL) / 2;
    if arguments.end_before <= longest {
        return Ok(());
    }
    let longest = humantime::format_duration(longest);
    let message = format!("--end-before: must be at most half of the ttl, {longest}");
    Err(Failure::new(exit::USAGE, message))
}

/// Creates the client. Its label defaults to the file name of the command.
fn connect(arguments: &Run, troubles: &Arc<Mutex<Troubles>>) -> Result<Client, Failure> {
    let program = arguments.command.first();
    let program = program.map(|program| {
        let path = std::path::Path::new(program);
        path.file_name()
            .unwrap_or(program)
            .to_string_lossy()
            .into_owned()
    });
    let label = arguments.taking.label()?.or(program);
    let label = label.unwrap_or_else(|| "quorlock ticket".to_owned());
    let troubles = Arc::clone(troubles);
    arguments.taking.nodes.connect(|builder| {
        let builder = builder
            .label(label)
            .wait(arguments.taking.wait.unwrap_or(WAIT))
            .renewals_max(arguments.renewals_max.unwrap_or(u32::MAX))
            .fencing(arguments.taking.fencing.unwrap_or_default())
            .on_event(move |event| {
                if let Ok(mut troubles) = troubles.lock() {
                    troubles.hear(event);
                }
            });
        let builder = match arguments.ticket_retention {
            Some(retention) => builder.ticket_retention(retention),
            None => builder,
        };
        let builder = match arguments.taking.ttl {
            Some(ttl) => builder.ttl(ttl),
            None => builder,
        };
        // Set last, because setting a longer TTL afterwards would silently raise this limit.
        builder.hold_max(arguments.hold_max)
    })
}

/// Acquires or adopts the lock. Returns `None` if the `--once` job is already completed.
async fn take(
    client: &Client,
    arguments: &Run,
    ticket: Option<&Ticket>,
) -> Result<Option<Guard>, Failure> {
    if let Some(ticket) = ticket {
        let mut options = AcquireOptions::new();
        if let Some(ttl) = arguments.taking.ttl {
            options = options.ttl(ttl);
        }
        return Ok(Some(client.adopt_with(ticket, options).await?));
    }
    let key = arguments.taking.key.as_deref().unwrap_or_default();
    let taken = match arguments.once {
        Some(retention) => {
            let job = client.once(key, retention);
            match arguments.taking.wait {
                Some(_) => job.begin(()).await,
                None => {
                    reject_permanent_data_key(client, key).await?;
                    as_long_as_somebody_works(async || job.begin(()).await, Error::kind).await
                }
            }
        }
        None => client.mutex(key).acquire(()).await.map(Some),
    };
    match taken {
        Ok(guard) => Ok(guard),
        Err(error) => {
            let failure = Failure::from(error);
            if failure.code() != exit::NOT_ACQUIRED {
                return Err(failure);
            }
            let reason = client.inspect_all(key).await;
            let reason = reason.map_or_else(|_| "it is in use".to_owned(), |all| obstacle(&all));
            let message = match arguments.taking.wait.unwrap_or(WAIT) {
                Duration::ZERO => format!("could not acquire lock {key:?}; {reason}"),
                waited => {
                    let waited = humantime::format_duration(waited);
                    format!("timed out after {waited} waiting for lock {key:?}; {reason}")
                }
            };
            Err(Failure::new(exit::NOT_ACQUIRED, message))
        }
    }
}

/// Fails if `key` holds data of another type that never expires. `--once` would otherwise wait for it without a limit.
async fn reject_permanent_data_key(client: &Client, key: &str) -> Result<(), Failure> {
    let all = client.inspect_all(key).await?;
    let expires = all.lock.nodes.iter().any(|node| node.remaining.is_some());
    if !all.is_other_type || expires || all.done_for.is_some() {
        return Ok(());
    }
    let message = format!("could not acquire lock {key:?}; {}", obstacle(&all));
    Err(Failure::new(exit::NOT_ACQUIRED, message))
}

/// Retries `begin` without a time limit while another client runs the job. `kind` classifies an error.
///
/// A quorum failure is retried only if the previous attempt found the job running.
async fn as_long_as_somebody_works<T, E>(
    begin: impl AsyncFn() -> Result<T, E>,
    kind: impl Fn(&E) -> ErrorKind,
) -> Result<T, E> {
    let mut is_worked_on = false;
    loop {
        match begin().await {
            Err(error) if matches!(kind(&error), ErrorKind::Timeout | ErrorKind::Contended) => {
                is_worked_on = true;
            }
            // The outage may have begun just before this attempt timed out, so allow one more attempt.
            Err(error) if kind(&error) == ErrorKind::QuorumUnavailable && is_worked_on => {
                is_worked_on = false;
            }
            settled => return settled,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Returns the final result and the number of attempts, given the result of each attempt.
    async fn settled(ends: &[Result<(), ErrorKind>]) -> (Result<(), ErrorKind>, usize) {
        let tries = RefCell::new(ends.iter());
        let begin = async || {
            let end = tries.borrow_mut().next().copied();
            end.expect("it was settled before")
        };
        let end = as_long_as_somebody_works(begin, |kind| *kind).await;
        let left = tries.borrow().len();
        (end, ends.len() - left)
    }

    #[test]
    fn a_job_is_due_again_so_long_after_its_start_however_long_it_took() {
        let left = |once, elapsed| {
            let [once, elapsed] = [once, elapsed].map(|text| crate::span::parse(text).expect(text));
            humantime::format_duration(left_of(once, elapsed)).to_string()
        };
        assert_eq!(left("20h", "0"), "20h");
        assert_eq!(left("20h", "7h"), "13h");
        assert_eq!(left("20h", "26h"), "1m");
        assert_eq!(left("50s", "20s"), "30s");
        assert_eq!(left("50s", "49s"), "5s");
        assert_eq!(left("1s", "1h"), "1s");
    }

    #[tokio::test]
    async fn a_job_that_somebody_does_is_waited_for_however_long_it_takes() {
        const BUSY: Result<(), ErrorKind> = Err(ErrorKind::Timeout);
        const AWAY: Result<(), ErrorKind> = Err(ErrorKind::QuorumUnavailable);
        let hours = [&[BUSY; 500][..], &[Ok(())]].concat();
        assert_eq!(settled(&hours).await, (Ok(()), 501));
        assert_eq!(
            settled(&[BUSY, AWAY, BUSY, AWAY, Ok(())]).await,
            (Ok(()), 5)
        );
        assert_eq!(settled(&[AWAY, BUSY]).await, (AWAY, 1));
        assert_eq!(settled(&[BUSY, AWAY, AWAY, BUSY]).await, (AWAY, 3));
        let closed = Err(ErrorKind::Closed);
        assert_eq!(settled(&[BUSY, closed, BUSY]).await, (closed, 2));
    }
}
