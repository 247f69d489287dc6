//! Counts the results of a run, and turns them into output and an exit code.

use quorlock::{Error, ErrorKind, Matches};
use serde::Serialize;

use crate::failure::Failure;
use crate::{escape, exit, output};

/// The maximum number of results that a run with `--prefix` lists.
const LISTED_MAX: usize = 100;

/// A run starts no more changes after this many in a row have found too few nodes.
const OUTAGE_FAILURES: usize = 100;

/// The words that differ between the subcommands.
pub(super) struct Words {
    pub(super) verb: &'static str,
    pub(super) past: &'static str,
    pub(super) noun: &'static str,
    /// The sentence that follows the preview.
    pub(super) effect: &'static str,
    /// The outcomes in JSON.
    pub(super) changed: &'static str,
    pub(super) unchanged: &'static str,
    pub(super) unchanged_text: &'static str,
}

impl Words {
    /// Returns `count` followed by the noun.
    pub(super) fn count(&self, count: usize) -> String {
        format!("{count} {}{}", self.noun, if count == 1 { "" } else { "s" })
    }
}

/// The results so far.
pub(super) struct Tally {
    words: &'static Words,
    /// True if the user has typed the names. Every result is then listed, and not only the failures.
    has_names: bool,
    total: usize,
    changed: usize,
    unchanged: usize,
    failed: usize,
    pauses_ended: usize,
    has_more: bool,
    results: Vec<NameResult>,
    /// The lowest exit code of a failure. An invalid argument or a missing quorum is more urgent than a held lock.
    failure_code: Option<u8>,
    unavailable_in_a_row: usize,
}

/// The output of `--json`. The field names are stable.
#[derive(Serialize)]
struct TallyJson<'a> {
    total: usize,
    changed: usize,
    unchanged: usize,
    left: usize,
    has_more: bool,
    results: Vec<&'a NameResult>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pauses_ended: Option<usize>,
}

#[derive(Serialize)]
struct NameResult {
    #[serde(skip)]
    position: usize,
    resource: String,
    outcome: &'static str,
    reason: Option<String>,
}

impl Tally {
    pub(super) fn new(words: &'static Words) -> Tally {
        Tally {
            words,
            has_names: false,
            total: 0,
            changed: 0,
            unchanged: 0,
            failed: 0,
            pauses_ended: 0,
            has_more: false,
            results: Vec::new(),
            failure_code: None,
            unavailable_in_a_row: 0,
        }
    }

    /// Prepares for `count` names from the command line.
    pub(super) fn expect_names(&mut self, count: usize) {
        (self.has_names, self.total) = (true, count);
    }

    /// Prepares for the result of a scan.
    pub(super) fn expect_matches<T>(&mut self, matches: &Matches<T>) {
        (self.total, self.has_more) = (matches.found.len(), matches.has_more);
    }

    /// Records the result of changing `name`, which has this `position` among all names.
    pub(super) fn add(
        &mut self,
        position: usize,
        name: String,
        was_paused: bool,
        result: Result<bool, Error>,
    ) {
        self.unavailable_in_a_row = match &result {
            Err(error) if error.kind() == ErrorKind::QuorumUnavailable => {
                self.unavailable_in_a_row + 1
            }
            _ => 0,
        };
        let outcome = match result {
            Ok(true) => {
                self.changed += 1;
                self.pauses_ended += usize::from(was_paused);
                self.words.changed
            }
            Ok(false) => {
                self.unchanged += 1;
                self.words.unchanged
            }
            Err(error) if matches!(error.kind(), ErrorKind::Contended | ErrorKind::Timeout) => {
                let message =
                    "the job is being sent, queued or running. `quorlock inspect` shows its state";
                return self.add_failure(position, name, &Failure::new(exit::NAMES_LEFT, message));
            }
            Err(error) => {
                // Each result already starts with the name.
                let call = format!("{} {:?}: ", self.words.verb, quorlock::excerpt(&name));
                let failure = Failure::from(error).replace_text(&call, "");
                let failure = failure.replace_flag("KEY", "NAME");
                return self.add_failure(position, name, &failure);
            }
        };
        if self.has_names {
            self.results.push(NameResult {
                position,
                resource: name,
                outcome,
                reason: None,
            });
        }
    }

