//! The `credentials` callback, through which a program supplies short-lived passwords or certificates.
//!
//! The callback receives a pointer to a local variable of [`CredentialsProvider::fetch`], and
//! `quorlock_credentials_give` writes to that variable. The library copies the strings, so no memory
//! changes owner. Unlike a handle, this pointer is dereferenced, and is valid only during the callback.

use std::ffi::{c_char, c_void};

use engine::{Credentials, CredentialsRequest, span_from_ms};

use crate::boundary::boundary;
use crate::c_string::to_c_string;
use crate::call_error::CallError;
use crate::callback::CallbackGate;
use crate::convert::read_optional_str;
use crate::option_value::UNSET;
use crate::status::Status;

/// A request for the credentials of one connection. Pass it to `quorlock_credentials_give`. It is valid
/// only until the `credentials` callback returns.
pub struct CredentialsRequestHandle {
    _opaque: [u8; 0],
}

/// The type of `credentials`, which the library calls to get the credentials for a server.
///
/// The library calls it when it connects, unless the current credentials are still valid. It calls it
/// again before they expire, and after the server rejects them. If the server rejected the previous
/// credentials, `was_refused` is 1. `node` is the server's address without user or password.
///
/// Supply the credentials by calling `quorlock_credentials_give` with `asked`. If the callback returns
/// without doing so, the library calls it again after a short delay.
///
/// It runs on a separate thread, possibly on several concurrently, and may block for up to 10 seconds.
/// It must not throw or `longjmp`. `quorlock_client_free` waits for it to return.
pub type CredentialsCallback = Option<
    unsafe extern "C" fn(
        node: *const c_char,
        was_refused: i32,
        asked: *mut CredentialsRequestHandle,
        user_data: *mut c_void,
    ),
>;

/// The program's `credentials` callback.
pub(crate) struct CredentialsProvider {
    function: unsafe extern "C" fn(*const c_char, i32, *mut CredentialsRequestHandle, *mut c_void),
    user_data: *mut c_void,
    pub(crate) gate: CallbackGate,
}

// SAFETY: `quorlock.h` states that the callback and its user data are used on other threads, possibly
// concurrently.
unsafe impl Send for CredentialsProvider {}
// SAFETY: as above.
unsafe impl Sync for CredentialsProvider {}

impl CredentialsProvider {
    pub(crate) fn new(
        function: unsafe extern "C" fn(
            *const c_char,
            i32,
            *mut CredentialsRequestHandle,
            *mut c_void,
        ),
        user_data: *mut c_void,
    ) -> Self {
        let gate = CallbackGate::new();
        CredentialsProvider {
            function,
            user_data,
            gate,
        }
    }

    /// Runs the callback. Returns `None` if it supplied no credentials or the client was freed.
    pub(crate) fn fetch(&self, request: &CredentialsRequest) -> Option<Credentials> {
        let node = to_c_string(request.node());
        let mut credentials: Option<Credentials> = None;
        let asked = (&raw mut credentials).cast::<CredentialsRequestHandle>();
        self.gate.run(|| {
            // SAFETY: the function and its data are valid until the client is freed. Freeing the client closes the
            // gate, which waits for this call. `credentials` outlives the call.
            unsafe {
                (self.function)(
                    node.as_ptr(),
                    request.was_refused().into(),
                    asked,
                    self.user_data,
                );
            }
        });
        credentials
    }
}

/// Supplies the credentials that a `credentials` callback was asked for.
///
/// - `asked`: the request that the callback received.
/// - `user`: the user name, or NULL to use the name in the node's URL.
/// - `password`: the password or token. May be NULL.
/// - `valid_for_ms`: the time until the credentials expire, or `QUORLOCK_UNSET` if they do not expire.
/// - `cert_pem`, `key_pem`: a TLS client certificate and its private key in PEM format, or NULL.
///
/// Ownership: the strings are copied, so you can wipe them as soon as this returns.
///
/// Threads: call it only inside the callback, on the callback's thread.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorlock_credentials_give(
    asked: *mut CredentialsRequestHandle,
    user: *const c_char,
    password: *const c_char,
    valid_for_ms: u64,
    cert_pem: *const c_char,
    key_pem: *const c_char,
) -> Status {
    boundary((), |()| {
        if asked.is_null() {
            return Err(CallError::invalid_argument("asked", "must not be NULL"));
        }
        // SAFETY: the caller passes NULL or NUL-terminated strings.
        let (user, password, cert, key) = unsafe {
            (
                read_optional_str("user", user)?,
                read_optional_str("password", password)?,
                read_optional_str("cert_pem", cert_pem)?,
                read_optional_str("key_pem", key_pem)?,
            )
        };
        let mut credentials = Credentials::new();
        if let Some(user) = user {
            credentials = credentials.user(user);
        }
        if let Some(password) = password {
            credentials = credentials.password(password);
        }
        if valid_for_ms != UNSET {
            credentials = credentials.valid_for(span_from_ms("valid_for_ms", valid_for_ms as f64)?);
        }
        if cert.is_some() || key.is_some() {
            credentials =
                credentials.certificate(cert.unwrap_or_default(), key.unwrap_or_default());
        }
        // SAFETY: the caller passes the pointer that its running callback received, which refers to the local
        // variable in `CredentialsProvider::fetch`.
        unsafe { *asked.cast::<Option<Credentials>>() = Some(credentials) };
        Ok(())
    })
}
