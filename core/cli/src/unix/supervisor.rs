//! Supervises the command of `quorlock run` on Unix, from spawn to exit.
//!
//! The command runs in a separate process group. One event loop does the following:
//!
//! * It forwards the signals that quorlock receives to that group.
//! * If the lock is lost or about to expire, it sends SIGTERM. SIGKILL follows after `--kill-after`, or just before the
//!   lease's deadline if that is sooner. The exit code is then 80, regardless of the command's code.
//! * It implements job control: Ctrl+Z stops both the command and quorlock, and `fg` resumes both.
//!
//! A stopped quorlock cannot renew the lock. A stopped command is therefore resumed only if the lock is still held, or
//! so that it can handle a termination signal. After a termination request, the lock is held until the whole group has
//! exited. If the command exits on its own, its background processes keep running without the lock.
//!
//! The watchdog is a helper shell that kills the group if quorlock is killed. Its death also reveals a signal that was
//! sent to every process of the service, which must not be forwarded a second time.

use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nix::unistd::Pid;
use quorlock::{Guard, Loss};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::arguments::Run;
use crate::exit;
use crate::failure::Failure;
use crate::locked_command::{HeldLock, KILL_MARGIN, Outcome};
use crate::os::child::{Change, Child, GROUP_POLL_INTERVAL, Survivors, exit_code_for};
use crate::os::signal_forwarder::SignalForwarder;
use crate::os::signals::{Signal, Signals, requests_termination};
use crate::os::terminal::Terminal;
use crate::os::watchdog::{Watchdog, shares_our_cgroups};
use crate::output;

/// The explanation for `EPERM` when signalling the command.
const PERMISSION_DENIED: &str =
    "permission denied, because it runs as another user. Run quorlock as that user or as root";

/// The delay between forwarding SIGTSTP and checking why the command has not stopped.
const STOP_CHECK_DELAY: Duration = Duration::from_millis(100);

/// The time to wait for the command's remaining processes before printing a notice.
const NOTICE_DELAY: Duration = Duration::from_secs(2);

/// The delay before SIGCONT is repeated, for processes that were still handling the stop signal the first time.
const RESUME_REPEAT_DELAY: Duration = Duration::from_millis(100);

/// Spawns the command and supervises it until it exits. The caller releases the lock.
pub(crate) async fn supervise(
    command: Command,
    guard: &Guard,
    arguments: &Run,
    signals: &mut Signals,
) -> Result<Outcome, Failure> {
    signals.listen_for_job_control().map_err(Failure::system)?;
    let lock = HeldLock::new(guard, arguments, arguments.kill_after);
    let mut terminal = Terminal::open();
    // Start the watchdog first, so that a broadcast signal that reaches the command also reaches the watchdog.
    let watchdog = Watchdog::start();
    let child = Child::start(command, &mut terminal, watchdog.as_ref())?;
    let mut supervisor = Supervisor {
        lock,
        watchdog,
        child,
        terminal,
        forwarder: SignalForwarder::default(),
        last_forwarded: None,
        interrupted_by: None,
        key_signal: None,
        termination_requested: false,
        is_lost: false,
        termination: Termination::NotStarted,
        stop_check_at: None,
        resume_again_at: None,
        notice: None,
    };
    let outcome = supervisor.run(signals).await;
    supervisor.finish_notice();
    // Dropping the supervisor stops the watchdog, so that it does not kill the command's background processes.
    outcome
}

/// The progress of terminating the command because its lock is lost or about to expire.
#[derive(Clone, Copy)]
enum Termination {
    NotStarted,
    /// SIGTERM was sent. SIGKILL follows at this time.
    GracePeriod(Instant),
    Killed,
}

/// The state of the event loop.
struct Supervisor<'a> {
    lock: HeldLock<'a>,
    child: Child,
    watchdog: Option<Watchdog>,
    terminal: Terminal,
    forwarder: SignalForwarder,
    /// The last signal that was forwarded to the command.
    last_forwarded: Option<Signal>,
    /// The last SIGHUP, SIGINT, SIGQUIT or SIGTERM that quorlock received or that was broadcast.
    interrupted_by: Option<Signal>,
    /// The signal of the terminal key that killed the command.
    key_signal: Option<Signal>,
    /// True if a signal requested termination, so the lock must be held until the whole group has exited.
    termination_requested: bool,
    is_lost: bool,
    termination: Termination,
    /// The time at which to check whether SIGTSTP has stopped the command.
    stop_check_at: Option<Instant>,
    /// The time at which to send SIGCONT again.
    resume_again_at: Option<Instant>,
    /// The thread that prints why the command is terminated.
    notice: Option<JoinHandle<()>>,
}

