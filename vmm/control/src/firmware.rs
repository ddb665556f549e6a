//! The paths at which Debian installs the files that a [`FirmwareConfig`](crate::FirmwareConfig) names.

/// From the package seabios.
pub const SEABIOS: &str = "/usr/share/seabios/bios-256k.bin";
/// From the package seabios.
pub const VGA_BIOS: &str = "/usr/share/seabios/vgabios-stdvga.bin";
/// The code and the variable template, from the package ovmf.
pub const OVMF: [&str; 2] = ["/usr/share/OVMF/OVMF_CODE_4M.fd", "/usr/share/OVMF/OVMF_VARS_4M.fd"];
/// The Secure Boot build of [`OVMF`]. Its variable template contains the Secure Boot keys.
pub const OVMF_SECURE_BOOT: [&str; 2] =
    ["/usr/share/OVMF/OVMF_CODE_4M.secboot.fd", "/usr/share/OVMF/OVMF_VARS_4M.ms.fd"];
/// From the package swtpm.
pub const SWTPM: &str = "/usr/bin/swtpm";
