//! The run history of a schedule: which firings were called, started and ended.
//!
//! The history is a set of entries that never change. A client merges the sets of several nodes, so the order in which
//! entries arrive does not matter. Completion marks, and not the history, decide whether a firing may start.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// How many successful firings the history keeps.
const SUCCEEDED_MAX: usize = 8;
/// How many failed or skipped firings the history keeps.
const UNSUCCESSFUL_MAX: usize = 32;
/// How many interrupted firings the history keeps.
const INTERRUPTED_MAX: usize = 32;

/// How far ahead of the reader's clock a due time can be, and still replace earlier firings.
const EARLY_MAX_MS: u64 = 60_000;

/// What an entry reports. Of two entries for one run, the greater state applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunState {
    /// A replica has called the firing.
    Waiting,
    /// The run executes a command. The entry has the command's checksum instead of a runner.
    Command,
    /// The run has started.
    Running,
    /// The job ended with an error.
    Failed,
    /// The runner gave up or lost the lock.
    Interrupted,
    /// The run was interrupted, and `overlap` dropped its firing when a newer one started.
    Skipped,
    /// The job ended without an error.
    Succeeded,
}

const STATES: [(RunState, &str); 7] = [
    (RunState::Waiting, "waiting"),
    (RunState::Command, "command"),
    (RunState::Running, "running"),
    (RunState::Failed, "failed"),
    (RunState::Interrupted, "interrupted"),
    (RunState::Skipped, "skipped"),
    (RunState::Succeeded, "succeeded"),
];

/// One entry of a history. Entries are ordered by run, and then by state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunEntry {
    /// The run's number, which increases with each start. 0 for [`RunState::Waiting`].
    pub number: u64,
    /// What has happened.
    pub state: RunState,
    /// The firing's Unix time in milliseconds.
    pub due_ms: u64,
    /// True for a run by hand, which is not a planned firing.
    pub is_manual: bool,
    /// The Unix time in milliseconds at which the run started.
    pub started_ms: u64,
    /// The duration of a run that has ended.
    pub duration_ms: u64,
    /// The runner's owner label.
    pub runner: String,
}

impl RunEntry {
    /// Returns the entry for a firing that has been called. It is the same on all replicas.
    pub fn waiting(due_ms: u64) -> Self {
        RunEntry {
            number: 0,
            state: RunState::Waiting,
            due_ms,
            is_manual: false,
            started_ms: 0,
            duration_ms: 0,
            runner: String::new(),
        }
    }

    /// Parses a stored entry. Returns `None` for any other format.
    pub fn parse(stored: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(stored).ok()?;
        let fields: Vec<&str> = text.splitn(7, ' ').collect();
        let [due, kind, number, state, started, duration, runner] = fields[..] else {
            return None;
        };
        // Larger numbers would be inexact in JavaScript.
        let integer = |text: &str| text.parse().ok().filter(|&number: &u64| number < 1 << 53);
        let entry = RunEntry {
            number: integer(number)?,
            state: STATES.iter().find(|(_, word)| *word == state)?.0,
            due_ms: integer(due)?,
            is_manual: kind == "manual",
            started_ms: integer(started)?,
            duration_ms: integer(duration)?,
            runner: runner.to_owned(),
        };
        let is_printable = text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        (is_printable && entry.to_string() == text).then_some(entry)
    }

    /// Returns the entry which records that this run executes the command with `checksum`.
    pub fn command(&self, checksum: u16) -> Self {
        RunEntry {
            state: RunState::Command,
            runner: format!("{checksum:04x}"),
            ..self.clone()
        }
    }

    fn is_run(&self) -> bool {
        self.state >= RunState::Running
    }

    fn is_unfinished(&self) -> bool {
        use RunState::{Failed, Skipped, Succeeded};
        !self.is_manual && !matches!(self.state, Failed | Skipped | Succeeded)
    }

    fn firing(&self) -> (u64, bool) {
        (self.due_ms, self.is_manual)
    }
}

/// Writes the stored form.
impl fmt::Display for RunEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_manual { "manual" } else { "planned" };
        let state = STATES[self.state as usize].1;
        write!(f, "{} {kind} {} {state} ", self.due_ms, self.number)?;
        write!(
            f,
            "{} {} {}",
            self.started_ms, self.duration_ms, self.runner
        )
    }
}

/// The merged entries of several nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunHistory(BTreeSet<RunEntry>);

impl RunHistory {
    /// Adds the entries of one node.
    pub fn merge(&mut self, entries: impl IntoIterator<Item = RunEntry>) {
        self.0.extend(entries);
    }

    /// Returns the latest run of the planned firing `due_ms`, or without it the latest run of the schedule.
    pub fn last_run(&self, due_ms: Option<u64>) -> Option<&RunEntry> {
        let matches = |entry: &RunEntry| due_ms.is_none_or(|due| entry.firing() == (due, false));
        (self.0.iter()).rfind(|entry| entry.is_run() && matches(entry))
    }

