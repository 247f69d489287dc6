//! Checks that `engine_only` and `long` scenarios use only API features that other scenarios test in every language.

use std::collections::{BTreeSet, HashMap};

use serde_json::{Map, Value};

use crate::assignment::Pairing;
use crate::case::Case;
use crate::step::{Answer, Expect, Step};

/// Request fields that only identify an object in the driver.
const HANDLES: [&str; 5] = ["client", "guard", "as", "election", "call"];

/// Returns an error that lists each feature that only `engine_only` or `long` scenarios use.
pub(crate) fn check(cases: &[Case]) -> Result<(), String> {
    // With `every language`, each role runs in only one language.
    let covered: BTreeSet<String> = cases
        .iter()
        .filter(|case| !case.engine_only && !case.long && case.pairing != Pairing::Languages)
        .filter(|case| case.languages.is_empty())
        .flat_map(Features::of)
        .collect();
    let mut errors = Vec::new();
    for case in cases.iter().filter(|case| case.engine_only || case.long) {
        for feature in Features::of(case).difference(&covered) {
            errors.push(format!(
                "{} cannot be engine_only or long: no other scenario tests `{feature}` in every language",
                case.name
            ));
        }
    }
    if errors.is_empty() {
        Ok(())
    } else {
        Err(errors.join("\n"))
    }
}

/// The operations, options, result fields and constants that a scenario uses, such as `acquire.fails.code=QUORLOCK_TIMEOUT`.
#[derive(Default)]
struct Features<'a> {
    used: BTreeSet<String>,
    /// The operation of each background call, by actor and call name.
    started: HashMap<(&'a str, &'a str), &'a str>,
}

impl<'a> Features<'a> {
    fn of(case: &'a Case) -> BTreeSet<String> {
        let mut features = Features::default();
        if let Some(options) = &case.client {
            features.add_request("connect.options", options);
        }
        case.steps.iter().for_each(|step| features.add_step(step));
        features.used
    }

    fn add_step(&mut self, step: &'a Step) {
        match step {
            Step::Ask(ask) => {
                self.add_request(&ask.call, &ask.fields);
                if let Some(name) = &ask.starts {
                    self.started.insert((&ask.actor, name), &ask.call);
                } else {
                    self.add_reply(&ask.call, &ask.expect);
                }
            }
            Step::Await {
                actor,
                call,
                expect,
            } => self.add_reply(self.operation(actor, call), expect),
            Step::OneWins {
                actors,
                call,
                others,
                ..
            } => {
                for actor in actors {
                    let operation = self.operation(actor, call);
                    self.add_value(&format!("{operation}.fails.code"), others);
                }
            }
            Step::Repeat { steps, .. } => steps.iter().for_each(|step| self.add_step(step)),
            Step::Count { lock, .. } => self.add_request("count", lock),
            Step::SemaphoreLoad { .. } => self.add_request("crowd", &Map::new()),
            Step::Vectors { file, .. } => self.add_request(file, &Map::new()),
            // These steps send no request to a driver.
            Step::Waits { .. }
            | Step::Nodes { .. }
            | Step::Command { .. }
            | Step::Process { .. }
            | Step::Ended { .. }
            | Step::Sleep { .. }
            | Step::NothingLeft
            | Step::Counted { .. } => {}
        }
    }

    fn operation(&self, actor: &'a str, call: &'a str) -> &'a str {
        self.started.get(&(actor, call)).copied().unwrap_or(call)
    }

    fn add_request(&mut self, path: &str, fields: &Map<String, Value>) {
        self.used.insert(path.to_owned());
        for (name, value) in fields {
            if !HANDLES.contains(&name.as_str()) {
                self.add_value(&format!("{path}.{name}"), value);
            }
        }
    }

    fn add_reply(&mut self, operation: &str, expect: &Expect) {
        let (path, matcher) = match &expect.answer {
            Answer::Gives(matcher) => (format!("{operation}.gives"), matcher),
            Answer::Fails(matcher) => (format!("{operation}.fails"), matcher),
        };
        self.add_value(&path, matcher);
        for saved in expect.saves.values().filter_map(Value::as_str) {
            let names = saved
                .split('.')
                .filter(|part| part.parse::<usize>().is_err());
            self.used
                .insert(names.fold(path.clone(), |path, name| path + "." + name));
        }
    }

    fn add_value(&mut self, path: &str, value: &Value) {
        self.used.insert(path.to_owned());
        match value {
            Value::Array(items) => items.iter().for_each(|item| self.add_value(path, item)),
            Value::Object(fields) => {
                for (name, value) in fields {
                    match name.as_str() {
                        "len" | "each" | "some" | "times" => self.add_value(path, value),
                        _ => self.add_value(&format!("{path}.{name}"), value),
                    }
                }
            }
            Value::Bool(flag) => {
                self.used.insert(format!("{path}={flag}"));
            }
            Value::String(string) if is_constant(string) && !path.contains(".resource") => {
                self.used.insert(format!("{path}={string}"));
            }
            _ => {}
        }
    }
}

/// Returns whether a matcher specifies null, or enum values such as an error code or a lock type.
fn is_constant(matcher: &str) -> bool {
    matcher == "?null"
        || matcher.starts_with("| ")
        || matcher.chars().all(|c| c.is_ascii_alphabetic() || c == '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: &str = "{ one = 'acquire', fails = 'TIMEOUT' }";

    fn case(header: &str, steps: &str) -> Case {
        let file = format!("about = 'x'\n{header}\nsteps = [{steps}]");
        Case::parse("x".to_owned(), &file).expect("a valid scenario")
    }

    #[test]
    fn engine_only_scenario_with_an_uncovered_feature_is_rejected() {
        for (steps, feature) in [
            ("{ repeat = 2, steps = [{ one = 'extend' }] }", "`extend`"),
            ("{ one = 'acquire', options = { ttl_ms = 1 } }", "ttl_ms`"),
            ("{ one = 'acquire', gives = { slots = [] } }", "slots`"),
            (
                "{ one = 'acquire', starts = 'a' }, { one = 'awaits', call = 'a', fails = 'CLOSED' }",
                "`acquire.fails.code=CLOSED`",
            ),
        ] {
            let cases = [case("", TIMEOUT), case("engine_only = true", steps)];
            let error = check(&cases).expect_err(feature);
            assert!(error.contains(feature), "{error}");
        }
    }

    #[test]
    fn only_roles_that_run_in_every_language_provide_coverage() {
        let check_with =
            |header| check(&[case(header, TIMEOUT), case("engine_only = true", TIMEOUT)]);
        assert_eq!(check_with(""), Ok(()));
        assert!(check_with("engine_only = true").is_err());
        assert!(check_with("long = true").is_err());
        assert!(check_with("languages = ['c']").is_err());
        assert!(check_with("casts = 'every language'").is_err());
    }
}
