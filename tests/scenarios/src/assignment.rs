//! Assigns a language variant to each actor of a scenario, so that every variant takes every role.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;

use crate::case::Case;
use crate::variant::Variant;

/// One scenario, with a variant for each of its actors.
#[derive(Clone)]
pub(crate) struct Run {
    pub(crate) case: Arc<Case>,
    pub(crate) variants: Vec<Variant>,
    /// The name in reports, such as `adopt × node + c`.
    pub(crate) name: String,
}

impl Run {
    fn new(case: &Arc<Case>, variants: Vec<Variant>) -> Run {
        let mut names: Vec<&str> = variants
            .iter()
            .map(|variant| variant.name.as_str())
            .collect();
        names.dedup();
        Run {
            name: format!("{} × {}", case.name, names.join(" + ")),
            case: Arc::clone(case),
            variants,
        }
    }
}

/// How a scenario combines variants. This is the `casts` field of a scenario file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum Pairing {
    /// Every variant takes every role once. The partners change between scenarios, and include the variant itself.
    #[default]
    #[serde(rename = "rotation")]
    Rotation,
    /// Every ordered pair of variants.
    #[serde(rename = "every pair")]
    Pairs,
    /// One run that includes every language.
    #[serde(rename = "every language")]
    Languages,
}

/// Returns all runs, in a deterministic order. With `alone`, all actors of a run use the same variant. With `short`, an
/// `engine_only` scenario uses only the first language.
pub(crate) fn runs(cases: Vec<Case>, variants: &[Variant], alone: bool, short: bool) -> Vec<Run> {
    let mut runs = Vec::new();
    // The offset between the variants of the first two actors. It changes per scenario, so that every pair occurs.
    let mut distances = (0..variants.len()).cycle();
    let first_language = variants.chunk_by(|a, b| a.language == b.language).next();
    for case in cases.into_iter().map(Arc::new) {
        let variants = match first_language {
            Some(variants) if short && case.engine_only => variants,
            _ => variants,
        };
        let listed = variants.iter().filter(|variant| case.applies_to(variant));
        let variants = &listed.cloned().collect::<Vec<_>>();
        if variants.is_empty() {
            continue;
        }
        let actors = case.actors.len();
        let assignments = if alone || actors < 2 {
            assignments_at(0, actors, variants)
        } else {
            match case.pairing {
                Pairing::Rotation => {
                    let distance = distances.next().map_or(0, |next| next % variants.len());
                    assignments_at(distance, actors, variants)
                }
                Pairing::Pairs => (0..variants.len())
                    .flat_map(|distance| assignments_at(distance, actors, variants))
                    .collect(),
                Pairing::Languages => vec![one_of_each(actors, variants)],
            }
        };
        runs.extend(
            assignments
                .into_iter()
                .map(|variants| Run::new(&case, variants)),
        );
    }
    runs
}

/// Reduces the result of [`runs`] to one run per scenario and language. Every language still takes every role.
///
/// The variants of a language, such as `python-async` and `python-blocking`, alternate from one scenario to the next.
pub(crate) fn one_per_language(runs: &[Run], alone: bool) -> Vec<Run> {
    let mut reduced = Vec::new();
    for (index, runs) in runs.chunk_by(|a, b| a.case.name == b.case.name).enumerate() {
        if runs.len() == 1 {
            reduced.extend_from_slice(runs);
            continue;
        }
        let mut by_language = BTreeMap::<&str, Vec<&Variant>>::new();
        for variant in runs.iter().map(|run| &run.variants[0]) {
            by_language
                .entry(&variant.language)
                .or_default()
                .push(variant);
        }
        let variants: Vec<Variant> = by_language
            .values()
            .map(|variants| variants[index % variants.len()].clone())
            .collect();
        // Unless `alone` is set, the first two roles go to different languages.
        let distance = match variants.len() - 1 {
            others if others > 0 && !alone => 1 + index % others,
            _ => 0,
        };
        let case = &runs[0].case;
        let assignments = assignments_at(distance, case.actors.len(), &variants);
        reduced.extend(
            assignments
                .into_iter()
                .map(|variants| Run::new(case, variants)),
        );
    }
    reduced
}

/// Returns one assignment for each variant in the first role. The second role goes to the variant `distance` positions
/// later, and further roles to the following variants. With a distance of 0, all roles use the same variant.
fn assignments_at(distance: usize, actors: usize, variants: &[Variant]) -> Vec<Vec<Variant>> {
    let count = variants.len();
    let assignment = |first: usize| {
        let others = (0..count)
            .map(|step| (first + distance + step) % count)
            .filter(|other| *other != first)
            .cycle();
        let alone = std::iter::repeat(first);
        let indices: Vec<usize> = match distance {
            0 => alone.take(actors).collect(),
            _ => std::iter::once(first).chain(others).take(actors).collect(),
        };
        indices
            .into_iter()
            .map(|index| variants[index].clone())
            .collect()
    };
    (0..count).map(assignment).collect()
}