impl Supervisor<'_> {
    async fn run(&mut self, signals: &mut Signals) -> Result<Outcome, Failure> {
        let lost = self.lock.guard.lost();
        tokio::pin!(lost);
        let (code, has_exited) = loop {
            let deadline = self.next_deadline();
            tokio::select! {
                loss = &mut lost, if !self.is_lost => self.on_lock_lost(loss),
                change = self.child.changed() => match change? {
                    Change::Exited(code) => break (code, true),
                    Change::Killed(signal) => {
                        self.termination_requested |= requests_termination(signal);
                        self.key_signal = self.terminal.key_signal(signal);
                        if self.last_forwarded != Some(signal) {
                            self.terminal.propagate_key(signal);
                        }
                        break (exit_code_for(signal), false);
                    }
                    Change::Stopped(signal) => self.on_stopped(signal),
                    Change::Other(pid, signal) => self.on_other_exit(pid, signal),
                },
                signal = signals.next() => self.on_signal(signal),
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    self.on_deadline(Instant::now());
                }
            }
        };
        let may_complete_job = self.lock.may_complete_job(code);
        if !self.termination_requested && (may_complete_job || self.child.group_exists()) {
            // The command may have exited because of a broadcast signal that has not reached quorlock yet.
            if let Ok(signal) = timeout(GROUP_POLL_INTERVAL, signals.next()).await {
                self.on_signal(signal);
            }
        }
        if self.termination_requested {
            self.wait_for_group(signals).await;
        }
        self.terminal.reclaim();
        let limit = match self.termination {
            Termination::NotStarted => {
                return Ok(Outcome {
                    code,
                    has_exited,
                    interrupted_by: self.interrupted_by,
                    key_signal: self.key_signal,
                });
            }
            _ => self.kill_at(Instant::now()).unwrap_or_else(Instant::now),
        };
        if self.child.drain_group(limit).await == Survivors::OtherUsers {
            self.log("cannot terminate processes that the command started as another user. They keep running without the lock");
            // Exiting releases the lock, so wait for those processes until the lease's deadline.
            let deadline = Instant::now() + self.lock.guard.time_to_deadline();
            while Instant::now() < deadline
                && self.child.drain_group(limit).await == Survivors::OtherUsers
            {
                sleep(GROUP_POLL_INTERVAL).await;
            }
        }
        Ok(Outcome::from_code(exit::LOST))
    }

    /// Holds the lock until the rest of the process group has exited, or the lock is lost or about to expire.
    ///
    /// A shell script exits immediately on SIGTERM, while the program that it started may still be saving its data.
    async fn wait_for_group(&mut self, signals: &mut Signals) {
        let lost = self.lock.guard.lost();
        tokio::pin!(lost);
        let mut notice_at = Some(Instant::now() + NOTICE_DELAY);
        while matches!(self.termination, Termination::NotStarted) && self.child.group_exists() {
            tokio::select! {
                loss = &mut lost, if !self.is_lost => self.on_lock_lost(loss),
                (pid, signal) = self.child.reap_next() => self.on_other_exit(pid, signal),
                signal = signals.next() => self.on_signal(signal),
                () = sleep(GROUP_POLL_INTERVAL) => {
                    let now = Instant::now();
                    self.forward_due(now);
                    if notice_at.take_if(|at| *at <= now).is_some() {
                        self.log("the command has exited. Holding the lock until its child processes exit");
                    }
                    if self.early_termination_at(now).is_some_and(|at| at <= now) {
                        self.terminate_early(now);
                    }
                }
            }
        }
    }

    /// Returns when the grace period ends. Unless `--end-before` is 0, that is before the lease's deadline, even if the
    /// lock was lost earlier, for example by a break.
    fn kill_at(&self, now: Instant) -> Option<Instant> {
        let Termination::GracePeriod(at) = self.termination else {
            return None;
        };
        let end_before = self.lock.end_before;
        if end_before.is_zero() {
            return Some(at);
        }
        let left = self.lock.guard.time_to_deadline();
        Some(at.min(now + left.saturating_sub(KILL_MARGIN.min(end_before / 2))))
    }

    /// Returns the earliest pending deadline.
    fn next_deadline(&self) -> Option<Instant> {
        let deadlines = [
            self.forwarder.next_deadline(),
            self.stop_check_at,
            self.resume_again_at,
            self.early_termination_at(Instant::now()),
            self.kill_at(Instant::now()),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Performs the actions whose deadlines have passed.
    fn on_deadline(&mut self, now: Instant) {
        let is_due = |at: &mut Instant| *at <= now;
        self.forward_due(now);
        if self.stop_check_at.take_if(is_due).is_some() {
            match self.child.state() {
                // Uninterruptible sleep: a shell is blocked in `vfork`, and its child was stopped before `exec`.
                // Resume the group, and then try to stop it again.
                Some('D') => {
                    self.child.signal(Signal::SIGCONT);
                    self.child.signal(Signal::SIGTSTP);
                    self.stop_check_at = Some(now + STOP_CHECK_DELAY);
                }
                // The command was already stopped, so `waitpid` reports no new stop.
                Some('T') => self.on_stopped(Signal::SIGTSTP),
                _ => {}
            }
        }
        if self.resume_again_at.take_if(is_due).is_some() && self.lock.may_resume() {
            self.child.signal(Signal::SIGCONT);
        }
        if self.early_termination_at(now).is_some_and(|at| at <= now) {
            self.terminate_early(now);
        }
        if self.kill_at(now).is_some_and(|at| at <= now) {
            self.kill();
        }
    }

    /// Queues a signal that quorlock received for forwarding.
    fn on_signal(&mut self, signal: Signal) {
        self.record_termination_request(signal);
        self.forwarder
            .received(signal, Instant::now(), self.watchdog.is_some());
    }

    /// Records `signal` if it is a termination request.
    fn record_termination_request(&mut self, signal: Signal) {
        self.termination_requested |= always_means_exit(signal);
        if requests_termination(signal) {
            self.interrupted_by = Some(signal);
        }
    }

    /// Forwards the queued signals that are due. Delays them while the watchdog is dying, which indicates a broadcast.
    fn forward_due(&mut self, now: Instant) {
        while let Some(signal) = self.forwarder.pop_due(now) {
            if self.watchdog.as_ref().is_some_and(Watchdog::is_dying) {
                self.forwarder.postpone(signal, now);
                return;
            }
            self.forward(signal, now);
        }
    }

    fn forward(&mut self, signal: Signal, now: Instant) {
        if signal == Signal::SIGCONT {
            // Do not resume the command without its lock. The loss handler resumes it after sending SIGTERM.
            if self.lock.may_resume() {
                self.child.signal(signal);
            }
            return;
        }
        let is_permitted = self.child.signal(signal);
        self.last_forwarded = Some(signal);
        if requests_termination(signal) {
            // A stopped process handles the signal only after it is resumed.
            self.child.signal(Signal::SIGCONT);
        }
        if signal == Signal::SIGTSTP {
            self.stop_check_at = Some(now + STOP_CHECK_DELAY);
        }
        if !is_permitted && signal != Signal::SIGWINCH {
            self.log(&format!(
                "cannot forward {signal} to the command: {PERMISSION_DENIED}"
            ));
        }
    }

    /// Handles the exit of a child other than the command. If a signal killed the watchdog, treats the signal as a
    /// broadcast and starts a new watchdog.
    fn on_other_exit(&mut self, pid: Pid, signal: Option<Signal>) {
        let is_watchdog = |watchdog: &mut Watchdog| watchdog.mark_reaped(pid);
        if self.watchdog.take_if(is_watchdog).is_none() {
            return;
        }
        let Some(signal) = signal else {
            return;
        };
        let group = self.child.group();
        if shares_our_cgroups(group) {
            self.forwarder.record_broadcast(signal, Instant::now());
            self.record_termination_request(signal);
        }
        self.watchdog = Watchdog::start();
        if let Some(watchdog) = &mut self.watchdog {
            watchdog.set_group(group);
        }
    }

    /// Handles a stop of the command. Gives it the terminal if it needs the terminal, or stops quorlock for Ctrl+Z.
    fn on_stopped(&mut self, signal: Signal) {
        self.stop_check_at = None;
        let group = self.child.group();
        let has_terminal = match signal {
            Signal::SIGTTIN | Signal::SIGTTOU => self.terminal.hand_to(group),
            Signal::SIGTSTP => false,
            // Programs such as `top` catch the stop signals, restore the terminal, and then send themselves SIGSTOP.
            // The cause was Ctrl+Z if they own the terminal. Otherwise they need the terminal.
            _ if self.terminal.is_foreground(group) && self.child.catches(Signal::SIGTSTP) => false,
            _ if self.child.catches(Signal::SIGTTOU) && self.terminal.hand_to(group) => true,
            // Another process stopped only the command. Keep renewing the lock, and take the terminal back so that
            // Ctrl+C still works.
            _ => return self.terminal.reclaim(),
        };
        if !has_terminal {
            self.terminal.suspend(group);
        }
        // Other processes in the group may stop themselves after the first SIGCONT.
        self.resume_again_at = Some(Instant::now() + RESUME_REPEAT_DELAY);
        // quorlock may have been stopped for longer than the TTL.
        if self.lock.may_resume() {
            self.child.signal(Signal::SIGCONT);
        }
    }

    /// Returns the deadline for `--end-before`, unless termination has already begun.
    fn early_termination_at(&self, now: Instant) -> Option<Instant> {
        let applies = matches!(self.termination, Termination::NotStarted);
        applies
            .then(|| self.lock.early_termination_at(now))
            .flatten()
    }

    /// Begins termination for `--end-before`, while the lock is still held.
    fn terminate_early(&mut self, now: Instant) {
        self.terminate(&self.lock.early_termination_reason(now));
    }

    fn on_lock_lost(&mut self, loss: Loss) {
        self.is_lost = true;
        match self.termination {
            Termination::NotStarted => self.terminate(&self.lock.loss_reason(loss)),
            // `--end-before` already gave the command its grace period, and the next holder can start now.
            Termination::GracePeriod(_) => self.kill(),
            Termination::Killed => {}
        }
    }

    /// Sends SIGTERM, prints the reason, and schedules SIGKILL. Sends only SIGKILL if the lease's deadline has passed.
    fn terminate(&mut self, reason: &str) {
        let is_overdue =
            !self.lock.end_before.is_zero() && self.lock.guard.time_to_deadline().is_zero();
        let is_permitted = if is_overdue {
            // The next holder may be running, so a suspended command must not be resumed.
            self.termination = Termination::Killed;
            self.child.signal(Signal::SIGKILL)
        } else {
            let kill_at = Instant::now() + self.lock.arguments.kill_after;
            self.termination = Termination::GracePeriod(kill_at);
            self.child.terminate()
        };
        let resource = self.lock.guard.resource();
        let message = match is_permitted {
            true => format!("the lock on {resource:?} {reason}; terminating the command"),
            false => format!(
                "the lock on {resource:?} {reason}; the command keeps running without the lock. Cannot terminate the \
                 command: {PERMISSION_DENIED}"
            ),
        };
        if !self.lock.arguments.lock.quiet {
            // Standard error can be a full pipe, which must not delay SIGKILL.
            let printing = thread::Builder::new().spawn(move || output::log(&message));
            self.notice = printing.ok();
        }
    }

    fn kill(&mut self) {
        let is_early =
            matches!(self.termination, Termination::GracePeriod(at) if at > Instant::now());
        self.termination = Termination::Killed;
        if self.child.signal(Signal::SIGKILL) && is_early {
            self.finish_notice();
            self.log("killed the command before --kill-after, because its lock expires. To allow more time, increase --ttl and --end-before");
        }
    }

    /// Waits until the reason for the termination is printed.
    fn finish_notice(&mut self) {
        if let Some(thread) = self.notice.take() {
            let _ = thread.join();
        }
    }

    fn log(&self, message: &str) {
        self.lock.log(message);
    }
}

/// Returns true for SIGINT, SIGQUIT and SIGTERM. SIGHUP is excluded, because many services reload on SIGHUP.
fn always_means_exit(signal: Signal) -> bool {
    requests_termination(signal) && signal != Signal::SIGHUP
}
