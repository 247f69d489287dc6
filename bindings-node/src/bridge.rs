//! Exposes `Bridge`, which connects a JavaScript environment to the engine.
//!
//! `ts/bridge.ts` creates one when it is loaded, so each worker thread and each copy of the package has a separate
//! bridge. This file sets up the wake-up callback and the cleanup at exit. The queue of results is in `link.rs`.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use napi::bindgen_prelude::{FnArgs, Function, JsObjectValue, Object, Unknown};
use napi::{Env, Result};
use napi_derive::napi;

use crate::answer::Answers;
use crate::dispatcher::Dispatcher;
use crate::event_loop::EventLoop;
use crate::link::{Link, WeakLink};

/// The maximum time that releasing locks may delay the process's exit.
const EXIT_LIMIT: Duration = Duration::from_millis(100);

/// The arguments of `process.on`: an event name and a listener.
type OnArguments<'a> = FnArgs<(&'a str, Function<'a, (), ()>)>;

thread_local! {
    /// The links whose clients are closed when the process exits.
    static AT_EXIT: RefCell<Vec<WeakLink>> = const { RefCell::new(Vec::new()) };
    /// Whether the `exit` listener is installed. All copies of the package share it, because Node warns of a leak above
    /// ten listeners.
    static HAS_EXIT_LISTENER: Cell<bool> = const { Cell::new(false) };
}

/// The connection between one JavaScript environment and the engine.
#[napi]
pub struct Bridge {
    pub(crate) link: Link,
}

impl Drop for Bridge {
    fn drop(&mut self) {
        self.link.close();
    }
}

#[napi]
impl Bridge {
    /// Creates a bridge that calls `dispatch` with each batch of (kind, id, value) triples. The bridge holds `dispatch`
    /// weakly while it is idle, so the caller must keep a reference to it.
    #[napi(constructor)]
    pub fn new(
        env: Env,
        #[napi(ts_arg_type = "(batch: unknown[]) => void")] dispatch: Function<
            '_,
            Answers,
            Unknown<'static>,
        >,
    ) -> Result<Self> {
        let link = Link::default();
        let target = link.clone();
        // Node.js holds the wake-up function strongly. A native relay keeps it from retaining the package's JavaScript,
        // which in Jest includes a whole test file.
        let relay =
            env.create_function_from_closure::<Answers, (), _>("quorlock", move |context| {
                let event_loop = target.event_loop();
                event_loop.map_or(Ok(()), |to| to.dispatch(context.first_arg()?))
            })?;
        let source = link.clone();
        let wake = relay
            .build_threadsafe_function::<()>()
            .weak::<true>()
            .build_callback(move |context| {
                source.beat();
                Ok(source.take(&context.env))
            })?;
        link.open(EventLoop::new(wake, Dispatcher::new(&env, &dispatch)?));
        // Cleanup hooks run in reverse order, so the link is closed before the thread-safe function is freed.
        env.add_env_cleanup_hook(link.downgrade(), |link| {
            if let Some(link) = link.upgrade() {
                link.close();
            }
        })?;
        Ok(Bridge { link })
    }

    /// Releases all locks when the process exits, waiting for at most 100 ms. Call it only on the main thread.
    #[napi]
    pub fn close_at_exit(&self, env: Env) -> Result<()> {
        AT_EXIT.with_borrow_mut(|links| {
            links.retain(|link| link.upgrade().is_some());
            links.push(self.link.downgrade());
        });
        if HAS_EXIT_LISTENER.replace(true) {
            return Ok(());
        }
        let close = env.create_function_from_closure::<(), (), _>("quorlock", |_| {
            let links = AT_EXIT.take();
            close_clients(links.iter().filter_map(WeakLink::upgrade), EXIT_LIMIT);
            Ok(())
        })?;
        // Use the real `process`. Jest's copy emits no `exit` event.
        let process: Object<'_> = env.get_global()?.get_named_property("process")?;
        let on: Function<'_, OnArguments<'_>, Unknown<'_>> = process.get_named_property("on")?;
        on.apply(process, FnArgs::from(("exit", close))).map(drop)
    }

    /// Sets whether `dispatch` is kept alive for events, even if no call is pending.
    #[napi]
    pub fn keep_listening(&self, keep: bool) {
        if let Some(event_loop) = self.link.event_loop() {
            event_loop.keep_listening(keep);
        }
    }

    /// Cancels the call `id`, unless it has already finished.
    #[napi]
    pub fn cancel(&self, id: i64) {
        self.link.cancel(id);
    }
}

/// Closes every client of `links`. Blocks until this thread's published and finished jobs are confirmed, even those of
/// a garbage-collected client, and then for at most `limit`.
fn close_clients(links: impl Iterator<Item = Link>, limit: Duration) {
    let clients: Vec<_> = links.flat_map(|link| link.take_clients()).collect();
    // Worker threads are still running, and may never stop publishing.
    for flush in quorlock::start_flushing_all(Some(std::thread::current().id())) {
        drop(flush.wait());
    }
    let deadline = Instant::now() + limit;
    let closing: Vec<_> = clients
        .iter()
        .map(|client| client.start_close_at_exit(limit))
        .collect();
    for mut pending in closing {
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if pending.wait_for(remaining).is_some() || remaining.is_zero() {
                break;
            }
        }
    }
}
