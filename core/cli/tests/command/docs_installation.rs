//! Checks the installation and `make` commands of the Markdown pages without running them.
//!
//! These commands need the network or take minutes. The checks confirm that their targets, packages and paths exist in
//! this repository. `$CLONE` is empty here, so a path in the clone starts with `/`.

use std::collections::BTreeSet;

use quorlock_test_support::{read_source, repository, source_files};

/// The tools that `docs.rs` records instead of running.
pub(crate) const RECORDED_TOOLS: [&str; 7] = ["cargo", "docker", "git", "make", "npm", "pip", "uv"];

/// The names that the repository defines or depends on.
pub(crate) struct Project {
    makefiles: String,
    cargo_names: BTreeSet<String>,
    npm_names: BTreeSet<String>,
    python_names: BTreeSet<String>,
}

/// Returns `Err` with a message about `name` unless `exists` is true.
fn require(exists: bool, name: &str) -> Result<(), String> {
    match exists {
        true => Ok(()),
        false => Err(format!("the repository does not have {name:?}")),
    }
}

impl Project {
    pub(crate) fn read() -> Project {
        let files = source_files();
        let concatenate = |suffixes: &[&str]| -> String {
            let matches = |path: &&String| suffixes.iter().any(|suffix| path.ends_with(suffix));
            files.iter().filter(matches).map(read_source).collect()
        };
        let names = |suffixes: &[&str]| {
            let is_separator = |c: char| !c.is_alphanumeric() && !"@/_-".contains(c);
            let text = concatenate(suffixes);
            text.split(is_separator).map(str::to_owned).collect()
        };
        Project {
            makefiles: concatenate(&["Makefile", ".mk"]),
            cargo_names: names(&["Cargo.toml"]),
            npm_names: names(&["package.json"]),
            python_names: names(&["pyproject.toml", "requirements.txt", "requirements-dev.txt"]),
        }
    }

    /// Checks one command. `words` starts with the tool's name.
    pub(crate) fn check(&self, words: &[&str]) -> Result<(), String> {
        match words {
            ["make", "-C", "" | "quorlock", rest @ ..] | ["make", rest @ ..] => rest
                .iter()
                .try_for_each(|word| self.check_make_argument(word)),
            ["git", "clone", url] => require(*url == env!("CARGO_PKG_REPOSITORY"), url),
            ["docker", "compose", "up" | "down", ..] => check_path("docs/operations/compose.yaml"),
            ["npm", "init", "--yes"] => Ok(()),
            ["npm", "install", rest @ ..] => check_packages(rest, &self.npm_names),
            ["pip", "install", rest @ ..] | ["uv", "add", rest @ ..] => {
                check_packages(rest, &self.python_names)
            }
            ["cargo", "add" | "install", rest @ ..] => check_packages(rest, &self.cargo_names),
            ["cargo", "build" | "run" | "test", rest @ ..] => {
                let selections = rest
                    .windows(2)
                    .filter(|pair| ["-p", "--bin"].contains(&pair[0]));
                let names: Vec<&str> = selections.map(|pair| pair[1]).collect();
                check_packages(&names, &self.cargo_names)
            }
            _ => Err(
                "this command cannot be checked, so its block needs a dedicated test".to_owned(),
            ),
        }
    }

    fn check_make_argument(&self, word: &str) -> Result<(), String> {
        let exists = match word.split_once('=') {
            Some((variable, _)) => [')', ':']
                .iter()
                .any(|end| self.makefiles.contains(&format!("$({variable}{end}"))),
            None => self.makefiles.contains(&format!("\n{word}:")),
        };
        require(exists, word)
    }
}

fn check_path(path: &str) -> Result<(), String> {
    let path = path.trim_start_matches('/');
    require(repository().join(path).exists(), path)
}

/// Checks that each argument is a flag, the repository's URL, a path in the repository, or one of `known`.
fn check_packages(arguments: &[&str], known: &BTreeSet<String>) -> Result<(), String> {
    // Splits `quorlock[celery,rq] @ URL#subdirectory=PATH` into its parts.
    let parts = arguments
        .iter()
        .flat_map(|word| word.split([' ', '[', ']', ',', '#']));
    for part in parts.filter(|part| !["", "@"].contains(part) && !part.starts_with('-')) {
        if part.contains("://") {
            let url = part.trim_start_matches("git+");
            let url = url.split_once('@').map_or(url, |(url, _commit)| url);
            let own = ["file://", "file://localhost", env!("CARGO_PKG_REPOSITORY")];
            require(own.contains(&url), url)?;
        } else if let Some(path) = part.strip_prefix("subdirectory=") {
            check_path(path)?;
        } else if part.contains('/') && !part.starts_with('@') {
            check_path(part)?;
        } else {
            let versioned = part.rsplit_once('@').filter(|(name, _)| !name.is_empty());
            let name = versioned.map_or(part, |(name, _)| name);
            require(known.contains(name), name)?;
        }
    }
    Ok(())
}

#[test]
fn misspelled_targets_and_packages_are_rejected() {
    let project = Project::read();
    for command in [
        "make tset",
        "make install PREFX=/opt",
        "pip install quorlock[cellery]",
        "npm install quorlok@1",
        "cargo install --path core/command",
        "cargo run -p quorlock-simulation --bin simulator",
        "git clone https://github.com/quorlock/quorlok",
        "pip install /bindings-pyton",
        "npm install git+file:///elsewhere",
        "npm publish",
    ] {
        let words: Vec<&str> = command.split(' ').collect();
        assert!(project.check(&words).is_err(), "{command}");
    }
}
