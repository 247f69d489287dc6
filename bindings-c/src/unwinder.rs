//! Initializes the stack unwinder that a static link adds to a program.
//!
//! glibc cancels a thread with the unwinder in `libgcc_s.so.1`. If the program is compiled with `-fexceptions`, that
//! unwinder calls the program's copy from `libgcc_eh.a`, which aborts unless it has started an unwind before.
//! Omitting the copy would make every statically linked program depend on `libgcc_s.so.1`.

use std::ffi::{c_int, c_void};
use std::ptr::null_mut;

unsafe extern "C" {
    fn _Unwind_FindEnclosingFunction(address: *const c_void) -> *const c_void;
    fn _Unwind_Backtrace(
        visit: extern "C" fn(*mut c_void, *mut c_void) -> c_int,
        data: *mut c_void,
    ) -> c_int;
}

/// Starts a backtrace and stops at its first frame. Does nothing in a program without unwind tables.
pub(crate) extern "C" fn initialize() {
    extern "C" fn stop(_frame: *mut c_void, _data: *mut c_void) -> c_int {
        const END_OF_STACK: c_int = 5;
        END_OF_STACK
    }
    // The lookup expects a return address, so it subtracts one.
    let address = (initialize as *const c_void).wrapping_byte_add(1);
    // SAFETY: the lookup accepts any address, and `stop` reads neither of its arguments.
    unsafe {
        if !_Unwind_FindEnclosingFunction(address).is_null() {
            _Unwind_Backtrace(stop, null_mut());
        }
    }
}
