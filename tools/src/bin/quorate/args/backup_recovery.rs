//! `quorate site restore`, `quorate standby ...`, and the `backup` commands for lost disks and single files.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use hostd_api::backup::StandbySelection;
use hostd_client::duration::moment;
use jiff::Timestamp;

use super::{InRepository, LocationArgs, parse_duration, parse_pair};

#[derive(Debug, Args)]
pub(crate) struct SiteRestoreArgs {
    #[command(flatten)]
    pub location: LocationArgs,
    /// File with the recovery key or with the recovery sheet; `-` is standard input [default: prompt]
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// ID of the site; needed only if several use the repository
    ///
    /// The recovery sheet has it.
    #[arg(long, value_name = "ID")]
    pub site: Option<String>,
    /// ID of the history to restore; needed only if the site and a restored copy have both written to the repository
    #[arg(long, value_name = "ID")]
    pub history: Option<String>,
    /// Configuration file of hostd
    #[arg(long, value_name = "FILE", default_value = hostd_node::config::DEFAULT_PATH, env = "QUORATE_HOSTD_CONFIG")]
    pub config: PathBuf,
    /// Confirm that all hosts of the site are off and will never return with their old state
    #[arg(long)]
    pub all_other_hosts_are_off: bool,
}

#[derive(Debug, Args)]
pub struct VmSelection {
    #[arg(required_unless_present = "all")]
    pub vms: Vec<String>,
    /// All VMs to which the command applies
    #[arg(long, conflicts_with = "vms")]
    pub all: bool,
}

impl From<VmSelection> for StandbySelection {
    fn from(VmSelection { vms, all }: VmSelection) -> StandbySelection {
        StandbySelection { vms, all }
    }
}

#[derive(Debug, Args)]
pub(crate) struct RestoreLostArgs {
    #[command(flatten)]
    pub selection: VmSelection,
    /// ID of the backup, for a single VM [default: the newest]
    #[arg(long, value_name = "ID", conflicts_with_all = ["all", "before"])]
    pub backup: Option<String>,
    /// Use the newest backups up to this time, or this long ago
    #[arg(long, value_name = "WHEN", value_parser = moment)]
    pub before: Option<Timestamp>,
    /// Only consider the backups in this repository
    #[arg(long, value_name = "NAME")]
    pub repository: Option<String>,
    /// Storage domain for the disks [default: the one with the most free space]
    #[arg(long, value_name = "DOMAIN")]
    pub storage: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct BackupFileArgs {
    /// ID of the backup, from `quorate backup list`
    pub backup: String,
    /// Absolute path in the guest
    pub path: String,
    /// File system in which to look, such as /dev/sdb1 [default: all, as the guest mounts them]
    #[arg(long, value_name = "DEVICE")]
    pub filesystem: Option<String>,
    #[command(flatten)]
    pub place: InRepository,
}

#[derive(Debug, Subcommand)]
pub(crate) enum StandbyCommand {
    /// Show the replicated VMs, and how old the data of each standby is
    #[command(after_help = "Example:\n  quorate standby list")]
    List,
    /// Let other sites keep standby copies of VMs of this site, and take them over
    #[command(after_help = "Example:\n  quorate standby enable web1 db1")]
    Enable {
        #[command(flatten)]
        selection: VmSelection,
        #[command(flatten)]
        place: InRepository,
    },
    /// End the replication of VMs of this site
    #[command(after_help = "Example:\n  quorate standby disable web1")]
    Disable(VmSelection),
    /// Keep standby copies of VMs of another site, or change their settings
    #[command(after_help = "Example:\n  quorate standby create --all --storage data --network lan=dr-lan")]
    Create(StandbyAddArgs),
    /// Move VMs to this site; this also fails them back
    #[command(
        alias = "failback",
        after_help = "Examples:\n  \
        quorate standby failover web1                  # planned: stop it there, copy its last changes, start it here\n  \
        quorate standby failover --all --source-is-off # unplanned: start from the last update"
    )]
    Failover {
        #[command(flatten)]
        selection: VmSelection,
        /// Confirm that the VMs do not run on the other site, and accept the loss of their last changes
        #[arg(long)]
        source_is_off: bool,
    },
    /// Cancel planned failovers, on either site
    #[command(after_help = "Example:\n  quorate standby cancel web1")]
    Cancel(VmSelection),
    /// Let replicated VMs start although the repository's failover claims cannot be read
    #[command(after_help = "Example:\n  quorate standby unblock --no-failover-happened")]
    Unblock {
        /// Confirm that no other site has taken over any VM of this one
        #[arg(long, required = true)]
        no_failover_happened: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct StandbyAddArgs {
    #[command(flatten)]
    pub selection: VmSelection,
    #[command(flatten)]
    pub place: InRepository,
    /// Storage domain for new disks [default: the one with the most free space]
    #[arg(long, value_name = "DOMAIN")]
    pub storage: Option<String>,
    /// Cluster of new VMs [default: the one in the backup]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Connect the NICs on the other site's network or bridge OLD to the network NEW; repeatable
    ///
    /// OLD=OLD removes a mapping.
    #[arg(long, value_name = "OLD=NEW", value_parser = parse_pair)]
    pub network: Vec<(String, String)>,
    /// Age of a standby's data that raises an alarm [default: 30m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub rpo: Option<Duration>,
}
