//! The arguments of `quorate import ovirt`.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use crate::args::{ClearableValue, parse_duration};
use crate::commands::vm::args::cpu_and_migration::parse_mib_per_second;

#[derive(Debug, Subcommand)]
pub(crate) enum SiteImportCommand {
    /// Move the inventory and the VMs of a running oVirt engine to this site
    ///
    /// Run the steps in order. Each can be interrupted and repeated, from any machine. This site starts a VM only after
    /// its cutover, and the engine keeps the VM's disks as they were then.
    #[command(after_help = "Examples:\n  \
         quorate import ovirt https://engine plan --engine-ca ca.pem\n  \
         quorate import ovirt https://engine sync --bandwidth 100MiB/s\n  \
         quorate import ovirt https://engine cutover web1 db1")]
    Ovirt(Box<OvirtImportArgs>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ImportStep {
    /// Read the engine, and write what would be kept, changed and dropped to the plan file
    Plan,
    /// Create the inventory by the plan file; VMs get empty disks
    Apply,
    /// Copy the disks while the VMs run on the engine
    Sync,
    /// Stop VMs on the engine, copy and verify their last changes, and start them here
    Cutover,
    /// Stop VMs here, and start them on the engine as they were at their cutover
    Rollback,
    /// End the import of VMs that have moved, after which they cannot be rolled back
    Finish,
    /// List the VMs of the import
    Status,
}

#[derive(Debug, Args)]
pub(crate) struct OvirtImportArgs {
    /// The engine, as https://NAME
    pub url: String,
    /// What to do
    #[arg(value_enum, default_value = "plan")]
    pub step: ImportStep,
    /// Names or IDs of VMs [default for sync: all]
    #[arg(value_name = "VM")]
    pub vms: Vec<String>,
    /// Select the VMs that match a search, as in `vm list`
    #[arg(long, value_name = "SEARCH", conflicts_with = "vms", alias = "vm")]
    pub search: Option<String>,
    /// Select all VMs that the step applies to
    #[arg(long, conflicts_with_all = ["vms", "search"])]
    pub all: bool,
    /// User on the engine, with its profile
    #[arg(long, value_name = "USER", env = "OVIRT_USERNAME", default_value = "admin@internal")]
    pub engine_user: String,
    /// File with that user's password; `-` is standard input [default: a prompt]
    #[arg(long, value_name = "PATH", env = "QUORATE_ENGINE_PASSWORD_FILE")]
    pub engine_password_file: Option<PathBuf>,
    /// CA certificates of the engine and its hosts [default: those of this machine]
    #[arg(long, value_name = "PATH", env = "OVIRT_CAFILE")]
    pub engine_ca: Option<PathBuf>,
    /// The plan file, for plan and apply [default: import-plan.yaml]
    ///
    /// `plan` keeps your edits of an existing file.
    #[arg(long, value_name = "PATH")]
    pub plan: Option<PathBuf>,
    /// Limit for all copies of running VMs together, such as 100MiB/s
    #[arg(long, value_name = "RATE", value_parser = parse_mib_per_second)]
    pub bandwidth: Option<ClearableValue<u32>>,
    /// How many VMs are worked on at once [default: 4]
    #[arg(long, value_name = "N")]
    pub parallel: Option<NonZeroUsize>,
    /// Compare whole disks with the source, and not only their changes
    ///
    /// The first copy of a disk is always compared whole. In a cutover, the VM is down meanwhile.
    #[arg(long)]
    pub verify_all: bool,
    /// Copy the disks in full again, as when the engine has lost track of their changes
    #[arg(long)]
    pub full: bool,
    /// How long a guest gets to shut down [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub shutdown_timeout: Option<Duration>,
    /// Power off a guest that has not shut down by then
    #[arg(long)]
    pub power_off: bool,
    /// Cut over VMs without the others of their affinity groups
    #[arg(long)]
    pub split_groups: bool,
    /// Roll back VMs that have run here; the engine lacks what they wrote
    #[arg(long)]
    pub discard_changes: bool,
    /// After a rollback or a site restore, copy over what a VM wrote on this site
    #[arg(long)]
    pub overwrite: bool,
    /// Finish the import of VMs that have not moved, because the engine is gone
    ///
    /// The site then starts them with whatever was copied, which may be old or incomplete.
    #[arg(long)]
    pub force: bool,
    /// Print progress and results as one JSON object on each line
    #[arg(long)]
    pub json_lines: bool,
}
