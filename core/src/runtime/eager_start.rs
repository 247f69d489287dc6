//! Polls a new task once on the caller's thread, instead of waking the engine thread for it.
//!
//! An idle engine thread sleeps, and waking it takes longer than encoding and sending a command. So the caller runs the
//! first poll, which sends the command. The task moves to the engine thread when it is first woken, normally by the
//! server's reply.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};

use crate::node::Batch;
use crate::quorum::Task;
use crate::runtime::locked;
use crate::runtime::thread::EngineRuntime;

/// The waker for a task's first poll. Waking it spawns the task on the engine thread.
struct StartedTask {
    runtime: Arc<EngineRuntime>,
    stage: Mutex<Stage>,
}

enum Stage {
    /// The caller is polling the task.
    Polling,
    /// The task was woken during that poll.
    Woken,
    /// The task is waiting for its first wake-up.
    Waiting(Task),
    /// The task has completed or has moved to the engine thread.
    Finished,
}

/// Polls `task` once on this thread, and leaves the rest to `runtime`. A panic in the task does not propagate.
pub(super) fn start_eagerly(runtime: &Arc<EngineRuntime>, task: Task) {
    let started = Arc::new(StartedTask {
        runtime: Arc::clone(runtime),
        stage: Mutex::new(Stage::Polling),
    });
    let waker = Waker::from(Arc::clone(&started));
    let context = &mut Context::from_waker(&waker);
    // A batch size of 1 sends each command immediately: there is no other call to batch with.
    let (unfinished, _) = Batch::collect(1, || poll_on_this_thread(runtime, task, context));
    let Some(task) = unfinished else {
        *locked(&started.stage) = Stage::Finished;
        return;
    };
    let mut stage = locked(&started.stage);
    if let Stage::Woken = *stage {
        *stage = Stage::Finished;
        drop(stage);
        runtime.spawn(task);
    } else {
        *stage = Stage::Waiting(task);
    }
}

/// Polls `task` once on this thread, with the timers of `runtime`. Returns the task if it is still pending. A panic in
/// the task does not propagate.
pub(super) fn poll_on_this_thread(
    runtime: &EngineRuntime,
    mut task: Task,
    context: &mut Context<'_>,
) -> Option<Task> {
    // The closure owns the task, so a panic drops it during unwinding. Its `Completer` then reports the panic.
    let poll = move || task.as_mut().poll(context).is_pending().then_some(task);
    runtime.enter(|| catch_unwind(AssertUnwindSafe(poll)).unwrap_or_default())
}

impl Wake for StartedTask {
    fn wake(self: Arc<Self>) {
        let mut stage = locked(&self.stage);
        match std::mem::replace(&mut *stage, Stage::Finished) {
            Stage::Polling | Stage::Woken => *stage = Stage::Woken,
            Stage::Waiting(task) => {
                drop(stage);
                self.runtime.spawn(task);
            }
            Stage::Finished => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::mpsc;
    use std::task::Poll;
    use std::time::Duration;

    use super::*;
    use crate::error::ErrorKind;
    use crate::runtime::pending::Call;
    use crate::runtime::process::current_epoch;
    use crate::runtime::thread::is_engine_thread;

    fn runtime() -> Arc<EngineRuntime> {
        Arc::new(EngineRuntime::start().expect("a thread"))
    }

    #[test]
    fn task_starts_on_the_caller_and_continues_on_the_engine_thread() {
        let (sender, receiver) = mpsc::channel();
        let runtime = runtime();
        let (resume, resumed) = tokio::sync::oneshot::channel::<()>();
        let task = async move {
            let report_thread = || sender.send(is_engine_thread()).expect("open");
            report_thread();
            let _ = resumed.await;
            report_thread();
            tokio::time::sleep(Duration::from_millis(1)).await;
            report_thread();
        };
        start_eagerly(&runtime, Box::pin(task));
        assert_eq!(receiver.try_recv(), Ok(false));
        assert!(receiver.try_recv().is_err(), "the task is waiting");
        drop(resume);
        assert_eq!(receiver.recv(), Ok(true));
        assert_eq!(receiver.recv(), Ok(true), "timers work after the move");
    }

    #[test]
    fn timer_set_by_the_caller_wakes_an_idle_engine() {
        let (sender, receiver) = mpsc::channel();
        let runtime = runtime();
        std::thread::sleep(Duration::from_millis(20));
        let task = async move {
            tokio::time::sleep(Duration::from_millis(5)).await;
            sender.send(()).expect("open");
        };
        start_eagerly(&runtime, Box::pin(task));
        assert_eq!(receiver.recv_timeout(Duration::from_secs(10)), Ok(()));
    }

    #[test]
    fn wake_up_during_the_first_poll_is_not_lost() {
        let (sender, receiver) = mpsc::channel();
        let (runtime, mut polls) = (runtime(), 0);
        let task = poll_fn(move |context| {
            polls += 1;
            if polls < 3 {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            sender.send(polls).expect("open");
            Poll::Ready(())
        });
        start_eagerly(&runtime, Box::pin(task));
        assert_eq!(receiver.recv_timeout(Duration::from_secs(10)), Ok(3));
    }

    #[test]
    fn panic_becomes_the_error_of_the_call() {
        let (completer, pending) = Call::<()>::begin(current_epoch());
        start_eagerly(
            &runtime(),
            Box::pin(completer.run(async { panic!("on purpose") })),
        );
        let error = pending.wait().expect_err("it panicked");
        assert_eq!(error.kind(), ErrorKind::Internal, "{error}");
    }
}
