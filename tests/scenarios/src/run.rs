//! One scenario, played.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorlock_test_support::try_repeat_if_paused;
use serde_json::{Map, Value, json};

use crate::cast::Run;
use crate::counting::Counting;
use crate::defaults::{complete, past_ms};
use crate::driver::{Call, Driver, PATIENCE, Reply};
use crate::matcher::differences;
use crate::secrets::leaks;
use crate::step::{Answer, Ask, Deed, Expect, Step};
use crate::transcript::Transcript;
use crate::troupe::Troupe;
use crate::variables::Variables;
use crate::vectors;
use crate::world::{Pool, World};

/// How long what is given back may take to go, over connections that must be made anew.
const TIDY: Duration = Duration::from_secs(8);

/// How often something is asked again that is to come true.
const AGAIN: Duration = Duration::from_millis(20);

/// What became of a run.
pub(crate) struct Outcome {
    pub(crate) name: String,
    pub(crate) failure: Option<String>,
    pub(crate) took: Duration,
    pub(crate) transcript: Arc<Transcript>,
}

/// Plays one run. A panic, such as of a server that cannot be paused, is this run's failure and nobody else's.
pub(crate) fn play(run: &Run, pool: &Pool, troupe: &Troupe) -> Outcome {
    let began = Instant::now();
    let transcript = Arc::new(Transcript::new());
    let once = || {
        let played = catch_unwind(AssertUnwindSafe(|| play_on(run, pool, troupe, &transcript)));
        played.unwrap_or_else(|_| Err("the scenario runner panicked".to_owned()))
    };
    let failure = match run.case.repeat_if_paused {
        true => try_repeat_if_paused(&run.name, once).err(),
        false => once().err(),
    };
    Outcome {
        name: run.name.clone(),
        failure,
        took: began.elapsed(),
        transcript,
    }
}

fn play_on(
    run: &Run,
    pool: &Pool,
    troupe: &Troupe,
    transcript: &Arc<Transcript>,
) -> Result<(), String> {
    let mut stage = Stage {
        run,
        world: World::make(&run.case.servers, pool)?,
        transcript: Arc::clone(transcript),
        drivers: HashMap::new(),
        clients: Vec::new(),
        gone: Vec::new(),
        calls: HashMap::new(),
        variables: Variables::default(),
        counting: None,
    };
    stage.play(troupe)?;
    let Stage {
        world,
        drivers,
        gone,
        ..
    } = stage;
    no_secret(run, transcript)?;
    for (actor, driver) in drivers {
        if !gone.contains(&actor) {
            troupe.take_back(driver)?;
        }
    }
    world.give_back(pool);
    Ok(())
}

fn no_secret(run: &Run, transcript: &Transcript) -> Result<(), String> {
    let passwords: Vec<&str> = run
        .case
        .servers
        .password
        .iter()
        .map(String::as_str)
        .collect();
    let leaks = leaks(&transcript.lines(), &passwords);
    if leaks.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "the output contains secrets:\n  {}",
            leaks.join("\n  ")
        ))
    }
}

struct Stage<'a> {
    run: &'a Run,
    world: World,
    transcript: Arc<Transcript>,
    drivers: HashMap<String, Arc<Driver>>,
    /// Which actors have which clients.
    clients: Vec<(String, Value)>,
    /// Actors whose process has ended, as the scenario wants it.
    gone: Vec<String>,
    calls: HashMap<(String, String), Call>,
    variables: Variables,
    counting: Option<Counting>,
}

