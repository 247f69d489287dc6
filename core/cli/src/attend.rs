//! A command under its lock, from its start to its end.

use std::time::Duration;

use nix::unistd::Pid;
use quorlock::{Guard, Loss};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::arguments::Run;
use crate::child::{Change, Child, GROUP_POLL, Rest, signalled};
use crate::companion::{Companion, is_of_our_service};
use crate::ended::Ended;
use crate::exit;
use crate::failure::Failure;
use crate::hold::Hold;
use crate::relay::Relay;
use crate::signals::{Signal, Signals, asks_to_end};
use crate::terminal::Terminal;

/// Why a command cannot be signalled.
const OF_ANOTHER_USER: &str = "it runs as another user, whom only root may signal";

/// How long a command may take to stop before we look why it does not.
const STOPS_WITHIN: Duration = Duration::from_millis(100);

/// How long what the command has started may take to end before we say what we wait for.
const PATIENCE: Duration = Duration::from_secs(2);

/// When all of a group has heard of a signal.
const HEARD_WITHIN: Duration = Duration::from_millis(100);

/// Runs the command to its end, whoever brings that about.
pub(crate) async fn attend(
    guard: &Guard,
    arguments: &Run,
    signals: &mut Signals,
) -> Result<Ended, Failure> {
    signals.listen_for_job_control().map_err(Failure::system)?;
    let hold = Hold::begin(guard, arguments);
    let mut terminal = Terminal::open();
    // Before the command, so that whoever signals that one signals both.
    let companion = Companion::start();
    let child = Child::start(&arguments.command, guard, &mut terminal, companion.as_ref())?;
    let mut attendant = Attendant {
        hold,
        companion,
        child,
        terminal,
        relay: Relay::default(),
        passed_on: None,
        asked_by: None,
        key: None,
        is_asked_to_end: false,
        is_lost: false,
        ending: Ending::NotYet,
        stops_by: None,
        goes_on_by: None,
    };
    attendant.attend(signals).await
}

/// Whether the command has to end for want of its lock.
#[derive(Clone, Copy)]
enum Ending {
    NotYet,
    /// It was asked to, and is killed then.
    Asked(Instant),
    Killed,
}

/// The command, and all that is to be done about it.
struct Attendant<'a> {
    hold: Hold<'a>,
    child: Child,
    companion: Option<Companion>,
    terminal: Terminal,
    relay: Relay,
    /// The last signal that the command got from us.
    passed_on: Option<Signal>,
    /// The last signal to it or to us that asks to end.
    asked_by: Option<Signal>,
    /// The key that ended it.
    key: Option<Signal>,
    /// Somebody wants it to end.
    is_asked_to_end: bool,
    is_lost: bool,
    ending: Ending,
    /// When to look whether it has stopped.
    stops_by: Option<Instant>,
    /// When to let its group go on once more.
    goes_on_by: Option<Instant>,
}

