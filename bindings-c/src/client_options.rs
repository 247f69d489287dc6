//! A client's options.

use std::ffi::{c_char, c_void};
use std::mem::offset_of;
use std::path::PathBuf;
use std::ptr;
use std::sync::Arc;
use std::time::Duration;

use engine::{ClientBuilder, Error, Fencing, RestartGuard, span_from_ms};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::client::{Callbacks, EventCallback, EventSink};
use crate::convert::read_optional_str;
use crate::credentials::{CredentialsCallback, CredentialsProvider};
use crate::pulse::{PulseCallback, Watchdog};
use crate::status::Status;
use crate::versioned::{Versioned, initialize, read_options};
pub(crate) use crate::zeroed::UNSET;
use crate::zeroed::reject_zeroed;

/// `QUORLOCK_UNSET_FLAG`.
pub(crate) const UNSET_FLAG: i32 = -1;

/// Options of a client. Start from `QUORLOCK_CLIENT_OPTIONS_INIT`, which leaves all of them unset;
/// NULL means the same as that. Texts are copied; they need not outlive the call.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct ClientOptions {
    /// `sizeof(quorlock_client_options)`, set by the `_INIT` macro.
    pub size: usize,
    /// How long a lease lives without renewal: 10 ms to 24 h, 10 s by default.
    pub ttl_ms: u64,
    /// How long `acquire` waits at most: 30 s by default.
    pub wait_ms: u64,
    /// The older name of `hold_max_ms`.
    pub hold_ms_max: u64,
    /// How often a lease may be renewed: 100,000 times by default.
    pub renewals_max: u64,
    /// Strict limit for the response of one node. By default a call waits for a node that the majority
    /// needs for half of the ttl, and for 5 s at most.
    pub node_timeout_ms: u64,
    /// How long each phase of making a connection may take: 1 s by default.
    pub connect_timeout_ms: u64,
    /// How long the nodes remember that a ticket's work is done: 1 h by default.
    pub ticket_retention_ms: u64,
    /// The most calls of this client that may wait at once: 10,000 by default and at most.
    pub waiters_max: u64,
    /// Whether leases are renewed in the background: 1 (default) or 0.
    pub renew: i32,
    /// One of `QUORLOCK_FENCING_AUTO` (default), `_REQUIRED` and `_OFF`.
    pub fencing: i32,
    /// 0 switches the checks of certificates off: whoever can reach the network can then read and change
    /// everything. `on_event` is told `unverified` for each such node, inside `quorlock_client_connect`.
    /// 1 by default.
    pub tls_verify: i32,
    /// One of `QUORLOCK_RESTART_GUARD_AUTO` (default: with three nodes or more), `_ON` and `_OFF`:
    /// whether a node that came back without its data is kept from voting until it is safe.
    pub restart_guard: i32,
    /// What every key begins with; NULL for nothing. At most 256 bytes, no `{` or `}`.
    pub key_prefix: *const c_char,
    /// The older name of `label`.
    pub owner: *const c_char,
    /// Certificates to trust for `rediss://`, in PEM, beside the built-in roots; NULL for none.
    pub tls_ca_pem: *const c_char,
    /// Told of everything that happens to this client's locks; NULL for nobody.
    pub on_event: EventCallback,
    /// Handed to `on_event` as it is.
    pub event_data: *mut c_void,
    /// 0 lets a cluster wait for the longest ttl of which every node answers and none has ever been
    /// used; by default, 1, it may be used at once.
    pub assume_fresh: i32,
    /// The older name of `local_handover`.
    pub cohort: i32,
    /// The older name of `silence_max_ms`.
    pub silence_ms_max: u64,
    /// Asks the event loop for a sign of life; NULL where it gives one by itself.
    pub on_pulse: PulseCallback,
    /// Handed to `on_pulse` as it is.
    pub pulse_data: *mut c_void,
    /// The certificate this client shows to servers that ask for one, as Redis and Valkey do by default, in
    /// PEM, with those between it and its authority behind it; NULL for none. Needs `tls_key_pem`.
    pub tls_cert_pem: *const c_char,
    /// The private key of `tls_cert_pem`, in PEM, not encrypted; NULL for none. Copied, never shown or logged.
    pub tls_key_pem: *const c_char,
    /// A file with the user to log in as; NULL for the URLs' own. This and the files that follow are read again for
    /// each connection, so that what is renewed is taken while the program runs.
    pub user_file: *const c_char,
    /// A file with the password, in place of one in the URLs; NULL for none. A line break at its end is no part of it.
    pub password_file: *const c_char,
    /// `tls_ca_pem` in a file; NULL for none.
    pub tls_ca_file: *const c_char,
    /// `tls_cert_pem` in a file; NULL for none.
    pub tls_cert_file: *const c_char,
    /// `tls_key_pem` in a file; NULL for none.
    pub tls_key_file: *const c_char,
    /// Asked for the credentials of each connection; NULL where they are in the URLs or in files.
    pub credentials: CredentialsCallback,
    /// Handed to `credentials` as it is.
    pub credentials_data: *mut c_void,
    /// How long a lease may be held in all, renewals included: 1 h by default.
    pub hold_max_ms: u64,
    /// For how long the program's event loop may be silent before its locks are lost: 100 ms or more. By
    /// default nobody asks it; see `quorlock_client_beat`.
    pub silence_max_ms: u64,
    /// Free text that `inspect` shows beside host, process and language of a holder; NULL for none.
    pub label: *const c_char,
    /// Whether a released mutex goes straight to the next caller of this client, without a word to the
    /// servers: 1 (default), for 10 ms at a time, and sixteen times at most while other clients wait; or 0.
    pub local_handover: i32,
    /// Room for one more yes or no: leave it as the `_INIT` macro sets it.
    pub reserved: i32,
}

