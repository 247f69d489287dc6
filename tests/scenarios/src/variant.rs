//! Finds the language variants, such as `python-async`, that the `driver.toml` files define.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use serde::Deserialize;
use std::collections::BTreeMap;

/// The supported languages. The suite fails if a selected language has no driver.
pub(crate) const LANGUAGES: [&str; 4] = ["rust", "python", "node", "c"];

/// One API of one language, and the command that starts its driver.
#[derive(Debug, Clone)]
pub(crate) struct Variant {
    /// Such as `python-async`.
    pub(crate) name: String,
    pub(crate) language: String,
    /// The program and its arguments, relative to the repository root.
    pub(crate) command: Vec<String>,
    /// Rows of the vectors that the language cannot express.
    pub(crate) cannot: Vec<String>,
}

/// `drivers/<language>/driver.toml`
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Manifest {
    /// The command that builds the driver and its binding.
    build: String,
    /// The files that the build produces.
    needs: Vec<String>,
    #[serde(default)]
    cannot: Vec<String>,
    #[serde(rename = "players")]
    variants: BTreeMap<String, Vec<String>>,
}

/// Returns the repository root.
pub(crate) fn root() -> &'static Path {
    static ROOT: OnceLock<PathBuf> = OnceLock::new();
    ROOT.get_or_init(|| {
        let here = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        here.canonicalize().unwrap_or(here)
    })
}

/// Returns the selected variants in a fixed order, and an error message for each unavailable driver.
pub(crate) fn variants(wanted: Option<&[String]>) -> (Vec<Variant>, Vec<String>) {
    let (mut variants, mut missing) = (Vec::new(), Vec::new());
    let is_wanted = |name: &str| wanted.is_none_or(|wanted| wanted.iter().any(|want| want == name));
    for language in LANGUAGES {
        let of_language = |name: &str| name.split('-').next() == Some(language);
        let asked = wanted.is_none_or(|wanted| wanted.iter().any(|name| of_language(name)));
        if !asked {
            continue;
        }
        match variants_of(language) {
            Ok(found) => {
                variants.extend(
                    found
                        .into_iter()
                        .filter(|variant| is_wanted(language) || is_wanted(&variant.name)),
                );
            }
            Err(message) => missing.push(format!("{language}: {message}")),
        }
    }
    for name in wanted.unwrap_or_default() {
        let known = LANGUAGES.contains(&name.as_str())
            || variants.iter().any(|variant| variant.name == *name);
        if !known && missing.is_empty() {
            missing.push(format!("{name}: no such language or player"));
        }
    }
    (variants, missing)
}

fn variants_of(language: &str) -> Result<Vec<Variant>, String> {
    let path = root()
        .join("tests/scenarios/drivers")
        .join(language)
        .join("driver.toml");
    let text = std::fs::read_to_string(&path)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let manifest: Manifest =
        toml::from_str(&text).map_err(|error| format!("{}: {error}", path.display()))?;
    for need in &manifest.needs {
        if !root().join(need).exists() {
            return Err(format!("{need} is missing. Run `{}`", manifest.build));
        }
    }
    let variant = |(name, command): (&String, &Vec<String>)| Variant {
        name: name.clone(),
        language: language.to_owned(),
        command: command.clone(),
        cannot: manifest.cannot.clone(),
    };
    Ok(manifest.variants.iter().map(variant).collect())
}
