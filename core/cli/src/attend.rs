//! Supervises the command of `quorlock run` on Unix, from spawn to exit.
//!
//! The command runs in a separate process group. One event loop does the following:
//!
//! * It forwards the signals that quorlock receives to that group.
//! * If the lock is lost or `--end-before` is reached, it sends SIGTERM, and SIGKILL after `--kill-after`. The exit
//!   code is then 80, regardless of the command's code.
//! * It implements job control: Ctrl+Z stops both the command and quorlock, and `fg` resumes both.
//!
//! A stopped quorlock cannot renew the lock. A stopped command is therefore resumed only if the lock is still held, or
//! so that it can handle a termination signal. After a termination request, the lock is held until the whole group has
//! exited. If the command exits on its own, its background processes keep running without the lock.
//!
//! The watchdog is a helper shell that kills the group if quorlock is killed. Its death also reveals a signal that was
//! sent to every process of the service, which must not be forwarded a second time.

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

/// The explanation for `EPERM` when signalling the command.
const OF_ANOTHER_USER: &str = "it runs as another user, whom only root may signal";

/// The delay between forwarding SIGTSTP and checking why the command has not stopped.
const STOPS_WITHIN: Duration = Duration::from_millis(100);

/// The time to wait for the command's remaining processes before printing a notice.
const PATIENCE: Duration = Duration::from_secs(2);

/// The delay before SIGCONT is repeated, for processes that were still handling the stop signal the first time.
const HEARD_WITHIN: Duration = Duration::from_millis(100);