// SAFETY: `repr(C)`, `size` first, integers, pointers and an optional function.
unsafe impl Versioned for ClientOptions {
    const SIZE_MIN: usize = offset_of!(Self, assume_fresh);
}

impl ClientOptions {
    /// Nothing set.
    const UNSET: Self = ClientOptions {
        size: size_of::<Self>(),
        ttl_ms: UNSET,
        wait_ms: UNSET,
        hold_ms_max: UNSET,
        renewals_max: UNSET,
        node_timeout_ms: UNSET,
        connect_timeout_ms: UNSET,
        ticket_retention_ms: UNSET,
        waiters_max: UNSET,
        renew: UNSET_FLAG,
        fencing: UNSET_FLAG,
        tls_verify: UNSET_FLAG,
        restart_guard: 0,
        key_prefix: ptr::null(),
        owner: ptr::null(),
        tls_ca_pem: ptr::null(),
        on_event: None,
        event_data: ptr::null_mut(),
        assume_fresh: UNSET_FLAG,
        cohort: UNSET_FLAG,
        silence_ms_max: UNSET,
        on_pulse: None,
        pulse_data: ptr::null_mut(),
        tls_cert_pem: ptr::null(),
        tls_key_pem: ptr::null(),
        user_file: ptr::null(),
        password_file: ptr::null(),
        tls_ca_file: ptr::null(),
        tls_cert_file: ptr::null(),
        tls_key_file: ptr::null(),
        credentials: None,
        credentials_data: ptr::null_mut(),
        hold_max_ms: UNSET,
        silence_max_ms: UNSET,
        label: ptr::null(),
        local_handover: UNSET_FLAG,
        reserved: UNSET_FLAG,
    };

    /// What the caller set, over nothing set, each option under its present name.
    ///
    /// # Safety
    /// `place` is NULL, or its first field holds the number of bytes that can be read there; texts
    /// in it are NUL-terminated.
    pub(crate) unsafe fn read(place: *const Self) -> Result<Self, Box<CallError>> {
        // SAFETY: the caller's promise, handed on.
        let mut given = unsafe { read_options(place, Self::UNSET) }?;
        given.check_initialized()?;
        let (hold, silence) = (given.hold_ms_max, given.silence_ms_max);
        let (owner, cohort) = (given.owner, given.cohort);
        by_one_name(hold, &mut given.hold_max_ms, UNSET, HOLD, HOLD.0)?;
        by_one_name(
            silence,
            &mut given.silence_max_ms,
            UNSET,
            SILENCE,
            SILENCE.0,
        )?;
        by_one_name(
            owner,
            &mut given.label,
            ptr::null(),
            ("owner", "label"),
            "owner",
        )?;
        let names = ("cohort", "local_handover");
        by_one_name(
            cohort,
            &mut given.local_handover,
            UNSET_FLAG,
            names,
            "cohort",
        )?;
        Ok(given)
    }

