//! The VMM's sandbox (ADR 0016). With `vmm run --sandbox`, which hostd uses, the process drops its privileges before it
//! parses any data from a guest, an image or a stream. Without the flag, threads still have roles and names but no
//! restrictions.
//!
//! ```text
//! hostd: fork, exec          root, with the lock and the taps open
//!   main thread, alone       reads the configuration, takes the lock
//!                            opens taps, /dev/kvm, huge pages, kernel, initrd and disks, and parses none of them
//!   sandbox::enter           no_new_privs
//!                            an empty network namespace  [taps stay open]
//!                            Landlock: run directory, marker, no TCP bind or connect
//!                            without Landlock: a mount namespace with only those directories
//!                            a per-VM user and group
//!                            no capabilities
//!                            the main thread's seccomp filter, which all other threads inherit
//!   first other thread       log
//!   every thread             adds its role's filter      [Role::spawn]
//!   guest, stream, disks     parsed, run, served         [all of the above applies]
//! ```
//!
//! A system call that no rule allows kills the process with SIGSYS, after a message on stderr that names the call
//! ([`violation`]). The cause is a mistake in [`tables`] or an attack; either must be visible and must not continue.
//!
//! [`role`] defines the thread roles, [`tables`] the calls that each may make, and [`rule`] a single rule. [`filter`]
//! compiles and installs the filters, and [`confine`] applies the other restrictions. `tests/vmm/sandbox.rs` checks
//! that each role's filter is enforced, and that every rule is used or has a documented reason.

mod confine;
mod filter;
pub mod kvm_requests;
mod role;
mod rule;
pub mod tables;
pub(crate) mod vfio_requests;
mod violation;

use crate::sys;

pub(crate) use confine::restrict_helper;
pub use confine::{AllowedPaths, ConfineError};
pub use filter::FilterError;
pub(crate) use filter::allow_passthrough;

#[cfg(test)]
pub(crate) use filter::filter_this_thread;
pub use role::ThreadRole;
pub use rule::Rule;
pub use rustix::process::RawUid as UserId;

#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    #[error("cannot enter the sandbox")]
    Confine(#[from] ConfineError),
    #[error("cannot enter the sandbox")]
    Filter(#[from] FilterError),
    #[error("cannot enter the sandbox: installing the SIGSYS handler failed")]
    Handler(#[source] std::io::Error),
}

/// Enters the sandbox irreversibly. Call on the main thread before any other thread exists. If `user` is set, the
/// process switches to that user.
pub fn enter(allowed_paths: &AllowedPaths, user: Option<UserId>) -> Result<(), SandboxError> {
    confine::enter(allowed_paths, user)?;
    filter_calls()
}

/// Installs only the seccomp filters, for this thread and every thread later spawned with a [`ThreadRole`].
pub fn filter_calls() -> Result<(), SandboxError> {
    sys::prepare();
    // Print no backtrace, which would need files that the sandbox blocks.
    std::panic::set_hook(Box::new(|panic| eprintln!("vmm: {panic}")));
    violation::install_handler().map_err(SandboxError::Handler)?;
    filter::activate()?;
    Ok(())
}
