//! Finds the files that a [`FirmwareConfig`](crate::FirmwareConfig) names (ADR 73). Start at [`FirmwareLookup`].

mod descriptor;
mod kind;
mod lookup;
mod overrides;
#[cfg(test)]
mod tests;
mod validate;

pub use kind::{FirmwareFiles, FirmwareKind, e1000e_rom};
pub use lookup::{FirmwareLookup, LookupError, UnusableFile};
pub use overrides::FirmwareOverrides;
pub use validate::{MAX_CODE_BYTES, MAX_ROM_BYTES, check_code, check_option_rom};

/// From the package swtpm, on every supported distribution.
pub const SWTPM: &str = "/usr/bin/swtpm";