    fn check_initialized(&self) -> Result<(), Box<CallError>> {
        let positive = [
            (offset_of!(Self, ttl_ms), self.ttl_ms),
            (offset_of!(Self, hold_ms_max), self.hold_ms_max),
            (offset_of!(Self, renewals_max), self.renewals_max),
            (offset_of!(Self, node_timeout_ms), self.node_timeout_ms),
            (
                offset_of!(Self, connect_timeout_ms),
                self.connect_timeout_ms,
            ),
            (
                offset_of!(Self, ticket_retention_ms),
                self.ticket_retention_ms,
            ),
            (offset_of!(Self, waiters_max), self.waiters_max),
            (offset_of!(Self, silence_ms_max), self.silence_ms_max),
            (offset_of!(Self, hold_max_ms), self.hold_max_ms),
            (offset_of!(Self, silence_max_ms), self.silence_max_ms),
        ];
        let aliases = [
            (self.hold_ms_max, self.hold_max_ms),
            (self.silence_ms_max, self.silence_max_ms),
        ];
        reject_zeroed("client_options", self.size, &positive, &aliases)
    }

    /// `error`, about an option that was perhaps given by its older name, as the caller named it.
    pub(crate) fn as_typed(&self, error: Error) -> Error {
        let older = [(HOLD.0, self.hold_ms_max), (SILENCE.0, self.silence_ms_max)];
        let mut older = older.into_iter().filter(|(_, ms)| *ms != UNSET);
        match older.find(|(name, _)| error.field() == Some(name)) {
            Some((name, _)) => error.typed_as(name),
            None => error,
        }
    }

