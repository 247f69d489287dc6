//! Credentials that the program is asked for.

use std::ffi::{c_char, c_void};

use engine::{Credentials, CredentialsRequest, span_from_ms};

use crate::boundary::boundary;
use crate::call_error::CallError;
use crate::callback::CallbackGate;
use crate::convert::{read_optional_str, to_c_string};
use crate::options::UNSET;
use crate::status::Status;

/// A connection that is to get its credentials. It is there until the callback returns.
pub struct CredentialsRequestHandle {
    _opaque: [u8; 0],
}

/// Asked for the credentials of a connection to the server at `node`, an address without any: for each connection,
/// in time before they run out, and with `was_refused` 1 where the server refused the last ones. It gives them by
/// `quorlock_credentials_give`; where it does not, there are none for now, and it is asked again soon.
///
/// It runs on a thread of its own, possibly on several at once, and may take up to ten seconds; it must not throw or
/// `longjmp`. `quorlock_client_free` waits until it has returned.
pub type CredentialsCallback = Option<
    unsafe extern "C" fn(
        node: *const c_char,
        was_refused: i32,
        asked: *mut CredentialsRequestHandle,
        user_data: *mut c_void,
    ),
>;

/// Who asks the program.
pub(crate) struct CredentialsProvider {
    function: unsafe extern "C" fn(*const c_char, i32, *mut CredentialsRequestHandle, *mut c_void),
    user_data: *mut c_void,
    pub(crate) gate: CallbackGate,
}

// SAFETY: the header says that the callback and its user data are used on other threads, also at the same time.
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

    pub(crate) fn fetch(&self, request: &CredentialsRequest) -> Option<Credentials> {
        let node = to_c_string(request.node());
        let mut credentials: Option<Credentials> = None;
        let asked = (&raw mut credentials).cast::<CredentialsRequestHandle>();
        self.gate.run(|| {
            // SAFETY: the function and its data are good until the client is freed, which shuts the door and waits
            // for this to end; `given` outlives the call.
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

/// Gives a connection its credentials, inside the callback that was asked for them, and on its thread.
///
/// `user` is NULL where it is the URL's, `valid_for_ms` is `QUORLOCK_UNSET` where they do not run out, and
/// `cert_pem` and `key_pem`, a certificate to show and its private key, are NULL where there is none. Ownership: all
/// texts are copied and stay the program's, which may wipe them at once.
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
        // SAFETY: the caller's promise: NULL or NUL-terminated.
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
        // SAFETY: the caller's promise: what its callback was given, and it has not returned.
        unsafe { *asked.cast::<Option<Credentials>>() = Some(credentials) };
        Ok(())
    })
}
