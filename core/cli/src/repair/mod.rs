//! Implements `quorlock forget` and `quorlock free-queued`, which change many locks in one run.
//!
//! A run with `--prefix` scans the nodes, shows the matches, asks for confirmation, and then changes exactly those
//! matches. Each change is independent of the others, so a run can stop at any point and be repeated.

mod confirm;
mod tally;

use std::cell::RefCell;
use std::time::Duration;

use quorlock::{AcquireOptions, Client, ListOptions, Matches, Pending, QueuedTicket};
use tokio::task::JoinSet;

use crate::arguments::{Forget, FreeQueued, RepairArguments};
use crate::failure::Failure;
use crate::locked_command::Outcome;
use crate::ls::Progress;
use crate::nodes::Nodes;
use crate::os::signals::{Signals, reraise};
use crate::repair::tally::{Tally, Words};
use crate::run::{CLOSE_TIMEOUT, until_signal};
use crate::{exit, hint, output, progress};

/// The maximum number of names in one run, which limits memory use. The next run finds the other names.
const NAMES_MAX: usize = 1_000_000;

/// The number of concurrent changes. With several nodes, `forget` spends most of its time waiting.
const FORGETS_MAX: usize = 2000;
const FREES_MAX: usize = 256;

/// How long `forget` waits for a job's lock. A publisher holds the lock of a completed job for a moment.
const FORGET_WAIT: Duration = Duration::from_secs(1);

/// `Client::once` requires a retention, which `forget` does not use.
const ANY_RETENTION: Duration = Duration::from_secs(3600);

const FORGET: Words = Words {
    verb: "forget",
    past: "forgot",
    noun: "completion record",
    effect: "These jobs run again if they are published.",
    changed: "forgotten",
    unchanged: "not_done",
    unchanged_text: "not recorded as done, so nothing was changed",
};

const FREE: Words = Words {
    verb: "free",
    past: "freed",
    noun: "queued job",
    effect: "These jobs can then be published again, even if their queue still has them. Their pauses end too.",
    changed: "freed",
    unchanged: "not_queued",
    unchanged_text: "no longer queued, so nothing was changed",
};

/// Removes the completion records of the given names, or of all names with a prefix.
pub(crate) async fn forget(arguments: Forget) -> Result<u8, Failure> {
    let client = arguments.nodes.connect(|builder| {
        let builder = builder.label("quorlock forget");
        match arguments.prefix {
            Some(_) => builder.reader(),
            None => builder,
        }
    })?;
    let mut run = Run::new(&client, &FORGET, &arguments.repair, &arguments.nodes)?;
    let change = |client: &Client, name: String| {
        let options = AcquireOptions::new().wait(FORGET_WAIT);
        client.once(name, ANY_RETENTION).start_forget(options)
    };
    let names = match &arguments.prefix {
        Some(prefix) => {
            let find = |options| client.start_find_done(prefix, NAMES_MAX, options);
            run.select(prefix, find).await
        }
        None => {
            run.tally.get_mut().expect_names(arguments.names.len());
            Ok(arguments.names.clone())
        }
    };
    run.apply(names, FORGETS_MAX, change).await
}

/// Frees the queued tickets whose names have a prefix, and ends the pauses of their jobs.
pub(crate) async fn free_queued(arguments: FreeQueued) -> Result<u8, Failure> {
    let client =
        (arguments.nodes).connect(|builder| builder.label("quorlock free-queued").reader())?;
    let mut run = Run::new(&client, &FREE, &arguments.repair, &arguments.nodes)?;
    let find = |options| client.start_find_queued(&arguments.prefix, NAMES_MAX, options);
    let tickets = run.select(&arguments.prefix, find).await;
    run.apply(tickets, FREES_MAX, Client::start_free_queued)
        .await
}

/// A completion record or a ticket.
trait Named {
    fn name(&self) -> &str;

    /// Returns true if a successful change ends a job's pause.
    fn is_paused(&self) -> bool {
        false
    }
}

impl Named for String {
    fn name(&self) -> &str {
        self
    }
}

impl Named for QueuedTicket {
    fn name(&self) -> &str {
        self.resource()
    }

    fn is_paused(&self) -> bool {
        self.is_paused
    }
}

/// The reason why a run ends before its first change.
enum Stop {
    Failed(Failure),
    Interrupted(Outcome),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure)
    }
}

impl From<Outcome> for Stop {
    fn from(outcome: Outcome) -> Stop {
        Stop::Interrupted(outcome)
    }
}

/// One run of either subcommand.
struct Run<'a> {
    client: &'a Client,
    words: &'static Words,
    arguments: &'a RepairArguments,
    key_prefix: &'a str,
    signals: Signals,
    tally: RefCell<Tally>,
}

