//! Reads how this process treats a signal.

use std::mem::MaybeUninit;

/// Returns true if this process ignores SIGHUP, as under `nohup`.
#[expect(unsafe_code, reason = "rustix has no safe `sigaction`")]
pub fn ignores_hangup() -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: Without a new action, the call only writes the current one. Zeros are a valid value of each field.
    unsafe {
        libc::sigaction(libc::SIGHUP, std::ptr::null(), action.as_mut_ptr()) == 0
            && action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}