/// Spawns the command and supervises it until it exits. The caller releases the lock.
pub(crate) async fn attend(
    guard: &Guard,
    arguments: &Run,
    signals: &mut Signals,
) -> Result<Ended, Failure> {
    signals.listen_for_job_control().map_err(Failure::system)?;
    let hold = Hold::begin(guard, arguments);
    let mut terminal = Terminal::open();
    // Start the watchdog first, so that a broadcast signal that reaches the command also reaches the watchdog.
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

/// The progress of terminating the command because its lock is lost or about to expire.
#[derive(Clone, Copy)]
enum Ending {
    NotYet,
    /// SIGTERM was sent. SIGKILL follows at this time.
    Asked(Instant),
    Killed,
}

/// The state of the event loop.
struct Attendant<'a> {
    hold: Hold<'a>,
    child: Child,
    companion: Option<Companion>,
    terminal: Terminal,
    relay: Relay,
    /// The last signal that was forwarded to the command.
    passed_on: Option<Signal>,
    /// The last SIGHUP, SIGINT, SIGQUIT or SIGTERM that quorlock received or that was broadcast.
    asked_by: Option<Signal>,
    /// The signal of the terminal key that killed the command.
    key: Option<Signal>,
    /// True if a signal requested termination, so the lock must be held until the whole group has exited.
    is_asked_to_end: bool,
    is_lost: bool,
    ending: Ending,
    /// The time at which to check whether SIGTSTP has stopped the command.
    stops_by: Option<Instant>,
    /// The time at which to send SIGCONT again.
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
            // The command may have exited because of a broadcast signal that has not reached quorlock yet.
            if let Ok(signal) = timeout(GROUP_POLL, signals.next()).await {
                self.came(signal);
            }
        }
        if self.is_asked_to_end {
            self.outlast_group(signals).await;
        }
        // Stop the watchdog, so that it does not kill the command's background processes when quorlock exits.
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

    /// Holds the lock until the rest of the process group has exited, or the lock is lost or about to expire.
    ///
    /// A shell script exits immediately on SIGTERM, while the program that it started may still be saving its data.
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

    /// Returns the earliest pending deadline.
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

    /// Performs the actions whose deadlines have passed.
    fn on_time(&mut self, now: Instant) {
        let is_due = |at: &mut Instant| *at <= now;
        self.pass_on_due(now);
        if self.stops_by.take_if(is_due).is_some() {
            match self.child.state() {
                // Uninterruptible sleep: a shell is blocked in `vfork`, and its child was stopped before `exec`.
                // Resume the group, and then try to stop it again.
                Some('D') => {
                    self.child.signal(Signal::SIGCONT);
                    self.child.signal(Signal::SIGTSTP);
                    self.stops_by = Some(now + STOPS_WITHIN);
                }
                // The command was already stopped, so `waitpid` reports no new stop.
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

    /// Queues a signal that quorlock received for forwarding.
    fn came(&mut self, signal: Signal) {
        self.asked_to_end(signal);
        self.relay
            .came(signal, Instant::now(), self.companion.is_some());
    }

    /// Records `signal` if it is a termination request.
    fn asked_to_end(&mut self, signal: Signal) {
        self.is_asked_to_end |= ends_for_good(signal);
        if asks_to_end(signal) {
            self.asked_by = Some(signal);
        }
    }

    /// Forwards the queued signals that are due. Delays them while the watchdog is dying, which indicates a broadcast.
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
            // Do not resume the command without its lock. The loss handler resumes it after sending SIGTERM.
            if self.hold.guard.is_held() {
                self.child.signal(signal);
            }
            return;
        }
        let is_reached = self.child.signal(signal);
        self.passed_on = Some(signal);
        if asks_to_end(signal) {
            // A stopped process handles the signal only after it is resumed.
            self.child.signal(Signal::SIGCONT);
        }
        if signal == Signal::SIGTSTP {
            self.stops_by = Some(now + STOPS_WITHIN);
        }
        if !is_reached && signal != Signal::SIGWINCH {
            self.tell(&format!("{signal} cannot be passed on: {OF_ANOTHER_USER}"));
        }
    }

    /// Handles the exit of a child other than the command. If a signal killed the watchdog, treats the signal as a
    /// broadcast and starts a new watchdog.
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

    /// Handles a stop of the command. Gives it the terminal if it needs the terminal, or stops quorlock for Ctrl+Z.
    fn stopped(&mut self, signal: Signal) {
        self.stops_by = None;
        let group = self.child.group();
        let is_handed = match signal {
            Signal::SIGTTIN | Signal::SIGTTOU => self.terminal.hand_to(group),
            Signal::SIGTSTP => false,
            // Programs such as `top` catch the stop signals, restore the terminal, and then send themselves SIGSTOP.
            // The cause was Ctrl+Z if they own the terminal. Otherwise they need the terminal.
            _ if self.terminal.is_with(group) && self.child.catches(Signal::SIGTSTP) => false,
            _ if self.child.catches(Signal::SIGTTOU) && self.terminal.hand_to(group) => true,
            // Another process stopped only the command. Keep renewing the lock, and take the terminal back so that
            // Ctrl+C still works.
            _ => return self.terminal.take_back(),
        };
        if !is_handed {
            self.terminal.stop_ourselves(group);
        }
        // Other processes in the group may stop themselves after the first SIGCONT.
        self.goes_on_by = Some(Instant::now() + HEARD_WITHIN);
        // quorlock may have been stopped for longer than the TTL.
        if self.hold.guard.is_held() {
            self.child.signal(Signal::SIGCONT);
        }
    }

    /// Returns the deadline for `--end-before`, unless termination has already begun.
    fn end_early_at(&self, now: Instant) -> Option<Instant> {
        let is_open = matches!(self.ending, Ending::NotYet);
        is_open.then(|| self.hold.end_early_at(now)).flatten()
    }

    /// Begins termination for `--end-before`, while the lock is still held.
    fn end_early(&mut self, now: Instant) {
        self.end(&self.hold.why_early(now));
    }

    fn lose(&mut self, loss: Loss) {
        self.is_lost = true;
        match self.ending {
            Ending::NotYet => self.end(&self.hold.why_lost(loss)),
            // `--end-before` already gave the command its grace period, and the next holder can start now.
            Ending::Asked(_) => self.kill(),
            Ending::Killed => {}
        }
    }

    /// Sends SIGTERM, prints the reason, and schedules SIGKILL.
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

/// Returns true for SIGINT, SIGQUIT and SIGTERM. SIGHUP is excluded, because many services reload on SIGHUP.
fn ends_for_good(signal: Signal) -> bool {
    asks_to_end(signal) && signal != Signal::SIGHUP
}