    /// The engine's builder with what is set here, and what it calls back.
    ///
    /// # Safety
    /// The texts are NULL or NUL-terminated.
    pub(crate) unsafe fn builder(&self) -> Result<(ClientBuilder, Callbacks), Box<CallError>> {
        let mut builder = engine::Client::builder().language("c");
        type Setter = fn(ClientBuilder, Duration) -> ClientBuilder;
        let spans: [(&'static str, u64, Setter); 6] = [
            ("ttl_ms", self.ttl_ms, ClientBuilder::ttl),
            ("wait_ms", self.wait_ms, ClientBuilder::wait),
            ("hold_ms_max", self.hold_max_ms, ClientBuilder::hold_max),
            (
                "node_timeout_ms",
                self.node_timeout_ms,
                ClientBuilder::node_timeout,
            ),
            (
                "connect_timeout_ms",
                self.connect_timeout_ms,
                ClientBuilder::connect_timeout,
            ),
            (
                "ticket_retention_ms",
                self.ticket_retention_ms,
                ClientBuilder::ticket_retention,
            ),
        ];
        for (field, ms, set) in spans {
            if ms != UNSET {
                let span = span_from_ms(field, ms as f64);
                builder = set(builder, span.map_err(|error| self.as_typed(error))?);
            }
        }
        if self.renewals_max != UNSET {
            builder = builder.renewals_max(count("renewals_max", self.renewals_max)?);
        }
        if self.waiters_max != UNSET {
            builder = builder.waiters_max(count("waiters_max", self.waiters_max)?);
        }
        if let Some(renew) = flag_given("renew", self.renew)? {
            builder = builder.renew(renew);
        }
        if let Some(verify) = flag_given("tls_verify", self.tls_verify)? {
            builder = builder.tls_verify(verify);
        }
        if let Some(assume) = flag_given("assume_fresh", self.assume_fresh)? {
            builder = builder.assume_fresh(assume);
        }
        if let Some(local_handover) = flag_given("cohort", self.local_handover)? {
            builder = builder.local_handover(local_handover);
        }
        builder = builder.restart_guard(match self.restart_guard {
            0 => RestartGuard::Auto,
            1 => RestartGuard::On,
            2 => RestartGuard::Off,
            _ => {
                let message = "must be QUORLOCK_RESTART_GUARD_AUTO, _ON or _OFF";
                return Err(CallError::invalid_argument("restart_guard", message));
            }
        });
        match self.fencing {
            UNSET_FLAG => {}
            0 => builder = builder.fencing(Fencing::Auto),
            1 => builder = builder.fencing(Fencing::Required),
            2 => builder = builder.fencing(Fencing::Off),
            _ => {
                let message = "must be QUORLOCK_FENCING_AUTO, _REQUIRED or _OFF";
                return Err(CallError::invalid_argument("fencing", message));
            }
        }
        // SAFETY: the caller's promise, handed on.
        let texts = unsafe {
            (
                read_optional_str("key_prefix", self.key_prefix)?,
                read_optional_str("owner", self.label)?,
                read_optional_str("tls_ca_pem", self.tls_ca_pem)?,
                read_optional_str("tls_cert_pem", self.tls_cert_pem)?,
                read_optional_str("tls_key_pem", self.tls_key_pem)?,
            )
        };
        if let Some(prefix) = texts.0 {
            builder = builder.key_prefix(prefix);
        }
        if let Some(label) = texts.1 {
            builder = builder.label(label);
        }
        if let Some(pem) = texts.2 {
            builder = builder.tls_ca_pem(pem);
        }
        if let Some(pem) = texts.3 {
            builder = builder.tls_cert_pem(pem);
        }
        if let Some(pem) = texts.4 {
            builder = builder.tls_key_pem(pem);
        }
        type FileSetter = fn(ClientBuilder, PathBuf) -> ClientBuilder;
        let files: [(&'static str, *const c_char, FileSetter); 5] = [
            ("user_file", self.user_file, ClientBuilder::user_file),
            (
                "password_file",
                self.password_file,
                ClientBuilder::password_file,
            ),
            ("tls_ca_file", self.tls_ca_file, ClientBuilder::tls_ca_file),
            (
                "tls_cert_file",
                self.tls_cert_file,
                ClientBuilder::tls_cert_file,
            ),
            (
                "tls_key_file",
                self.tls_key_file,
                ClientBuilder::tls_key_file,
            ),
        ];
        for (field, path, set) in files {
            // SAFETY: the caller's promise, handed on.
            if let Some(path) = unsafe { read_optional_str(field, path)? } {
                builder = set(builder, path.into());
            }
        }
        let mut callbacks = Callbacks::default();
        if let Some(function) = self.credentials {
            let provider = Arc::new(CredentialsProvider::new(function, self.credentials_data));
            callbacks.credentials = Some(Arc::clone(&provider));
            builder = builder.credentials_blocking(move |request| provider.fetch(&request));
        }
        if self.silence_max_ms != UNSET {
            let silence_max = span_from_ms("silence_ms_max", self.silence_max_ms as f64)?;
            let watchdog = callbacks
                .watchdog
                .insert(Watchdog::new(self.on_pulse, self.pulse_data));
            builder = builder.pulse(watchdog.pulse(), silence_max);
        }
        if let Some(on_event) = self.on_event {
            let sink = Arc::new(EventSink::new(on_event, self.event_data));
            callbacks.events = Some(Arc::clone(&sink));
            builder = builder.on_event(move |event| sink.emit(event));
        }
        Ok((builder, callbacks))
    }
}

/// Sets every field of `options` to its default, like `QUORLOCK_CLIENT_OPTIONS_INIT`. Use it from
/// languages that cannot expand C macros. Pass the size of your struct as `size`:
/// `sizeof(quorlock_client_options)` in C.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT`, and writes nothing, if the size is invalid. Threads: any.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_options_init(
    options: *mut ClientOptions,
    size: usize,
) -> Status {
    // SAFETY: the caller guarantees that `options` is NULL or has `size` bytes.
    boundary((), |()| unsafe {
        initialize(options, size, ClientOptions::UNSET)
    })
}

/// The older and the present name of options that had their unit in the middle.
pub(crate) const HOLD: (&str, &str) = ("hold_ms_max", "hold_max_ms");
const SILENCE: (&str, &str) = ("silence_ms_max", "silence_max_ms");

/// Moves an option that was given by its older name to its present one. By both at once it is an error.
pub(crate) fn by_one_name<T: Copy + PartialEq>(
    given: T,
    option: &mut T,
    unset: T,
    (older, name): (&'static str, &'static str),
    field: &'static str,
) -> Result<(), Box<CallError>> {
    if given == unset {
        return Ok(());
    }
    if *option != unset {
        return Err(Error::named_twice(field, older, name).into());
    }
    *option = given;
    Ok(())
}

/// A yes or no of the caller: `None` where it is unset.
pub(crate) fn flag_given(field: &'static str, flag: i32) -> Result<Option<bool>, Box<CallError>> {
    match flag {
        UNSET_FLAG => Ok(None),
        0 => Ok(Some(false)),
        1 => Ok(Some(true)),
        _ => {
            let message = "must be 0, 1 or QUORLOCK_UNSET_FLAG";
            Err(CallError::invalid_argument(field, message))
        }
    }
}

/// Converts a duration argument in milliseconds. Returns `None` for `QUORLOCK_UNSET`.
pub(crate) fn optional_span(
    field: &'static str,
    ms: u64,
) -> Result<Option<Duration>, Box<CallError>> {
    match ms {
        UNSET => Ok(None),
        ms => Ok(Some(span_from_ms(field, ms as f64)?)),
    }
}

/// A number that the engine keeps in fewer bits.
pub(crate) fn count<T: TryFrom<u64>>(
    field: &'static str,
    number: u64,
) -> Result<T, Box<CallError>> {
    T::try_from(number).map_err(|_| Error::invalid(field, "is too large").into())
}