impl Stage<'_> {
    fn play(&mut self, troupe: &Troupe) -> Result<(), String> {
        self.prepare(troupe)?;
        for (index, step) in self.run.case.steps.iter().enumerate() {
            self.take(step)
                .map_err(|error| format!("step {}: {error}", index + 1))?;
        }
        self.finish()
            .map_err(|error| format!("during cleanup: {error}"))
    }

    fn prepare(&mut self, troupe: &Troupe) -> Result<(), String> {
        for (name, value) in self.world.addresses() {
            self.variables.set(name, value);
        }
        let past_ms = past_ms();
        self.variables.set("past_ms", past_ms.into());
        self.variables.set("other_past_ms", (past_ms + 1).into());
        let case = &self.run.case;
        for (actor, player) in case.actors.iter().zip(&self.run.cast) {
            let driver = troupe.hire(actor, player, &self.transcript)?;
            self.variables
                .set(format!("{actor}.language"), player.language.clone().into());
            self.variables
                .set(format!("{actor}.pid"), driver.pid().as_raw().into());
            self.drivers.insert(actor.clone(), driver);
        }
        for actor in &case.actors {
            let driver = self.driver(actor)?;
            let hello = driver.ask("hello", Map::new())?;
            let language = hello
                .result
                .as_ref()
                .ok()
                .and_then(|hello| hello["language"].as_str());
            if language != Some(driver.player.language.as_str()) {
                return Err(format!(
                    "the driver of {actor} did not report the language {}: {hello:?}",
                    driver.player.language
                ));
            }
            if let Some(options) = &case.client {
                let mut fields = Map::new();
                fields.insert(
                    "options".to_owned(),
                    self.variables.fill_in_fields(options)?.into(),
                );
                let connect = Ask {
                    actor: actor.clone(),
                    call: "connect".to_owned(),
                    fields,
                    expect: Expect {
                        answer: Answer::Gives("?any".into()),
                        saves: Map::new(),
                        takes_ms: None,
                    },
                    starts: None,
                    eventually: false,
                };
                self.ask(&connect)?;
            }
        }
        Ok(())
    }

    fn take(&mut self, step: &Step) -> Result<(), String> {
        match step {
            Step::Ask(ask) => self.ask(ask),
            Step::Await {
                actor,
                call,
                expect,
            } => {
                let begun = self.calls.remove(&(actor.clone(), call.clone()));
                let begun = begun
                    .ok_or_else(|| format!("{actor} has not started a call named {call:?}"))?;
                let reply = self.driver(actor)?.reply(begun, PATIENCE)?;
                self.judge(&format!("{actor} {call}"), expect, &reply)
            }
            Step::Waits { actor, call } => {
                let begun = self.calls.get(&(actor.clone(), call.clone()));
                let begun = begun
                    .ok_or_else(|| format!("{actor} has not started a call named {call:?}"))?;
                if self.driver(actor)?.has_answered(*begun) {
                    let reply = self.driver(actor)?.reply(*begun, PATIENCE)?;
                    return Err(format!(
                        "{actor} {call} should still be waiting, but returned {:?}",
                        reply.result
                    ));
                }
                Ok(())
            }
            Step::Nodes { fault, nodes } => {
                self.transcript
                    .note("runner:", &format!("{fault:?} {nodes:?}"));
                self.world.strike(*fault, nodes)
            }
            Step::Command {
                words,
                nodes,
                gives,
                eventually,
            } => {
                let words: Result<Vec<String>, String> = words
                    .iter()
                    .map(|word| self.variables.fill_in(word).map(|word| as_word(&word)))
                    .collect();
                let words = words?;
                let expected = gives
                    .as_ref()
                    .map(|gives| self.variables.fill_in(gives))
                    .transpose()?;
                self.transcript.note("runner:", &words.join(" "));
                self.until(*eventually, || {
                    let said = self.world.command(&words, nodes)?;
                    match &expected {
                        Some(expected) => {
                            fits(&words.join(" "), &json!({ "each": expected }), &json!(said))
                        }
                        None => Ok(()),
                    }
                })
            }
            Step::Process { deed, actor } => {
                self.transcript
                    .note("runner:", &format!("{deed:?} {actor}"));
                let driver = self.driver(actor)?;
                match deed {
                    Deed::Stop => driver.stop(),
                    Deed::Continue => driver.go_on(),
                    Deed::Kill => {
                        driver.kill();
                        self.gone.push(actor.clone());
                        Ok(())
                    }
                }
            }
            Step::Ended { actor, code } => {
                let status = self.driver(actor)?.end(PATIENCE)?;
                self.gone.push(actor.clone());
                fits(
                    &format!("exit code of {actor}"),
                    code,
                    &json!(status.code()),
                )
            }
            Step::Sleep { ms } => {
                std::thread::sleep(Duration::from_millis(*ms));
                Ok(())
            }
            Step::NothingLeft => self.nothing_left(),
            Step::Vectors { actor, file } => vectors::play(&*self.driver(actor)?, file),
            Step::Count { actors, lock } => {
                let drivers = actors
                    .iter()
                    .map(|actor| self.driver(actor))
                    .collect::<Result<_, _>>()?;
                self.counting = Some(Counting::begin(drivers, lock));
                Ok(())
            }
            Step::Crowd {
                actors,
                resource,
                crowd,
            } => {
                let drivers: Vec<_> = actors
                    .iter()
                    .map(|actor| self.driver(actor))
                    .collect::<Result<_, _>>()?;
                let told = crowd.play(&drivers, resource)?;
                self.transcript.note("runner:", &told);
                Ok(())
            }
            Step::OneWins {
                actors,
                call,
                others,
                or_none,
            } => {
                let winners = self.winners(actors, call, others)?;
                if winners.len() == 1 || (*or_none && winners.is_empty()) {
                    return Ok(());
                }
                Err(format!(
                    "expected one call to succeed, but {} of {} did: {winners:?}",
                    winners.len(),
                    actors.len()
                ))
            }
            Step::Repeat { times, steps } => {
                for time in 1..=*times {
                    for (index, step) in steps.iter().enumerate() {
                        self.take(step).map_err(|error| {
                            format!("iteration {time}, step {}: {error}", index + 1)
                        })?;
                    }
                }
                Ok(())
            }
            Step::Counted { each } => {
                let counting = self
                    .counting
                    .take()
                    .ok_or("`counted` needs an earlier `count` step")?;
                let told = counting.end(*each)?;
                self.transcript.note("runner:", &told);
                Ok(())
            }
        }
    }

    fn ask(&mut self, ask: &Ask) -> Result<(), String> {
        let driver = self.driver(&ask.actor)?;
        let fields = self.complete(ask)?;
        if ask.call == "connect" {
            self.clients
                .push((ask.actor.clone(), fields["client"].clone()));
        }
        let what = format!("{} {}", ask.actor, ask.call);
        if ask.call == "exit" {
            return driver.send("exit", fields).map(drop);
        }
        if let Some(name) = &ask.starts {
            let call = driver.send(&ask.call, fields)?;
            self.calls.insert((ask.actor.clone(), name.clone()), call);
            return Ok(());
        }
        self.until(ask.eventually, || {
            let reply = driver.ask(&ask.call, fields.clone())?;
            self.judge(&what, &ask.expect, &reply)
        })
    }

    /// Who of these got what they began to ask for; the others failed with the code `others`.
    fn winners(
        &mut self,
        actors: &[String],
        call: &str,
        others: &Value,
    ) -> Result<Vec<String>, String> {
        let mut winners = Vec::new();
        for actor in actors {
            let begun = self.calls.remove(&(actor.clone(), call.to_owned()));
            let begun =
                begun.ok_or_else(|| format!("{actor} has not started a call named {call:?}"))?;
            match self.driver(actor)?.reply(begun, PATIENCE)?.result {
                Ok(_) => winners.push(actor.clone()),
                Err(error) => fits(
                    &format!("{actor} {call}"),
                    &json!({ "code": others }),
                    &error,
                )?,
            }
        }
        Ok(winners)
    }

    /// The request with what scenarios need not say.
    fn complete(&self, ask: &Ask) -> Result<Map<String, Value>, String> {
        let mut fields = self.variables.fill_in_fields(&ask.fields)?;
        if ask.call == "cancel" {
            let name = fields
                .get("call")
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned();
            let call = self.calls.get(&(ask.actor.clone(), name));
            let call = call.ok_or("cannot cancel a call that was not started")?;
            fields.insert("call".to_owned(), call.id.into());
        }
        complete(&ask.call, &mut fields, self.world.urls());
        Ok(fields)
    }

    fn judge(&self, what: &str, expect: &Expect, reply: &Reply) -> Result<(), String> {
        let (expected, said) = match (&expect.answer, &reply.result) {
            (Answer::Gives(expected), Ok(said)) | (Answer::Fails(expected), Err(said)) => {
                (expected, said)
            }
            (Answer::Gives(_), Err(error)) => return Err(format!("{what} failed: {error}")),
            (Answer::Fails(expected), Ok(said)) => {
                return Err(format!(
                    "{what} should fail with {expected}, but returned {said}"
                ));
            }
        };
        fits(what, &self.variables.fill_in(expected)?, said)?;
        if let Some(takes) = &expect.takes_ms {
            let took = u64::try_from(reply.took.as_millis()).unwrap_or(u64::MAX);
            fits(
                &format!("duration of {what} in ms"),
                &self.variables.fill_in(takes)?,
                &took.into(),
            )?;
        }
        for (name, path) in &expect.saves {
            let path = path.as_str().unwrap_or_default();
            let pointer: String = path
                .split_terminator('.')
                .map(|part| format!("/{part}"))
                .collect();
            let part = said.pointer(&pointer).cloned();
            self.variables.set(name, part.unwrap_or_default());
        }
        Ok(())
    }

    /// Once, or until it is true.
    fn until(
        &self,
        eventually: bool,
        check: impl Fn() -> Result<(), String>,
    ) -> Result<(), String> {
        let limit = Instant::now() + PATIENCE;
        loop {
            match check() {
                Err(_) if eventually && Instant::now() < limit => std::thread::sleep(AGAIN),
                done => return done,
            }
        }
    }

    /// Every client is closed, as a program would before it ends, and nothing is left behind.
    fn finish(&mut self) -> Result<(), String> {
        if self.counting.is_some() {
            return Err("`count` needs a later `counted` step".to_owned());
        }
        self.world.heal();
        let living = self
            .clients
            .iter()
            .filter(|(actor, _)| !self.gone.contains(actor));
        let mut closing = Vec::new();
        for (actor, client) in living {
            let fields = json!({ "client": client, "limit_ms": 1000 });
            let driver = self.driver(actor)?;
            let call = driver.send("close", fields.as_object().cloned().unwrap_or_default())?;
            closing.push((driver, call));
        }
        for (driver, call) in closing {
            let closed = driver.reply(call, PATIENCE)?.result;
            closed.map_err(|error| {
                format!("{} failed to close its client: {error}", driver.actor())
            })?;
        }
        for driver in self.drivers.values() {
            if let Some(line) = driver.noise().first() {
                return Err(format!(
                    "{} wrote an invalid reply to standard output: {line}",
                    driver.actor()
                ));
            }
        }
        if self.run.case.leaves_locks {
            Ok(())
        } else {
            self.nothing_left()
        }
    }

    fn nothing_left(&self) -> Result<(), String> {
        let left = self.world.leftovers(TIDY);
        if left.is_empty() {
            Ok(())
        } else {
            Err(format!("keys remain on the servers: {left:?}"))
        }
    }

    fn driver(&self, actor: &str) -> Result<Arc<Driver>, String> {
        self.drivers
            .get(actor)
            .cloned()
            .ok_or_else(|| format!("unknown actor {actor}"))
    }
}

fn fits(what: &str, expected: &Value, said: &Value) -> Result<(), String> {
    let found = differences(expected, said);
    if found.is_empty() {
        Ok(())
    } else {
        Err(format!("{what}: {}. Full reply: {said}", found.join("; ")))
    }
}

fn as_word(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