impl<'a> Run<'a> {
    fn new(
        client: &'a Client,
        words: &'static Words,
        arguments: &'a RepairArguments,
        nodes: &'a Nodes,
    ) -> Result<Self, Failure> {
        Ok(Run {
            client,
            words,
            arguments,
            key_prefix: &nodes.key_prefix,
            signals: Signals::listen().map_err(Failure::system)?,
            tally: RefCell::new(Tally::new(words)),
        })
    }

    /// Scans with `find`, shows the matches, and returns them after the user has confirmed the change.
    async fn select<T: Named>(
        &mut self,
        prefix: &str,
        find: impl FnOnce(ListOptions) -> Pending<Matches<T>>,
    ) -> Result<Vec<T>, Stop> {
        if prefix.is_empty() {
            // An unset shell variable must not select every job.
            return Err(Failure::new(exit::USAGE, "--prefix: must not be empty").into());
        }
        let scanned = Progress::default();
        let finding = find(ListOptions::new().on_progress(scanned.recorder()));
        let finding = until_signal(finding, &mut self.signals);
        let matches = progress::always(finding, || scanned.describe()).await?;
        let matches =
            matches.map_err(|error| Failure::from(error).replace_flag("PREFIX", "--prefix"))?;
        let names = matches.found.iter().map(Named::name);
        let preview = confirm::preview(self.words, prefix, self.key_prefix, names);
        if prefix.contains('*') && matches.found.is_empty() {
            return Err(Failure::new(exit::USAGE, preview).into());
        }
        output::log(&preview);
        if !matches.found.is_empty() && !self.arguments.yes {
            let question = format!(
                "{} {}?",
                self.words.verb,
                self.words.count(matches.found.len())
            );
            until_signal(confirm::ask(&question), &mut self.signals).await??;
        }
        self.tally.get_mut().expect_matches(&matches);
        Ok(matches.found)
    }

    /// Changes the `selected` items, prints the result and returns the exit code.
    async fn apply<T: Named>(
        mut self,
        selected: Result<Vec<T>, Stop>,
        concurrency: usize,
        change: impl Fn(&Client, T) -> Pending<bool>,
    ) -> Result<u8, Failure> {
        let items = match selected {
            Ok(items) => items,
            Err(Stop::Failed(failure)) => return Err(failure),
            Err(Stop::Interrupted(outcome)) => return Ok(exit_after(&outcome)),
        };
        // Only a confirmed change may let empty servers vote.
        let client = match items.is_empty() {
            true => self.client.clone(),
            false => self.client.for_locking()?,
        };
        let change = |item| change(&client, item);
        let changing = change_all(items, concurrency, change, &self.tally, &mut self.signals);
        let interruption = progress::always(changing, || self.tally.borrow().progress()).await;
        let _ = client.close(CLOSE_TIMEOUT).await;
        let tally = self.tally.into_inner();
        // A closed pipe must not turn the outcome into exit code 0.
        if let Err(failure) = tally.print(self.arguments.json)
            && failure.code() != exit::OK
        {
            return Err(failure);
        }
        if let Some(name) = tally.first_name_if_none_found() {
            let hint = hint::unknown_name(name, self.key_prefix);
            output::log(&format!("tip: {hint}"));
        }
        Ok(interruption.as_ref().map_or(tally.exit_code(), exit_after))
    }
}

/// Runs `change` for each item. After a signal or an outage, finishes only the changes in progress, so that no lock is
/// left behind. A second signal cancels those changes too.
async fn change_all<T: Named>(
    items: Vec<T>,
    concurrency: usize,
    change: impl Fn(T) -> Pending<bool>,
    tally: &RefCell<Tally>,
    signals: &mut Signals,
) -> Option<Outcome> {
    let (mut items, mut running) = (items.into_iter().enumerate(), JoinSet::new());
    let mut interruption = None;
    loop {
        while running.len() < concurrency
            && interruption.is_none()
            && !tally.borrow().is_outage()
            && let Some((position, item)) = items.next()
        {
            let (name, is_paused) = (item.name().to_owned(), item.is_paused());
            let changing = change(item);
            running.spawn(async move { (position, name, is_paused, changing.await) });
        }
        match until_signal(running.join_next(), signals).await {
            Ok(Some(Ok((position, name, is_paused, result)))) => {
                tally.borrow_mut().add(position, name, is_paused, result)
            }
            Ok(Some(Err(error))) => std::panic::resume_unwind(error.into_panic()),
            Err(outcome) if interruption.is_none() => interruption = Some(outcome),
            Ok(None) | Err(_) => return interruption,
        }
    }
}

/// Returns the exit code of an interrupted run. After Ctrl+C, terminates with that signal instead.
fn exit_after(interruption: &Outcome) -> u8 {
    if let Some(signal) = interruption.key_signal {
        reraise(signal);
    }
    interruption.code
}