    /// Returns the latest run of the schedule, without the runs of [overtaken](Self::is_overtaken) firings.
    pub fn newest_run(&self, now_ms: u64) -> Option<&RunEntry> {
        let newest_ms = self.newest_started(now_ms);
        (self.0.iter()).rfind(|run| run.is_run() && (run.is_manual || run.due_ms >= newest_ms))
    }

    /// Returns true if a planned firing after `due_ms` has started.
    pub fn is_overtaken(&self, due_ms: u64, now_ms: u64) -> bool {
        due_ms < self.newest_started(now_ms)
    }

    /// Returns the latest run of the firing `due_ms` if that run executed another command than `checksum`.
    pub fn run_of_other_command(&self, due_ms: u64, checksum: u16) -> Option<&RunEntry> {
        let run = self.last_run(Some(due_ms))?;
        let is_command = |entry: &&RunEntry| entry.state == RunState::Command;
        let mut commands = self.planned(due_ms).filter(is_command);
        let command = commands.find(|entry| entry.number == run.number)?;
        (command.runner != run.command(checksum).runner).then_some(run)
    }

    /// Returns the shortest time in milliseconds between two planned firings of the history.
    pub fn shortest_period_ms(&self) -> Option<u64> {
        let planned = self.0.iter().filter(|entry| !entry.is_manual);
        let times: BTreeSet<u64> = planned.map(|entry| entry.due_ms).collect();
        let pairs = times.iter().zip(times.iter().skip(1));
        pairs.map(|(earlier, later)| later - earlier).min()
    }

    /// Returns true if the firing has failed, and has not succeeded since.
    pub fn has_failed(&self, due_ms: u64) -> bool {
        let has = |state| self.planned(due_ms).any(|entry| entry.state == state);
        has(RunState::Failed) && !has(RunState::Succeeded)
    }

    /// Returns the latest failed run of the firing.
    pub fn last_failure(&self, due_ms: u64) -> Option<&RunEntry> {
        self.planned(due_ms)
            .filter(|entry| entry.state == RunState::Failed)
            .max()
    }

    /// Returns the due times of the firings that were called and have not ended, oldest first.
    pub fn unfinished(&self) -> Vec<u64> {
        let latest = self.latest_by_firing().into_values();
        let unfinished = latest.filter(|entry| entry.is_unfinished());
        unfinished.map(|entry| entry.due_ms).collect()
    }

    /// Returns the unfinished firings that should run before `due_ms`. A firing that a newer one has overtaken is left
    /// out, because its callers are probably gone.
    pub fn ahead_of(&self, due_ms: u64) -> Vec<u64> {
        let started = (self.0.iter()).filter(|entry| entry.number > 0 && !entry.is_manual);
        let newest_started = started.map(|entry| entry.due_ms).max().unwrap_or(0);
        let mut ahead = self.unfinished();
        ahead.retain(|due| (newest_started..due_ms).contains(due));
        ahead
    }

    /// Returns true if a planned firing after `due_ms` has been called. A firing that is due long after `now_ms` does not
    /// count, because one wrong due time would otherwise stop the schedule until then.
    pub fn has_newer(&self, due_ms: u64, now_ms: u64) -> bool {
        let newer = due_ms + 1..=now_ms + EARLY_MAX_MS;
        (self.0.iter()).any(|entry| !entry.is_manual && newer.contains(&entry.due_ms))
    }

    /// Returns true if the run of a firing before `due_ms` ended after the Unix time `since_ms`.
    pub fn has_earlier_run_since(&self, due_ms: u64, since_ms: u64) -> bool {
        let ended = self.0.iter().filter(|run| run.state > RunState::Running);
        let mut earlier = ended.filter(|run| run.due_ms < due_ms);
        earlier.any(|run| run.started_ms + run.duration_ms > since_ms)
    }

    /// Returns how many runs of the firing have started without reporting an end.
    pub fn runs_without_end(&self, due_ms: u64) -> usize {
        let runs = self.planned(due_ms);
        runs.filter(|entry| self.is_without_end(entry)).count()
    }

    /// Returns a number for the next run. It is at least the Unix time `now_ms`, so it increases even if the history
    /// was unavailable.
    pub fn next_number(&self, now_ms: u64) -> u64 {
        self.0
            .last()
            .map_or(0, |entry| entry.number + 1)
            .max(now_ms)
    }

    /// Returns the entries of the planned firing `due_ms`.
    pub fn planned(&self, due_ms: u64) -> impl Iterator<Item = &RunEntry> {
        (self.0.iter()).filter(move |entry| entry.firing() == (due_ms, false))
    }

