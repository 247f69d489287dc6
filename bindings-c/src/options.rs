//! Reads the option structs that C passes, and hands their values to the engine.
//!
//! The structs are generated from the engine's option table. A field that still has its initial value is skipped, so
//! the engine decides all defaults and ranges. This file converts the other fields by the kind of their option, and
//! connects the callbacks.

use std::ffi::c_char;
use std::sync::Arc;
use std::time::Duration;

use engine::option_schema::{OptionKind, OptionSpec, OptionValue};
use engine::{AcquireOptions, ClientBuilder, Error, span_from_ms};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::canceller::Canceller;
use crate::client::{Callbacks, EventSink};
use crate::credentials::CredentialsProvider;
use crate::handle::Live;
pub(crate) use crate::option_structs::{AcquireOptionsGiven, ClientOptions};
use crate::pulse::Watchdog;
use crate::status::Status;
use crate::versioned::{Versioned, initialize, read_options};

/// `QUORLOCK_UNSET`. No option can have this value, so 0 and negative numbers that C converts
/// implicitly are still reported as out of range.
pub(crate) const UNSET: u64 = 1 << 63;

/// `QUORLOCK_UNSET_FLAG`.
pub(crate) const UNSET_FLAG: i32 = -1;

/// The value of a field that is set.
pub(crate) enum CValue {
    /// A duration in milliseconds, or a count.
    Number(u64),
    /// A boolean, or the index of a choice.
    Int(i32),
    /// A pointer that is not NULL.
    String(*const c_char),
}

impl CValue {
    /// Converts the value to the kind of `option`.
    ///
    /// # Safety
    /// A string is NUL-terminated.
    unsafe fn convert(self, option: &OptionSpec) -> Result<OptionValue, Error> {
        let field = option.field;
        match (self, option.kind) {
            (CValue::Number(ms), OptionKind::Duration) => {
                Ok(span_from_ms(field, ms as f64)?.into())
            }
            (CValue::Number(count), _) => Ok(OptionValue::Count(count)),
            (CValue::Int(index), OptionKind::Choice(choices)) => choice(option, choices, index),
            (CValue::Int(flag @ (0 | 1)), _) => Ok((flag == 1).into()),
            (CValue::Int(_), _) => {
                Err(Error::invalid(field, "must be 0, 1 or QUORLOCK_UNSET_FLAG"))
            }
            (CValue::String(pointer), kind) => {
                // SAFETY: the pointer is not NULL, and the caller guarantees the terminator.
                let text = unsafe { std::ffi::CStr::from_ptr(pointer) }.to_str();
                let text = text.map_err(|_| Error::invalid(field, "must be valid UTF-8"))?;
                Ok(match kind {
                    OptionKind::Path => OptionValue::Path(text.into()),
                    _ => OptionValue::Text(text.to_owned()),
                })
            }
        }
    }
}

/// Converts a constant such as `QUORLOCK_FENCING_OFF`, whose value is an index into `choices`.
fn choice(option: &OptionSpec, choices: &[&str], index: i32) -> Result<OptionValue, Error> {
    if let Some(choice) = usize::try_from(index)
        .ok()
        .and_then(|index| choices.get(index))
    {
        return Ok(OptionValue::Text((*choice).to_owned()));
    }
    let constant = |choice: &&str| format!("QUORLOCK_{}_{choice}", option.name).to_uppercase();
    let constants: Vec<String> = choices.iter().map(constant).collect();
    let message = format!("must be one of {}", constants.join(", "));
    Err(Error::invalid(option.field, message))
}

// SAFETY: the struct is `repr(C)`, starts with `size`, and has only integers, pointers and optional functions.
unsafe impl Versioned for ClientOptions {
    const SIZE_MIN: usize = std::mem::offset_of!(Self, assume_fresh);
}

impl ClientOptions {
    /// Returns a builder with the options at `pointer`, and the callbacks that the client must keep.
    ///
    /// # Safety
    /// `pointer` is NULL, or its first field is the number of readable bytes. The strings are NUL-terminated.
    pub(crate) unsafe fn read(
        pointer: *const Self,
    ) -> Result<(ClientBuilder, Callbacks), Box<CallError>> {
        // SAFETY: guaranteed by the caller.
        let given = unsafe { read_options(pointer, Self::unset()) }?;
        given.check_initialized()?;
        let mut builder = engine::Client::builder().language("c");
        let mut watches_event_loop = false;
        for (name, value) in given.values() {
            let Some(value) = value else { continue };
            builder.set(name, |option| {
                watches_event_loop |= option.name == "silence_max";
                // SAFETY: guaranteed by the caller.
                unsafe { value.convert(option) }
            })?;
        }
        let mut callbacks = Callbacks::default();
        if let Some(function) = given.credentials {
            let provider = Arc::new(CredentialsProvider::new(function, given.credentials_data));
            callbacks.credentials = Some(Arc::clone(&provider));
            builder = builder.credentials_blocking(move |request| provider.fetch(&request));
        }
        if watches_event_loop {
            let watchdog = Watchdog::new(given.on_pulse, given.pulse_data);
            builder = builder.watch_event_loop(callbacks.watchdog.insert(watchdog).pulse());
        }
        if let Some(on_event) = given.on_event {
            let sink = Arc::new(EventSink::new(on_event, given.event_data));
            callbacks.events = Some(Arc::clone(&sink));
            builder = builder.on_event(move |event| sink.emit(event));
        }
        Ok((builder, callbacks))
    }
}

