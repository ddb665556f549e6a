//! `quorate site fencing ...` and `quorate fence-device ...`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::parse_pair;

#[derive(Debug, Subcommand)]
pub(crate) enum FencingCommand {
    /// Enable automatic fencing and failover (the default)
    #[command(after_help = "Example:\n  quorate site fencing arm")]
    Arm,
    /// Disable automatic fencing and failover, such as during network or storage work
    ///
    /// The VMs of failed hosts wait, and watchdogs do not reset hosts. `quorate status` shows an alarm until fencing is
    /// armed again.
    #[command(after_help = "Example:\n  quorate site fencing disarm")]
    Disarm,
}

#[derive(Debug, Subcommand)]
pub(crate) enum FenceDeviceCommand {
    /// List the fence devices of all hosts, or of one
    #[command(after_help = "Example:\n  quorate fence-device list")]
    List { host: Option<String> },
    /// Show a fence device, without its secrets
    #[command(after_help = "Example:\n  quorate fence-device show n2 ipmi")]
    Show { host: String, name: String },
    /// Add a fence device to a host; fence-agents must be installed on the other hosts
    ///
    /// A device with the same name is replaced, and none of its settings are kept: without --password-file, the new
    /// device has no password.
    #[command(after_help = "Examples:\n  \
         quorate fence-device create n2 ipmi --agent fence_ipmilan --option ip=192.0.2.102 --option username=admin \
         \\\n    \
         --option lanplus=1 --password-file ipmi.password\n  \
         quorate fence-device create n2 left --agent fence_apc --option ip=192.0.2.9 --option plug=4 --order 2")]
    Create(FenceDeviceArgs),
    /// Delete a fence device
    #[command(after_help = "Example:\n  quorate fence-device delete n2 ipmi")]
    Delete { host: String, name: String },
    /// Verify that a host's fence devices report it as powered on; does not change its power state
    ///
    /// The exit code is 1 if a device does not respond, reports a running host as off, or cannot be verified because
    /// the host is down.
    #[command(after_help = "Example:\n  quorate fence-device test n2")]
    Test { host: String },
}

#[derive(Debug, Args)]
pub(crate) struct FenceDeviceArgs {
    /// Host that the device controls
    pub host: String,
    /// Name of the device
    pub name: String,
    /// Fence agent, such as fence_ipmilan, fence_redfish or fence_apc
    #[arg(long, value_name = "PROGRAM")]
    pub agent: String,
    /// Fence agent option, repeatable: ip=ADDRESS, username=NAME, plug=N (`man fence_ipmilan`)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub option: Vec<(String, String)>,
    /// A file with the device's password, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Another credential, read from a file, repeatable: snmp_priv_passwd=FILE, community=FILE
    #[arg(long, value_name = "KEY=FILE", value_parser = parse_pair)]
    pub secret_file: Vec<(String, String)>,
    /// Lower numbers are tried first; devices with the same number are switched together, as for dual power supplies
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub order: u8,
}
