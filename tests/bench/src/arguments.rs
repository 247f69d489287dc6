//! What the command line asks for.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use crate::listing;
use crate::relay::Leg;

/// The most seconds per contender; a typing error shall not run for a day.
const SECONDS_MAX: f64 = 600.0;

/// The valid values of `--keys`.
const KEYS: RangeInclusive<usize> = 1_000..=10_000_000;

/// A run of benchmarks.
pub(crate) struct Arguments {
    names: Vec<String>,
    /// How long each contender is measured in each case.
    pub(crate) span: Duration,
    /// The contenders that are measured, as tables name them; all where there is none.
    who: Vec<String>,
    /// What the titles of the cases that are measured contain.
    pub(crate) case: String,
    /// The number of other keys in the listing benchmark.
    pub(crate) keys: usize,
    /// Where the figures go besides the terminal.
    pub(crate) json: Option<PathBuf>,
}

/// What this process is to do.
pub(crate) enum Request {
    /// Measure.
    Run(Arguments),
    /// Be one of several processes that contend: how a run starts its helpers.
    Relay(Leg),
    /// List the locks of one server, as a child process of the listing benchmark.
    List { url: String, key_prefix: String },
    /// Explain.
    Help,
}

impl Arguments {
    /// The request in `words`; a complaint where they make no sense.
    pub(crate) fn parse(
        mut words: impl Iterator<Item = String>,
        known: &[&str],
    ) -> Result<Request, String> {
        let mut arguments = Arguments {
            names: Vec::new(),
            span: Duration::from_secs(2),
            who: Vec::new(),
            case: String::new(),
            keys: 1_000_000,
            json: None,
        };
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or_else(|| format!("{word} needs a value"));
            match word.as_str() {
                "--help" | "-h" => return Ok(Request::Help),
                Leg::FLAG => return Leg::decode(&value()?).map(Request::Relay),
                listing::FLAG => {
                    let (url, key_prefix) = (value()?, value()?);
                    return Ok(Request::List { url, key_prefix });
                }
                "--keys" => {
                    let keys = value()?.parse().ok().filter(|keys| KEYS.contains(keys));
                    let (min, max) = KEYS.into_inner();
                    arguments.keys = keys.ok_or(format!("--keys: must be from {min} to {max}"))?;
                }
                "--who" => arguments.who.push(value()?),
                "--case" => arguments.case = value()?,
                "--json" => arguments.json = Some(value()?.into()),
                "--seconds" => {
                    let value = value()?;
                    let seconds = value
                        .parse::<f64>()
                        .ok()
                        .filter(|s| (0.1..=SECONDS_MAX).contains(s));
                    let complaint =
                        || format!("--seconds {value}: must be from 0.1 to {SECONDS_MAX}");
                    arguments.span = Duration::from_secs_f64(seconds.ok_or_else(complaint)?);
                }
                name if known.contains(&name) => arguments.names.push(name.to_owned()),
                other => return Err(format!("{other}: no such benchmark or option")),
            }
        }
        Ok(Request::Run(arguments))
    }

    /// True where benchmark `name` shall run; without any name all do.
    pub(crate) fn wants(&self, name: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|wanted| wanted == name)
    }

    /// True where the contender `who` shall be measured.
    pub(crate) fn measures(&self, who: &str) -> bool {
        self.who.is_empty() || self.who.iter().any(|wanted| wanted == who)
    }
}