    /// Returns the entries that a new run can delete. Firings that are due before `oldest_ms` can no longer start.
    pub fn obsolete(&self, oldest_ms: u64) -> Vec<RunEntry> {
        let mut latest = self.latest_by_firing();
        let (mut succeeded, mut unsuccessful, mut interrupted) = (0, 0, 0);
        let newest_ms = self.newest_started(u64::MAX);
        let mut newest_first: Vec<&RunEntry> = latest.values().copied().collect();
        newest_first.sort_by(|one, other| other.cmp(one));
        for entry in newest_first {
            let (count, limit) = match entry.state {
                RunState::Waiting => (&mut 0, usize::MAX),
                RunState::Succeeded => (&mut succeeded, SUCCEEDED_MAX),
                _ if entry.is_unfinished() => (&mut interrupted, INTERRUPTED_MAX),
                _ => (&mut unsuccessful, UNSUCCESSFUL_MAX),
            };
            *count += 1;
            // The newest firing stays, so that runs of older firings do not become the last run.
            let is_newest = entry.firing() == (newest_ms, false);
            if *count > limit && !is_newest || entry.due_ms < oldest_ms {
                latest.remove(&entry.firing());
            }
        }
        let is_needed = |entry: &RunEntry| match latest.get(&entry.firing()) {
            Some(&last) if last == entry => true,
            Some(last) if entry.state == RunState::Command => entry.number == last.number,
            // `has_failed` and `runs_without_end` still read these entries.
            Some(last) if last.is_unfinished() => {
                entry.state == RunState::Failed || self.is_without_end(entry)
            }
            _ => false,
        };
        (self.0.iter().filter(|entry| !is_needed(entry)).cloned()).collect()
    }

    /// Returns the due time of the newest planned firing that has started, or 0. Ignores a firing that started long
    /// before its due time, or is due long after `now_ms`, because its due time is probably invalid.
    fn newest_started(&self, now_ms: u64) -> u64 {
        let runs = self.0.iter().filter(|run| run.is_run() && !run.is_manual);
        let timely = runs.filter(|run| run.due_ms <= run.started_ms.min(now_ms) + EARLY_MAX_MS);
        timely.map(|run| run.due_ms).max().unwrap_or(0)
    }

    fn is_without_end(&self, start: &RunEntry) -> bool {
        let is_end = |entry: &RunEntry| entry.number == start.number && entry.state > start.state;
        start.state == RunState::Running && !self.planned(start.due_ms).any(is_end)
    }

    fn latest_by_firing(&self) -> BTreeMap<(u64, bool), &RunEntry> {
        // An older version leaves the `command` entry behind when it deletes a run.
        let entries = (self.0.iter()).filter(|entry| entry.state != RunState::Command);
        entries.map(|entry| (entry.firing(), entry)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(due_ms: u64, number: u64, state: RunState) -> RunEntry {
        RunEntry {
            number,
            state,
            runner: "host/1/rust/a label".to_owned(),
            ..RunEntry::waiting(due_ms)
        }
    }

    #[test]
    fn only_the_exact_stored_form_is_parsed() {
        for (state, _) in STATES {
            let entry = run(5, 7, state);
            assert_eq!(RunEntry::parse(entry.to_string().as_bytes()), Some(entry));
        }
        for unknown in [
            "5 planned 7 paused 0 0 a",
            "5 other 7 running 0 0 a",
            "05 planned 7 running 0 0 a",
            "5 planned 7 running 0 0 \x1b[2J",
            "5 planned 18446744073709551615 running 0 0 a",
            "v2",
        ] {
            assert_eq!(RunEntry::parse(unknown.as_bytes()), None, "{unknown}");
        }
    }

    #[test]
    fn failures_and_old_firings_do_not_displace_an_interrupted_or_the_newest_run() {
        let mut history = RunHistory::default();
        history.merge([
            run(500, 1, RunState::Interrupted),
            run(900, 2, RunState::Succeeded),
        ]);
        for due in 3..200 {
            let state = [RunState::Failed, RunState::Succeeded][due as usize % 2];
            history.merge([run(due, due, state), run(due, due, state).command(7)]);
            for entry in history.obsolete(0) {
                history.0.remove(&entry);
            }
        }
        assert_eq!(history.0.len(), 2 + 2 * (SUCCEEDED_MAX + UNSUCCESSFUL_MAX));
        assert_eq!(history.unfinished(), [500]);
        assert_eq!(history.newest_run(1000).map(|run| run.due_ms), Some(900));
    }

    #[test]
    fn command_of_a_deleted_run_is_not_an_unfinished_firing() {
        let command = run(5, 7, RunState::Succeeded).command(1);
        let mut history = RunHistory::default();
        history.merge([command.clone()]);
        assert!(history.unfinished().is_empty());
        assert_eq!(history.obsolete(0), [command]);
    }

    #[test]
    fn history_stays_small_and_keeps_what_is_still_read() {
        let mut history = RunHistory::default();
        history.merge([
            run(1, 1, RunState::Running),
            run(1, 2, RunState::Running),
            run(1, 2, RunState::Interrupted),
            run(2, 3, RunState::Failed),
            RunEntry::waiting(3),
        ]);
        for due in 4..1000 {
            for entry in history.obsolete(0) {
                history.0.remove(&entry);
            }
            let states = [RunState::Running, RunState::Succeeded];
            history.merge(states.map(|state| run(due, due, state)));
            history.merge([RunEntry::waiting(due)]);
        }
        assert_eq!(history.0.len(), 4 + SUCCEEDED_MAX + 3);
        assert_eq!(history.unfinished(), [1, 3]);
        assert_eq!(history.runs_without_end(1), 1);
        assert!(history.has_failed(2));
        assert_eq!(history.obsolete(1000).len(), history.0.len());
    }
}
