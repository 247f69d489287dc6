//! Reads and parses the scenario files, `cases/<name>.toml`.

use std::path::Path;

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::assignment::Pairing;
use crate::step::Step;
use crate::variant::{LANGUAGES, Variant};

/// One scenario.
#[derive(Debug)]
pub(crate) struct Case {
    /// The file name without its extension.
    pub(crate) name: String,
    pub(crate) about: String,
    pub(crate) actors: Vec<String>,
    pub(crate) servers: ServerPlan,
    /// The options of each actor's initial client, or `None` if the scenario's steps create the clients.
    pub(crate) client: Option<Map<String, Value>>,
    pub(crate) pairing: Pairing,
    /// The languages and variants that have the tested behaviour. Empty if all of them have it.
    pub(crate) languages: Vec<String>,
    /// Whether the scenario tests only the engine, so that `--short` runs it in one language.
    pub(crate) engine_only: bool,
    /// Whether the scenario runs only if `QUORLOCK_LONG` is set.
    pub(crate) long: bool,
    /// Whether locks may remain on the servers after the run.
    pub(crate) leaves_locks: bool,
    /// Whether a failed run is repeated if a pause of the machine was measured during it.
    pub(crate) repeat_if_paused: bool,
    pub(crate) steps: Vec<Step>,
}

/// The servers of a scenario.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ServerPlan {
    #[serde(default = "ServerPlan::kind")]
    pub(crate) kind: String,
    #[serde(default = "ServerPlan::count")]
    pub(crate) count: usize,
    /// Whether the servers keep their data across a restart.
    #[serde(default)]
    pub(crate) durable: bool,
    pub(crate) password: Option<String>,
    /// More lines for the configuration file.
    #[serde(default)]
    pub(crate) config: Vec<String>,
}

impl ServerPlan {
    fn kind() -> String {
        "valkey".to_owned()
    }

    const fn count() -> usize {
        3
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    about: String,
    #[serde(default = "File::one_actor")]
    actors: Vec<String>,
    servers: Option<ServerPlan>,
    client: Option<Map<String, Value>>,
    #[serde(default = "File::yes")]
    connect: bool,
    #[serde(default, rename = "casts")]
    pairing: Pairing,
    #[serde(default)]
    languages: Vec<String>,
    #[serde(default)]
    engine_only: bool,
    #[serde(default)]
    long: bool,
    #[serde(default)]
    leaves_locks: bool,
    #[serde(default)]
    repeat_if_paused: bool,
    steps: Vec<Map<String, Value>>,
}

impl File {
    fn one_actor() -> Vec<String> {
        vec!["one".to_owned()]
    }

    const fn yes() -> bool {
        true
    }
}

impl Case {
    /// Reads one file.
    pub(crate) fn read(path: &Path) -> Result<Case, String> {
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
        let name = path
            .file_stem()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        Case::parse(name, &text).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Parses the contents of a scenario file.
    pub(crate) fn parse(name: String, text: &str) -> Result<Case, String> {
        let file: File = toml::from_str(text).map_err(|error| error.to_string())?;
        let is_known = |name: &&String| {
            let variant = name
                .strip_suffix("-async")
                .or(name.strip_suffix("-blocking"));
            match variant {
                Some(language) => ["rust", "python"].contains(&language),
                None => LANGUAGES.contains(&name.as_str()),
            }
        };
        if let Some(name) = file.languages.iter().find(|name| !is_known(name)) {
            return Err(format!("languages: unknown language or variant {name:?}"));
        }
        let steps = file.steps.into_iter().enumerate().map(|(index, fields)| {
            Step::parse(fields, &file.actors)
                .map_err(|error| format!("step {}: {error}", index + 1))
        });
        let default_servers = || ServerPlan {
            kind: ServerPlan::kind(),
            count: ServerPlan::count(),
            durable: false,
            password: None,
            config: Vec::new(),
        };
        Ok(Case {
            name,
            about: file.about,
            steps: steps.collect::<Result<_, _>>()?,
            servers: file.servers.unwrap_or_else(default_servers),
            client: file.connect.then(|| file.client.unwrap_or_default()),
            pairing: file.pairing,
            languages: file.languages,
            engine_only: file.engine_only,
            long: file.long,
            leaves_locks: file.leaves_locks,
            repeat_if_paused: file.repeat_if_paused,
            actors: file.actors,
        })
    }

    /// Returns whether `variant` takes part in this scenario.
    pub(crate) fn applies_to(&self, variant: &Variant) -> bool {
        let is_listed = |name: &String| *name == variant.name || *name == variant.language;
        self.languages.is_empty() || self.languages.iter().any(is_listed)
    }

    /// Returns a lower bound of the duration, which is used to start long scenarios first.
    pub(crate) fn min_duration_ms(&self) -> u64 {
        self.steps.iter().map(Step::min_duration_ms).sum()
    }
}

/// Reads all scenarios in a directory, sorted by name.
pub(crate) fn read_all(directory: &Path) -> Result<Vec<Case>, String> {
    let entries = std::fs::read_dir(directory)
        .map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|ending| ending == "toml"));
    paths.sort();
    paths.iter().map(|path| Case::read(path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_errors_name_the_invalid_step_or_field() {
        let wrong = |steps: &str| {
            let text = format!("about = 'x'\nactors = ['a', 'b']\nsteps = [\n{steps}\n]");
            Case::parse("x".to_owned(), &text).expect_err("an invalid step")
        };
        assert!(wrong("{ a = 'acquire' },\n{ c = 'release' },").contains("step 2"));
        assert!(wrong("{ a = 'acquire', give = 1 },").contains("give"));
        assert!(wrong("{ a = 'acquire', b = 'release' },").contains("step 1"));
        assert!(wrong("{ a = 'acquire', gives = 1, fails = 'X' },").contains("step 1"));
        assert!(wrong("{ cut = 'some' },").contains("some"));
    }

    #[test]
    fn unknown_language_is_rejected() {
        for name in ["pyhton", "node-async"] {
            let text = format!("about = 'x'\nlanguages = ['c', '{name}']\nsteps = []");
            let error = Case::parse("x".to_owned(), &text).expect_err(name);
            assert!(error.contains(name), "{error}");
        }
    }

    #[test]
    fn every_scenario_parses_and_is_listed_in_the_readme() {
        let cases =
            read_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("cases")).expect("readable");
        let long = read_all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("long"));
        assert!(long.is_ok_and(|long| !long.is_empty()));
        let readme = include_str!("../README.md");
        let table = readme.split("## All scenarios").last().unwrap_or_default();
        for case in &cases {
            let languages = case.languages.join(", ");
            let pairing = match case.pairing {
                _ if !languages.is_empty() => &languages,
                _ if case.engine_only => "engine only",
                Pairing::Rotation => "",
                Pairing::Pairs => "every pair",
                Pairing::Languages => "every language",
            };
            let row = format!(
                "| `{}` | {} | {} | {pairing} |",
                case.name,
                case.about,
                case.actors.len()
            );
            assert!(table.contains(&row), "README.md lacks {row}");
        }
        assert_eq!(
            table.matches("\n| `").count(),
            cases.len(),
            "README.md has a row without a scenario"
        );
    }
}
