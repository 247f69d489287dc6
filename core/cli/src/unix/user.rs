//! Identifies the user who runs the command on Unix.

use std::ffi::CStr;
use std::mem::MaybeUninit;

use nix::libc;

/// Returns the user's name, or the numeric ID if the user has no name. Under sudo, returns the user who ran sudo.
pub(crate) fn name() -> String {
    // SAFETY: `getuid` has no preconditions.
    let uid = unsafe { libc::getuid() };
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    variable("SUDO_USER")
        .or_else(|| look_up(uid))
        .or_else(|| variable("USER"))
        .unwrap_or_else(|| format!("uid {uid}"))
}

fn look_up(uid: libc::uid_t) -> Option<String> {
    let mut entry = MaybeUninit::<libc::passwd>::uninit();
    let mut strings = [0; 4096];
    let mut found = std::ptr::null_mut();
    // SAFETY: the pointers are valid for writes, and the length is that of `strings`.
    let status = unsafe {
        let (buffer, length) = (strings.as_mut_ptr(), strings.len());
        libc::getpwuid_r(uid, entry.as_mut_ptr(), buffer, length, &raw mut found)
    };
    if status != 0 || found.is_null() {
        return None;
    }
    // SAFETY: the call succeeded, so `found` points to `entry`, whose name is a C string in `strings`.
    let name = unsafe { CStr::from_ptr((*found).pw_name) };
    Some(name.to_string_lossy().into_owned())
}
