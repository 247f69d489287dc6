//! Who plays whom: every player plays every role of every scenario, with each other one in turn.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;

use crate::case::Case;
use crate::player::Player;

/// One scenario, with a player for each of its actors.
#[derive(Clone)]
pub(crate) struct Run {
    pub(crate) case: Arc<Case>,
    pub(crate) cast: Vec<Player>,
    /// `name × players`
    pub(crate) name: String,
}

impl Run {
    fn new(case: &Arc<Case>, cast: Vec<Player>) -> Run {
        let mut names: Vec<&str> = cast.iter().map(|player| player.name.as_str()).collect();
        names.dedup();
        Run {
            name: format!("{} × {}", case.name, names.join(" + ")),
            case: Arc::clone(case),
            cast,
        }
    }
}

/// Who meets whom in a scenario.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub(crate) enum Casts {
    /// Every player plays every role once, beside players that are another each time: also itself.
    #[default]
    #[serde(rename = "rotation")]
    Rotation,
    /// Every ordered pair of players.
    #[serde(rename = "every pair")]
    Pairs,
    /// One run, with as many languages in it as there are.
    #[serde(rename = "every language")]
    Languages,
}

/// Every run there is, the order fixed by scenarios and players alone. `alone` leaves nobody beside
/// themselves, for who looks at one driver. With `short`, an `engine_only` scenario uses only the first language.
pub(crate) fn runs(cases: Vec<Case>, players: &[Player], alone: bool, short: bool) -> Vec<Run> {
    let mut runs = Vec::new();
    // How far apart the first two of a cast are; over all scenarios everybody meets everybody.
    let mut distances = (0..players.len()).cycle();
    let first_language = players.chunk_by(|a, b| a.language == b.language).next();
    for case in cases.into_iter().map(Arc::new) {
        let players = match first_language {
            Some(players) if short && case.engine_only => players,
            _ => players,
        };
        let actors = case.actors.len();
        let casts = if alone || actors < 2 {
            casts_at(0, actors, players)
        } else {
            match case.casts {
                Casts::Rotation => {
                    let distance = distances.next().map_or(0, |next| next % players.len());
                    casts_at(distance, actors, players)
                }
                Casts::Pairs => (0..players.len())
                    .flat_map(|distance| casts_at(distance, actors, players))
                    .collect(),
                Casts::Languages => vec![one_of_each(actors, players)],
            }
        };
        runs.extend(casts.into_iter().map(|cast| Run::new(&case, cast)));
    }
    runs
}

/// Reduces the result of [`runs`] to one run per scenario and language. Every language still takes every role.
///
/// The players of a language, such as `python-async` and `python-blocking`, alternate from one scenario to the next.
pub(crate) fn one_per_language(runs: &[Run], alone: bool) -> Vec<Run> {
    let mut reduced = Vec::new();
    for (index, runs) in runs.chunk_by(|a, b| a.case.name == b.case.name).enumerate() {
        if runs.len() == 1 {
            reduced.extend_from_slice(runs);
            continue;
        }
        let mut by_language = BTreeMap::<&str, Vec<&Player>>::new();
        for player in runs.iter().map(|run| &run.cast[0]) {
            by_language
                .entry(&player.language)
                .or_default()
                .push(player);
        }
        let players: Vec<Player> = by_language
            .values()
            .map(|players| players[index % players.len()].clone())
            .collect();
        // Unless `alone` is set, the first two roles go to different languages.
        let distance = match players.len() - 1 {
            others if others > 0 && !alone => 1 + index % others,
            _ => 0,
        };
        let case = &runs[0].case;
        let casts = casts_at(distance, case.actors.len(), &players);
        reduced.extend(casts.into_iter().map(|cast| Run::new(case, cast)));
    }
    reduced
}

/// A cast for each player in the first role. The second role is played by whoever stands so far behind, and the
/// others by those who follow; at no distance all are the same.
fn casts_at(distance: usize, actors: usize, players: &[Player]) -> Vec<Vec<Player>> {
    let count = players.len();
    let cast = |first: usize| {
        let others = (0..count)
            .map(|step| (first + distance + step) % count)
            .filter(|other| *other != first)
            .cycle();
        let alone = std::iter::repeat(first);
        let cast: Vec<usize> = match distance {
            0 => alone.take(actors).collect(),
            _ => std::iter::once(first).chain(others).take(actors).collect(),
        };
        cast.into_iter()
            .map(|index| players[index].clone())
            .collect()
    };
    (0..count).map(cast).collect()
}

