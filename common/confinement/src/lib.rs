//! Confines processes that parse untrusted data, with or without Landlock (ADR 72). [`confine`] is for a program such
//! as qemu-img, and [`confine_appliance`] for libguestfs. A process with a sandbox of its own uses only the
//! [`PrivateRoot`].
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

mod appliance;
mod broker;
mod filter;
mod program;
mod root;
#[cfg(test)]
mod tests;

use std::io;

pub use appliance::{QemuWrapper, confine_appliance};
pub use broker::FileBroker;
pub use filter::without_system_call;
pub use program::{confine, is_privileged};
pub use root::PrivateRoot;

const LANDLOCK_CREATE_RULESET_VERSION: i32 = 1;

/// Whether the kernel has Landlock and has enabled it.
pub fn has_landlock() -> bool {
    // SAFETY: queries the ABI version; no pointer is passed.
    unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, 0usize, 0usize, LANDLOCK_CREATE_RULESET_VERSION) >= 1 }
}

/// Converts the result of a system call.
fn check_syscall(result: impl Into<i64>) -> io::Result<i64> {
    let result = result.into();
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