impl Attendant<'_> {
    async fn attend(&mut self, signals: &mut Signals) -> Result<Ended, Failure> {
        let lost = self.hold.guard.lost();
        tokio::pin!(lost);
        let code = loop {
            let alarm = self.next_alarm();
            tokio::select! {
                loss = &mut lost, if !self.is_lost => self.lose(loss),
                change = self.child.changed() => match change? {
                    Change::Exited(code) => break code,
                    Change::Killed(signal) => {
                        self.is_asked_to_end |= asks_to_end(signal);
                        self.key = self.terminal.key(signal);
                        if self.passed_on != Some(signal) {
                            self.terminal.share_key(signal);
                        }
                        break signalled(signal);
                    }
                    Change::Stopped(signal) => self.stopped(signal),
                    Change::Other(pid, signal) => self.other_ended(pid, signal),
                },
                signal = signals.next() => self.came(signal),
                () = sleep_until(alarm.unwrap_or_else(Instant::now)), if alarm.is_some() => {
                    self.on_time(Instant::now());
                }
            }
        };
        let may_be_done = self.hold.may_be_done(code);
        if !self.is_asked_to_end && (may_be_done || self.child.has_group()) {
            // What ended the command may be on its way to us as well.
            if let Ok(signal) = timeout(GROUP_POLL, signals.next()).await {
                self.came(signal);
            }
        }
        if self.is_asked_to_end {
            self.outlast_group(signals).await;
        }
        // What the command left in the background goes on, also if we are killed from here on.
        self.companion = None;
        self.terminal.take_back();
        let limit = match self.ending {
            Ending::NotYet => {
                return Ok(Ended {
                    code,
                    asked_by: self.asked_by,
                    key: self.key,
                });
            }
            Ending::Asked(kill_at) if self.is_lost => kill_at,
            Ending::Asked(kill_at) => kill_at.min(Instant::now() + self.hold.guard.remaining()),
            Ending::Killed => Instant::now(),
        };
        if self.child.clear_away(limit).await == Rest::OfOthers {
            self.tell("what the command started as another user goes on without the lock: it cannot be signalled");
        }
        Ok(Ended::with(exit::LOST))
    }

    /// Keeps the lock for what the command has started, and what may take longer to end than the command itself:
    /// a shell is gone at once, the program that it was waiting for may write its data first.
    async fn outlast_group(&mut self, signals: &mut Signals) {
        let lost = self.hold.guard.lost();
        tokio::pin!(lost);
        let mut tell_at = Some(Instant::now() + PATIENCE);
        while matches!(self.ending, Ending::NotYet) && self.child.has_group() {
            tokio::select! {
                loss = &mut lost, if !self.is_lost => self.lose(loss),
                (pid, signal) = self.child.other_ended() => self.other_ended(pid, signal),
                signal = signals.next() => self.came(signal),
                () = sleep(GROUP_POLL) => {
                    let now = Instant::now();
                    self.pass_on_due(now);
                    if tell_at.take_if(|at| *at <= now).is_some() {
                        self.tell("the command has ended, and not all that it started: the lock is kept for that");
                    }
                    if self.end_early_at(now).is_some_and(|at| at <= now) {
                        self.end_early(now);
                    }
                }
            }
        }
    }

    /// The next time at which something is to be done.
    fn next_alarm(&self) -> Option<Instant> {
        let kill_at = match self.ending {
            Ending::Asked(at) => Some(at),
            Ending::NotYet | Ending::Killed => None,
        };
        let alarms = [
            self.relay.next_at(),
            self.stops_by,
            self.goes_on_by,
            self.end_early_at(Instant::now()),
            kill_at,
        ];
        alarms.into_iter().flatten().min()
    }

    fn on_time(&mut self, now: Instant) {
        let is_due = |at: &mut Instant| *at <= now;
        self.pass_on_due(now);
        if self.stops_by.take_if(is_due).is_some() {
            match self.child.state() {
                // A shell waits in the kernel for a program that it is about to start, and that one was
                // stopped before it began.
                Some('D') => {
                    self.child.signal(Signal::SIGCONT);
                    self.child.signal(Signal::SIGTSTP);
                    self.stops_by = Some(now + STOPS_WITHIN);
                }
                // It stood still before the key was pressed.
                Some('T') => self.stopped(Signal::SIGTSTP),
                _ => {}
            }
        }
        if self.goes_on_by.take_if(is_due).is_some() && self.hold.guard.is_held() {
            self.child.signal(Signal::SIGCONT);
        }
        if self.end_early_at(now).is_some_and(|at| at <= now) {
            self.end_early(now);
        }
        if matches!(self.ending, Ending::Asked(kill_at) if kill_at <= now) {
            self.kill();
        }
    }

    /// We got a signal, which may be for the command.
    fn came(&mut self, signal: Signal) {
        self.asked_to_end(signal);
        self.relay
            .came(signal, Instant::now(), self.companion.is_some());
    }

    /// Takes note of a signal that the command has got or is about to get, if it is one of those.
    fn asked_to_end(&mut self, signal: Signal) {
        self.is_asked_to_end |= ends_for_good(signal);
        if asks_to_end(signal) {
            self.asked_by = Some(signal);
        }
    }

    fn pass_on_due(&mut self, now: Instant) {
        while let Some(signal) = self.relay.take(now) {
            if self.companion.as_ref().is_some_and(Companion::is_ending) {
                self.relay.wait(signal, now);
                return;
            }
            self.pass_on(signal, now);
        }
    }

    fn pass_on(&mut self, signal: Signal, now: Instant) {
        if signal == Signal::SIGCONT {
            // Without its lock it goes on only to end.
            if self.hold.guard.is_held() {
                self.child.signal(signal);
            }
            return;
        }
        let is_reached = self.child.signal(signal);
        self.passed_on = Some(signal);
        if asks_to_end(signal) {
            // What is stopped hears of no signal but this one.
            self.child.signal(Signal::SIGCONT);
        }
        if signal == Signal::SIGTSTP {
            self.stops_by = Some(now + STOPS_WITHIN);
        }
        if !is_reached && signal != Signal::SIGWINCH {
            self.tell(&format!("{signal} cannot be passed on: {OF_ANOTHER_USER}"));
        }
    }

    /// Another process than the command has ended; a signal that ended the companion went to all.
    fn other_ended(&mut self, pid: Pid, signal: Option<Signal>) {
        let is_companion = |own: &mut Companion| own.has_ended(pid);
        if self.companion.take_if(is_companion).is_none() {
            return;
        }
        let Some(signal) = signal else {
            return;
        };
        let group = self.child.group();
        if is_of_our_service(group) {
            self.relay.went_to_all(signal, Instant::now());
            self.asked_to_end(signal);
        }
        self.companion = Companion::start();
        if let Some(companion) = &mut self.companion {
            companion.watch_over(group);
        }
    }

    /// The command stands still: it wants the terminal, or the user wants the shell back.
    fn stopped(&mut self, signal: Signal) {
        self.stops_by = None;
        let group = self.child.group();
        let is_handed = match signal {
            Signal::SIGTTIN | Signal::SIGTTOU => self.terminal.hand_to(group),
            Signal::SIGTSTP => false,
            // Programs such as `top` catch these signals, set the terminal back, and then stop themselves
            // for good: by the stop key if they have the terminal, else because they want it.
            _ if self.terminal.is_with(group) && self.child.catches(Signal::SIGTSTP) => false,
            _ if self.child.catches(Signal::SIGTTOU) && self.terminal.hand_to(group) => true,
            // Somebody stopped the command alone and will let it go on: it keeps its lock, and the keys
            // are for us meanwhile.
            _ => return self.terminal.take_back(),
        };
        if !is_handed {
            self.terminal.stop_ourselves(group);
        }
        // Others of the group may be about to stop themselves.
        self.goes_on_by = Some(Instant::now() + HEARD_WITHIN);
        // We may have been away for longer than the ttl.
        if self.hold.guard.is_held() {
            self.child.signal(Signal::SIGCONT);
        }
    }

    /// When `--end-before` is reached, if nothing changes.
    fn end_early_at(&self, now: Instant) -> Option<Instant> {
        let is_open = matches!(self.ending, Ending::NotYet);
        is_open.then(|| self.hold.end_early_at(now)).flatten()
    }

    /// The lock is still ours, and the command is to end before it is not.
    fn end_early(&mut self, now: Instant) {
        self.end(&self.hold.why_early(now));
    }

    fn lose(&mut self, loss: Loss) {
        self.is_lost = true;
        match self.ending {
            Ending::NotYet => self.end(&self.hold.why_lost(loss)),
            // It has had its time, and the next holder may begin.
            Ending::Asked(_) => self.kill(),
            Ending::Killed => {}
        }
    }

    /// Asks the command to end.
    fn end(&mut self, why: &str) {
        let resource = self.hold.guard.resource();
        if self.child.terminate() {
            self.tell(&format!(
                "the lock on {resource:?} {why}; ending the command"
            ));
        } else {
            self.tell(&format!("the lock on {resource:?} {why}; the command cannot be ended and goes on without it: {OF_ANOTHER_USER}"));
        }
        self.ending = Ending::Asked(Instant::now() + self.hold.arguments.kill_after);
    }

    fn kill(&mut self) {
        self.child.signal(Signal::SIGKILL);
        self.ending = Ending::Killed;
    }

    fn tell(&self, message: &str) {
        self.hold.tell(message);
    }
}

/// Whether a signal is meant to end whoever gets it; SIGHUP makes many services read their configuration.
fn ends_for_good(signal: Signal) -> bool {
    asks_to_end(signal) && signal != Signal::SIGHUP
}