/// A player of each language, in turn.
fn one_of_each(actors: usize, players: &[Player]) -> Vec<Player> {
    let by_language: BTreeMap<&str, &Player> = players
        .iter()
        .map(|player| (player.language.as_str(), player))
        .collect();
    let cast = by_language.values().copied().cycle().take(actors);
    cast.cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn player(name: &str) -> Player {
        Player {
            name: name.to_owned(),
            language: name[..1].to_owned(),
            command: Vec::new(),
            cannot: Vec::new(),
        }
    }

    fn case(name: &str, actors: usize, casts: Casts) -> Case {
        Case {
            name: name.to_owned(),
            about: String::new(),
            actors: (0..actors).map(|actor| format!("a{actor}")).collect(),
            servers: toml::from_str("").expect("defaults"),
            client: None,
            casts,
            engine_only: false,
            long: false,
            leaves_locks: false,
            repeat_if_paused: false,
            steps: Vec::new(),
        }
    }

    #[test]
    fn everybody_plays_every_role_and_meets_everybody() {
        let players = ["a", "b", "c", "d", "e", "f"].map(player);
        let cases = (0..6)
            .map(|index| case(&index.to_string(), 4, Casts::Rotation))
            .collect();
        let runs = runs(cases, &players, false, false);
        assert_eq!(runs.len(), 36);
        let met: BTreeSet<_> = runs
            .iter()
            .map(|run| (&run.cast[0].name, &run.cast[1].name))
            .collect();
        assert_eq!(met.len(), 36);
        for runs in runs.chunks(6) {
            for role in 0..4 {
                let names: BTreeSet<_> = runs.iter().map(|run| &run.cast[role].name).collect();
                assert_eq!(names.len(), 6, "role {role} of {}", runs[0].name);
            }
        }
        for run in &runs[6..] {
            let names: BTreeSet<_> = run.cast.iter().map(|player| &player.name).collect();
            assert_eq!(names.len(), 4, "{}", run.name);
        }
    }

    #[test]
    fn reduced_runs_give_every_role_to_every_language_and_use_every_player() {
        let players = ["a1", "a2", "b1", "b2", "c", "d"].map(player);
        let cases = vec![case("x", 4, Casts::Rotation), case("y", 2, Casts::Pairs)];
        let reduced = one_per_language(&runs(cases, &players, false, true), false);
        assert_eq!(reduced.len(), 8);
        for runs in reduced.chunks(4) {
            for role in 0..runs[0].cast.len() {
                let languages: BTreeSet<_> =
                    runs.iter().map(|run| &run.cast[role].language).collect();
                assert_eq!(languages.len(), 4, "role {role} of {}", runs[0].name);
            }
        }
        let used: BTreeSet<_> = reduced.iter().map(|run| &run.cast[0].name).collect();
        assert_eq!(used.len(), players.len());
    }

    #[test]
    fn short_runs_engine_only_scenarios_in_the_first_language() {
        let players = ["a1", "a2", "b"].map(player);
        let names = |short: bool| -> Vec<String> {
            let marked = Case {
                engine_only: true,
                ..case("y", 2, Casts::Rotation)
            };
            let cases = vec![case("x", 2, Casts::Rotation), marked];
            let runs = runs(cases, &players, false, short).into_iter();
            runs.map(|run| run.name).collect()
        };
        assert_eq!(
            names(true),
            ["x × a1", "x × a2", "x × b", "y × a1 + a2", "y × a2 + a1"]
        );
        assert_eq!(names(false).len(), 6);
    }

    #[test]
    fn one_actor_is_one_run_per_player_and_pairs_are_all() {
        let players = ["a1", "a2", "b"].map(player);
        let cases = || {
            vec![
                case("x", 1, Casts::Rotation),
                case("y", 2, Casts::Pairs),
                case("z", 3, Casts::Languages),
            ]
        };
        let names = |alone: bool| -> Vec<String> {
            let runs = runs(cases(), &players, alone, false).into_iter();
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
