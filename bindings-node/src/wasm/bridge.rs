//! Exposes `Bridge` in the WebAssembly build, in place of `../bridge.rs`.
//!
//! It has no wake-up callback or exit hook: the code in `ts/wasm` fetches results after each turn and closes the
//! clients.

use std::time::Duration;

use napi::Env;
use napi_derive::napi;

use crate::answer::Answer;
use crate::event_loop::EventLoop;
use crate::link::Link;

/// The connection between the JavaScript host and the engine.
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
    pub(crate) fn new() -> Self {
        let link = Link::default();
        link.open(EventLoop::default());
        Bridge { link }
    }

    /// Cancels the call `id`, unless it has already finished.
    #[napi]
    pub fn cancel(&self, id: i64) {
        self.link.cancel(id);
    }

    /// Reports to the watchdog that the application's event loop is running.
    #[napi]
    pub fn beat(&self) {
        self.link.beat();
    }

    /// Starts to close all clients and returns their number. The results have the ids `id`, `id - 1`, and so on.
    #[napi]
    pub fn close_clients(&self, env: Env, id: i64, limit_ms: f64) -> u32 {
        let limit = Duration::from_secs_f64(limit_ms / 1e3);
        let mut count = 0;
        for client in self.link.take_clients() {
            let closing = client.start_close_at_exit(limit);
            self.link
                .begin(&env, id - i64::from(count), closing, Answer::Yes);
            count += 1;
        }
        count
    }
}
