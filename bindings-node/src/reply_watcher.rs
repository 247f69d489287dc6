//! Lets the main thread's event loop read the replies to its calls, which saves waking the engine's thread.
//!
//! While the engine lends its runtime (see `quorlock::turns`), a libuv poll handle watches the engine's sockets. The
//! handle never keeps the loop alive and is never closed, so worker threads, whose loops end, do not get one. libuv's
//! functions are looked up at run time, because Bun and Deno load this addon without providing all of them.

use std::cell::{Cell, OnceCell, RefCell};
use std::ffi::{CStr, c_int, c_void};
use std::mem::transmute;
use std::os::fd::AsRawFd;
use std::ptr;

use napi::{Env, sys};
use quorlock::turns;

use crate::link::{Link, WeakLink};

/// `UV_POLL` of `uv_handle_type`, and `UV_READABLE` of `uv_poll_event`.
const UV_POLL: c_int = 8;
const UV_READABLE: c_int = 1;

type Pointer = *mut c_void;
type Callback = extern "C" fn(Pointer, c_int, c_int);
type GetLoop = unsafe extern "C" fn(sys::napi_env, *mut Pointer) -> sys::napi_status;
type HandleSize = unsafe extern "C" fn(c_int) -> usize;
type Init = unsafe extern "C" fn(Pointer, Pointer, c_int) -> c_int;
type Unref = unsafe extern "C" fn(Pointer);
type Start = unsafe extern "C" fn(Pointer, c_int, Callback) -> c_int;
type Stop = unsafe extern "C" fn(Pointer) -> c_int;

thread_local! {
    /// Set only on the main thread. All copies of the package share it, because libuv watches a descriptor only once.
    static WATCHER: OnceCell<Option<Watcher>> = const { OnceCell::new() };
}

struct Watcher {
    event_loop: Pointer,
    /// The poll handle, which is null until the engine first lends its runtime.
    handle: Cell<Pointer>,
    is_active: Cell<bool>,
    /// The link of the latest call.
    link: RefCell<Option<WeakLink>>,
    handle_size: HandleSize,
    init: Init,
    unref: Unref,
    start: Start,
    stop: Stop,
}

/// Allows the loop of `env` to read replies. Call it only on the main thread of Node.js, before the first client.
pub(crate) fn enable(env: &Env) {
    if WATCHER.with(|watcher| watcher.get_or_init(|| Watcher::new(env)).is_some()) {
        turns::enable();
    }
}

/// Watches for the replies to the call that this thread has just started on `link`, if the engine wants that.
pub(crate) fn watch(link: &Link) {
    with_watcher(|watcher| {
        let Some(descriptor) = turns::offer() else {
            return;
        };
        watcher.link.replace(Some(link.downgrade()));
        if !watcher.is_active.get() {
            watcher.activate(descriptor.as_raw_fd());
        }
    });
}

extern "C" fn on_readable(handle: Pointer, status: c_int, _events: c_int) {
    with_watcher(|watcher| {
        let read_replies = || {
            if status < 0 || !turns::run_ready_tasks() {
                watcher.is_active.set(false);
                // SAFETY: libuv has just passed this handle, on its loop's thread.
                unsafe { (watcher.stop)(handle) };
            }
        };
        let link = watcher.link.borrow().as_ref().and_then(WeakLink::upgrade);
        match link {
            Some(link) => link.deliver_after(read_replies),
            None => read_replies(),
        }
    });
}

fn with_watcher(action: impl FnOnce(&Watcher)) {
    WATCHER.with(|watcher| watcher.get().and_then(Option::as_ref).map(action));
}

impl Watcher {
    /// Returns `None` if the process lacks one of the functions.
    fn new(env: &Env) -> Option<Self> {
        let mut event_loop = ptr::null_mut();
        // SAFETY: each symbol is converted to its signature in `node_api.h` or `uv.h`, and `env` belongs to this thread.
        unsafe {
            let get_loop = transmute::<Pointer, GetLoop>(symbol(c"napi_get_uv_event_loop")?);
            if get_loop(env.raw(), &raw mut event_loop) != sys::Status::napi_ok {
                return None;
            }
            Some(Watcher {
                event_loop,
                handle: Cell::new(ptr::null_mut()),
                is_active: Cell::new(false),
                link: RefCell::new(None),
                handle_size: transmute::<Pointer, HandleSize>(symbol(c"uv_handle_size")?),
                init: transmute::<Pointer, Init>(symbol(c"uv_poll_init")?),
                unref: transmute::<Pointer, Unref>(symbol(c"uv_unref")?),
                start: transmute::<Pointer, Start>(symbol(c"uv_poll_start")?),
                stop: transmute::<Pointer, Stop>(symbol(c"uv_poll_stop")?),
            })
        }
    }

    /// Starts watching `descriptor`. If that fails, the engine's thread takes over after at most two milliseconds.
    fn activate(&self, descriptor: c_int) {
        // SAFETY: this runs on the loop's thread. The handle has the size that libuv requires, and is never freed once
        // it is initialized. The engine never closes the descriptor.
        unsafe {
            if self.handle.get().is_null() {
                let handle = libc::calloc(1, (self.handle_size)(UV_POLL));
                if handle.is_null() || (self.init)(self.event_loop, handle, descriptor) != 0 {
                    return libc::free(handle);
                }
                (self.unref)(handle);
                self.handle.set(handle);
            }
            self.is_active
                .set((self.start)(self.handle.get(), UV_READABLE, on_readable) == 0);
        }
    }
}

/// Returns the address of a function that the process exports.
fn symbol(name: &CStr) -> Option<Pointer> {
    // SAFETY: `name` is a valid C string.
    let address = unsafe { libc::dlsym(libc::RTLD_DEFAULT, name.as_ptr()) };
    (!address.is_null()).then_some(address)
}