/// Assigns one variant of each language to the actors, in turn.
fn one_of_each(actors: usize, variants: &[Variant]) -> Vec<Variant> {
    let by_language: BTreeMap<&str, &Variant> = variants
        .iter()
        .map(|variant| (variant.language.as_str(), variant))
        .collect();
    let assignment = by_language.values().copied().cycle().take(actors);
    assignment.cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn variant(name: &str) -> Variant {
        Variant {
            name: name.to_owned(),
            language: name[..1].to_owned(),
            command: Vec::new(),
            cannot: Vec::new(),
        }
    }

    fn case(name: &str, actors: usize, pairing: Pairing) -> Case {
        Case {
            name: name.to_owned(),
            about: String::new(),
            actors: (0..actors).map(|actor| format!("a{actor}")).collect(),
            servers: toml::from_str("").expect("defaults"),
            client: None,
            pairing,
            languages: Vec::new(),
            engine_only: false,
            long: false,
            leaves_locks: false,
            repeat_if_paused: false,
            steps: Vec::new(),
        }
    }

    #[test]
    fn scenario_with_languages_runs_only_in_those() {
        let variants = ["a", "b", "c"].map(variant);
        let names_for = |languages: &[&str]| -> Vec<String> {
            let limited = Case {
                languages: languages.iter().map(|name| (*name).to_owned()).collect(),
                ..case("x", 2, Pairing::Rotation)
            };
            let runs = runs(vec![limited], &variants, true, false);
            runs.into_iter().map(|run| run.name).collect()
        };
        assert_eq!(names_for(&["a", "c"]), ["x × a", "x × c"]);
        assert!(names_for(&["d"]).is_empty());
    }

    #[test]
    fn rotation_gives_every_variant_every_role_and_every_partner() {
        let variants = ["a", "b", "c", "d", "e", "f"].map(variant);
        let cases = (0..6)
            .map(|index| case(&index.to_string(), 4, Pairing::Rotation))
            .collect();
        let runs = runs(cases, &variants, false, false);
        assert_eq!(runs.len(), 36);
        let pairs: BTreeSet<_> = runs
            .iter()
            .map(|run| (&run.variants[0].name, &run.variants[1].name))
            .collect();
        assert_eq!(pairs.len(), 36);
        for runs in runs.chunks(6) {
            for role in 0..4 {
                let names: BTreeSet<_> = runs.iter().map(|run| &run.variants[role].name).collect();
                assert_eq!(names.len(), 6, "role {role} of {}", runs[0].name);
            }
        }
        for run in &runs[6..] {
            let names: BTreeSet<_> = run.variants.iter().map(|variant| &variant.name).collect();
            assert_eq!(names.len(), 4, "{}", run.name);
        }
    }

    #[test]
    fn reduced_runs_give_every_role_to_every_language_and_use_every_variant() {
        let variants = ["a1", "a2", "b1", "b2", "c", "d"].map(variant);
        let cases = vec![
            case("x", 4, Pairing::Rotation),
            case("y", 2, Pairing::Pairs),
        ];
        let reduced = one_per_language(&runs(cases, &variants, false, true), false);
        assert_eq!(reduced.len(), 8);
        for runs in reduced.chunks(4) {
            for role in 0..runs[0].variants.len() {
                let languages: BTreeSet<_> = runs
                    .iter()
                    .map(|run| &run.variants[role].language)
                    .collect();
                assert_eq!(languages.len(), 4, "role {role} of {}", runs[0].name);
            }
        }
        let used: BTreeSet<_> = reduced.iter().map(|run| &run.variants[0].name).collect();
        assert_eq!(used.len(), variants.len());
    }

    #[test]
    fn short_runs_engine_only_scenarios_in_the_first_language() {
        let variants = ["a1", "a2", "b"].map(variant);
        let names = |short: bool| -> Vec<String> {
            let marked = Case {
                engine_only: true,
                ..case("y", 2, Pairing::Rotation)
            };
            let cases = vec![case("x", 2, Pairing::Rotation), marked];
            let runs = runs(cases, &variants, false, short).into_iter();
            runs.map(|run| run.name).collect()
        };
        assert_eq!(
            names(true),
            ["x × a1", "x × a2", "x × b", "y × a1 + a2", "y × a2 + a1"]
        );
        assert_eq!(names(false).len(), 6);
    }

    #[test]
    fn each_pairing_produces_the_expected_runs() {
        let variants = ["a1", "a2", "b"].map(variant);
        let cases = || {
            vec![
                case("x", 1, Pairing::Rotation),
                case("y", 2, Pairing::Pairs),
                case("z", 3, Pairing::Languages),
            ]
        };
        let names = |alone: bool| -> Vec<String> {
            let runs = runs(cases(), &variants, alone, false).into_iter();
            runs.map(|run| run.name).collect()
        };
        assert_eq!(names(false).len(), 3 + 9 + 1);
        for name in ["x × b", "y × b + a1", "y × b", "z × a2 + b + a2"] {
            assert!(names(false).iter().any(|run| run == name), "{name}");
        }
        assert_eq!(names(true).len(), 9);
        assert!(names(true).iter().all(|run| !run.contains('+')));
    }
}