    fn add_failure(&mut self, position: usize, resource: String, failure: &Failure) {
        self.failed += 1;
        self.failure_code = Some(failure.code().min(self.failure_code.unwrap_or(u8::MAX)));
        if self.has_names || self.results.len() < LISTED_MAX {
            let reason = Some(failure.message().to_owned());
            self.results.push(NameResult {
                position,
                resource,
                outcome: "left",
                reason,
            });
        }
    }

    /// Returns true if further changes would only fail too, each after a timeout.
    pub(super) fn is_outage(&self) -> bool {
        self.unavailable_in_a_row >= OUTAGE_FAILURES
    }

    /// Returns the number of names that have failed or were not attempted.
    fn left(&self) -> usize {
        self.total - self.changed - self.unchanged
    }

    /// Returns one line of progress.
    pub(super) fn progress(&self) -> String {
        let Words { past, noun, .. } = self.words;
        format!(
            "{past} {} of {} {noun}s, {} failed",
            self.changed, self.total, self.failed
        )
    }

    /// Prints the results to standard output. Without `as_json`, prints the failures to standard error.
    pub(super) fn print(&self, as_json: bool) -> Result<(), Failure> {
        let mut results: Vec<&NameResult> = self.results.iter().collect();
        results.sort_by_key(|result| result.position);
        if as_json {
            let json = TallyJson {
                total: self.total,
                changed: self.changed,
                unchanged: self.unchanged,
                left: self.left(),
                has_more: self.has_more,
                results,
                pauses_ended: (self.pauses_ended > 0).then_some(self.pauses_ended),
            };
            return output::write_json(&json, false);
        }
        let mut lines = Vec::new();
        for result in results {
            let name = escape::name(&result.resource);
            match &result.reason {
                Some(reason) => output::log(&format!("{name}: {reason}")),
                None if result.outcome == self.words.changed => {
                    lines.push(format!("{name}: {}\n", result.outcome))
                }
                None => lines.push(format!("{name}: {}\n", self.words.unchanged_text)),
            }
        }
        if !self.has_names || self.results.len() < self.total {
            lines.push(self.summary());
        }
        output::write(&lines.concat())
    }

    fn summary(&self) -> String {
        let mut parts = vec![format!(
            "{} {}",
            self.words.past,
            self.words.count(self.changed)
        )];
        match self.pauses_ended {
            0 => {}
            1 => parts.push("ended 1 pause".to_owned()),
            count => parts.push(format!("ended {count} pauses")),
        }
        if self.unchanged > 0 {
            parts.push(format!("{} already gone", self.unchanged));
        }
        if self.left() > 0 {
            parts.push(format!("{} left", self.left()));
        }
        if self.has_more {
            parts.push("and more names match than one run can change".to_owned());
        }
        let advice = match self.left() > 0 || self.has_more {
            true => ". Run the command again for the remaining names",
            false => "",
        };
        format!("{}{advice}\n", parts.join(", "))
    }

    /// Returns the first name from the command line, if none of the names had anything to change.
    pub(super) fn first_name_if_none_found(&self) -> Option<&str> {
        let first = self.results.iter().min_by_key(|result| result.position)?;
        (self.unchanged == self.total).then_some(&first.resource)
    }

    /// Returns the exit code of a run that was not interrupted.
    pub(super) fn exit_code(&self) -> u8 {
        match self.failure_code {
            Some(code) => code,
            None if self.has_more => exit::NAMES_LEFT,
            None if self.has_names && self.changed == 0 => exit::NOTHING_TO_FORGET,
            None => exit::OK,
        }
    }
}