// SAFETY: the struct is `repr(C)`, starts with `size`, and has only integers and pointers.
unsafe impl Versioned for AcquireOptionsGiven {
    const SIZE_MIN: usize = std::mem::offset_of!(Self, permits);
}

/// The engine's options for a call, and its canceller.
pub(crate) type Given = (AcquireOptions, Option<Arc<Live<Canceller>>>);

impl AcquireOptionsGiven {
    /// Converts the options at `pointer`.
    ///
    /// # Safety
    /// `pointer` is NULL, or its first field is the number of readable bytes. Any strings are NUL-terminated.
    pub(crate) unsafe fn read(pointer: *const Self) -> Result<Given, Box<CallError>> {
        // SAFETY: guaranteed by the caller.
        let given = unsafe { read_options(pointer, Self::unset()) }?;
        given.check_initialized()?;
        let mut options = AcquireOptions::new();
        for (name, value) in given.values() {
            if let Some(value) = value {
                // SAFETY: guaranteed by the caller.
                options.set(name, |option| unsafe { value.convert(option) })?;
            }
        }
        Ok((options, Canceller::of(given.canceller)?))
    }
}

/// Sets every field of `options` to its default, like `QUORLOCK_CLIENT_OPTIONS_INIT`. Use it from
/// languages that cannot expand C macros. Pass the size of your struct as `size`:
/// `sizeof(quorlock_client_options)` in C.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT`, and writes nothing, if the size is invalid. Threads: you
/// can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_client_options_init(
    options: *mut ClientOptions,
    size: usize,
) -> Status {
    // SAFETY: the caller guarantees that `options` is NULL or has `size` bytes.
    boundary((), |()| unsafe {
        initialize(options, size, ClientOptions::unset())
    })
}

/// Sets every field of `options` to its default, like `QUORLOCK_ACQUIRE_OPTIONS_INIT`. Use it from
/// languages that cannot expand C macros. Pass the size of your struct as `size`:
/// `sizeof(quorlock_acquire_options)` in C.
///
/// Returns `QUORLOCK_INVALID_ARGUMENT`, and writes nothing, if the size is invalid. Threads: you
/// can call this function from any thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_acquire_options_init(
    options: *mut AcquireOptionsGiven,
    size: usize,
) -> Status {
    // SAFETY: the caller guarantees that `options` is NULL or has `size` bytes.
    boundary((), |()| unsafe {
        initialize(options, size, AcquireOptionsGiven::unset())
    })
}

/// Returns an error if the struct `quorlock_<name>` looks zero-initialized.
///
/// Such a struct cannot be accepted. An omitted `tls_verify` or `renew` looks the same as an
/// explicit 0, so either interpretation would override what some callers meant.
///
/// `positive` has the offset and value of each field for which 0 is invalid. `aliases` has the
/// values of each deprecated field and its replacement. A single 0 in an otherwise initialized
/// struct is left to the validation of that field.
pub(crate) fn reject_zeroed(
    name: &str,
    size: usize,
    positive: &[(usize, u64)],
    aliases: &[(u64, u64)],
) -> Result<(), Error> {
    let count = |wanted: u64| {
        let known_to_caller = positive.iter().filter(|(offset, _)| *offset < size);
        known_to_caller
            .filter(|(_, value)| *value == wanted)
            .count()
    };
    let alias_omitted = aliases.iter().any(|(old, new)| *old == 0 && *new != UNSET);
    let is_zeroed = match count(0) {
        0 => false,
        1 => count(UNSET) == 0 || alias_omitted,
        _ => true,
    };
    if !is_zeroed {
        return Ok(());
    }
    Err(zeroed_error(name))
}

/// Returns the error for a struct `quorlock_<name>` that was zero-initialized.
pub(crate) fn zeroed_error(name: &str) -> Error {
    let message = format!(
        "0 does not mean \"default\". A designated initializer or memset sets omitted fields to 0. Instead, start \
         from QUORLOCK_{}_INIT or call quorlock_{name}_init(), then assign the fields",
        name.to_uppercase()
    );
    Error::invalid("options", message)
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

/// Converts a flag in a hand-written options struct. Returns `None` for `QUORLOCK_UNSET_FLAG`.
pub(crate) fn optional_flag(field: &'static str, flag: i32) -> Result<Option<bool>, Error> {
    match flag {
        UNSET_FLAG => Ok(None),
        0 | 1 => Ok(Some(flag == 1)),
        _ => Err(Error::invalid(field, "must be 0, 1 or QUORLOCK_UNSET_FLAG")),
    }
}

/// Converts a count argument to the engine's smaller integer type.
pub(crate) fn count<T: TryFrom<u64>>(
    field: &'static str,
    number: u64,
) -> Result<T, Box<CallError>> {
    T::try_from(number).map_err(|_| Error::invalid(field, "is too large").into())
}
