//! The arguments of `quorate backup`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use hostd_api::backup::BackupKind;
use hostd_client::duration::parse_timestamp;
use jiff::Timestamp;
use statemachine::backup::{BackupRetention, BackupTiming};

use super::drill::{DrillArgs, DrillScheduleArgs};
use super::repository::args::RepositoryCommand;
use crate::args::{parse_duration, parse_pair};
use crate::commands::standby::VmSelection;
use crate::commands::task::parse_backup_task_id;

#[derive(Debug, Args)]
pub(crate) struct InRepository {
    /// Repository to use; needed only if the site has several
    #[arg(long, value_name = "NAME")]
    pub repository: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Show which VMs are protected by backups, and everything that is not
    #[command(after_help = "Example:\n  quorate backup status")]
    Status,
    /// Back up a VM now, even while it runs, or a template or a disk
    ///
    /// No retention removes this backup.
    #[command(
        after_help = "Examples:\n  quorate backup create web1\n  quorate backup create debian --kind template\n  \
        quorate backup create app1 db1 --group"
    )]
    Create {
        vm: String,
        /// Further VMs of the group
        #[arg(value_name = "OTHER_VM", requires = "group")]
        others: Vec<String>,
        /// Back up 2 to 16 VMs at one instant, so that their backups are consistent with each other
        #[arg(long, requires = "others", conflicts_with = "kind")]
        group: bool,
        /// What the name refers to: vm, template, or disk for an ISO image or an unattached or shareable disk
        #[arg(long, default_value = "vm", value_parser = parse_kind)]
        kind: BackupKind,
        #[command(flatten)]
        place: InRepository,
        /// Read all data, and not only the changes since the last backup
        #[arg(long)]
        full: bool,
    },
    /// List the backups in all repositories, including those of deleted VMs
    #[command(after_help = "Example:\n  quorate backup list web1")]
    List {
        /// Only the backups of this VM, template or disk
        vm: Option<String>,
        /// Only this repository
        #[arg(long, value_name = "NAME")]
        repository: Option<String>,
        /// Include the removed backups, with who has removed them
        #[arg(long)]
        removed: bool,
        /// Only the backups of this group
        #[arg(long, value_name = "ID")]
        group: Option<u64>,
    },
    /// Protect a backup from removal, or change its note
    #[command(after_help = "Example:\n  quorate backup set 3f9c01d2 --protected true --note 'before the upgrade'")]
    #[command(group(ArgGroup::new("change").required(true).multiple(true).args(["protected", "note"])))]
    Set {
        backup: String,
        #[command(flatten)]
        place: InRepository,
        /// Whether no retention or user can remove the backup
        #[arg(long)]
        protected: Option<bool>,
        /// Note; an empty text clears it
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// Read and check all data of one backup
    ///
    /// The exit code is 1 if it finds damage.
    #[command(after_help = "Example:\n  quorate backup verify 3f9c01d2")]
    Verify {
        backup: String,
        #[command(flatten)]
        place: InRepository,
    },
    /// Show a backup with its disks
    ///
    /// A unique prefix of its ID is enough.
    #[command(after_help = "Example:\n  quorate backup show 3f9c01d2")]
    Show {
        backup: String,
        #[command(flatten)]
        place: InRepository,
    },
    /// Restore a VM, a template or a disk from its newest backup, or from an older one
    #[command(after_help = "Examples:\n  quorate backup restore web1\n  quorate backup restore web1 --before 2d --as \
        web1-old\n  quorate backup restore web1 --overwrite --disk root\n  quorate backup restore debian@2 \
        --kind template")]
    Restore(BackupRestoreArgs),
    /// Continue a live restore whose job was canceled or has failed
    ///
    /// It also continues a live restore whose storage domain was imported.
    #[command(after_help = "Example:\n  quorate backup resume web1")]
    Resume { vm: String },
    /// Test a backup by booting it in isolation
    ///
    /// The command fails if the drill does.
    #[command(
        after_help = "Examples:\n  quorate backup drill web1\n  quorate backup drill web1 --console-text login: \
        --screenshot web1.png"
    )]
    Drill(DrillArgs),
    /// Delete a backup
    ///
    /// Later prunes free its space.
    #[command(after_help = "Example:\n  quorate backup delete 3f9c01d2")]
    Delete {
        backup: String,
        #[command(flatten)]
        place: InRepository,
    },
    /// Restore the disks that VMs have lost with their storage domain
    ///
    /// --all first restores the lost templates, ISO images, and unattached and shareable disks.
    #[command(after_help = "Example:\n  quorate backup restore-lost --all --storage data")]
    RestoreLost(RestoreLostArgs),
    /// List a directory of the guest in a backup
    #[command(after_help = "Example:\n  quorate backup files 3f9c01d2 /etc")]
    Files(BackupFileArgs),
    /// Save a file of the guest from a backup, or a directory as a tar archive
    #[command(after_help = "Example:\n  quorate backup extract 3f9c01d2 /etc/fstab fstab.old")]
    Extract {
        #[command(flatten)]
        source: BackupFileArgs,
        /// File to create; `-` is standard output
        file: PathBuf,
    },
    /// Manage backup schedules
    #[command(subcommand)]
    Schedule(BackupScheduleCommand),
    /// List the backups and the repository maintenance in progress
    ///
    /// Restores are in `quorate job list`. The site keeps the last 256 tasks that have ended.
    #[command(after_help = "Example:\n  quorate backup tasks --all")]
    Tasks {
        /// Include the tasks that have ended
        #[arg(long)]
        all: bool,
    },
    /// Wait for a backup task to end
    #[command(after_help = "Example:\n  quorate backup wait 812")]
    Wait {
        #[arg(value_parser = parse_backup_task_id)]
        task: u64,
    },
    /// Cancel a backup task
    #[command(after_help = "Example:\n  quorate backup cancel 812")]
    Cancel {
        #[arg(value_parser = parse_backup_task_id)]
        task: u64,
    },
    /// Manage backup repositories
    #[command(subcommand)]
    Repository(RepositoryCommand),
}

#[derive(Debug, Args)]
pub(crate) struct BackupRestoreArgs {
    /// VM whose backup is restored; without --as or --overwrite, it is created again
    pub vm: String,
    /// What the name refers to: vm, template, or disk for an ISO image or an unattached or shareable disk
    #[arg(long, default_value = "vm", value_parser = parse_kind)]
    pub kind: BackupKind,
    /// ID of the backup [default: the newest]
    #[arg(long, value_name = "ID", conflicts_with = "before")]
    pub backup: Option<String>,
    /// Use the newest backup up to this time, or this long ago
    #[arg(long, value_name = "WHEN", value_parser = parse_timestamp)]
    pub before: Option<Timestamp>,
    /// Use the VM's backup in this group, all of whose backups must be intact
    #[arg(long, value_name = "ID", conflicts_with_all = ["backup", "before", "kind", "salvage"])]
    pub group: Option<u64>,
    /// Only consider the backups in this repository
    #[arg(long, value_name = "NAME")]
    pub repository: Option<String>,
    /// Create a copy with this name, new MAC addresses and a new SMBIOS identity
    #[arg(long = "as", value_name = "NAME")]
    pub copy: Option<String>,
    /// Keep the TPM keys of the source, which BitLocker needs [default: new keys]
    #[arg(long, requires = "copy")]
    pub keep_tpm: bool,
    /// Replace the disk contents of the stopped VM, and keep its definition
    #[arg(long, conflicts_with_all = ["copy", "storage", "cluster", "network"])]
    pub overwrite: bool,
    /// Overwrite only the disk with this device ID; repeatable
    ///
    /// `efivars` is the UEFI variable store.
    #[arg(long, value_name = "ID", requires = "overwrite")]
    pub disk: Vec<String>,
    /// Storage domain for the new disks [default: the shared one with the most free space]
    #[arg(long, value_name = "DOMAIN")]
    pub storage: Option<String>,
    /// Cluster of the new VM [default: the one in the backup]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Connect the NICs on the network or bridge OLD to the network NEW; repeatable
    #[arg(long, value_name = "OLD=NEW", value_parser = parse_pair)]
    pub network: Vec<(String, String)>,
    /// Start the VM at once, and copy its data while it runs
    ///
    /// With --overwrite, the snapshot `before-restore-JOB` keeps the old disks until the copy is complete.
    #[arg(long)]
    pub live: bool,
    /// Restore what is readable of a damaged backup, with zeros for the rest
    ///
    /// The readable data is first stored as a new backup, and the gaps are listed.
    #[arg(long, requires = "backup")]
    pub salvage: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupScheduleCommand {
    /// List the backup schedules
    #[command(after_help = "Example:\n  quorate backup schedule list")]
    List,
    /// Show a backup schedule
    #[command(after_help = "Example:\n  quorate backup schedule show nightly")]
    Show { name: String },
    /// Create a backup schedule
    #[command(after_help = "Example:\n  quorate backup schedule create nightly --all --daily 02:00 --keep 14d,8w,12m")]
    Create(Box<BackupScheduleArgs>),
    /// Replace all settings of a backup schedule; a missing one is created
    #[command(after_help = "Example:\n  quorate backup schedule set nightly --tag prod --daily 03:00 --keep 14d")]
    Set(Box<BackupScheduleArgs>),
    /// List the backups that the retention of a schedule would remove now
    #[command(after_help = "Example:\n  quorate backup schedule preview nightly --keep 7d")]
    Preview {
        name: String,
        /// Retention to try [default: that of the schedule]
        #[arg(long, value_name = "COUNTS", value_parser = parse_retention)]
        keep: Option<BackupRetention>,
    },
    /// Delete a backup schedule; its backups stay, and no longer expire
    #[command(after_help = "Example:\n  quorate backup schedule delete nightly")]
    Delete { schedule: String },
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("selection").required(true).multiple(true).args(["all", "vm", "tag"])))]
#[command(group(ArgGroup::new("timing").required(true).args(["daily", "interval"])))]
pub(crate) struct BackupScheduleArgs {
    pub name: String,
    #[command(flatten)]
    pub place: InRepository,
    /// Back up every VM, template, ISO image and other disk, including future ones
    #[arg(long, conflicts_with_all = ["vm", "tag"])]
    pub all: bool,
    /// Back up this VM; repeatable
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub vm: Vec<String>,
    /// Back up the VMs with this tag; repeatable
    #[arg(long, value_name = "TAG", value_delimiter = ',')]
    pub tag: Vec<String>,
    /// Leave out this VM; repeatable
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub exclude: Vec<String>,
    /// Time of the daily backup
    #[arg(long, value_name = "HH:MM", value_parser = parse_daily)]
    pub daily: Option<BackupTiming>,
    /// Time between backups, at least 5m; the first is made immediately
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub interval: Option<Duration>,
    /// Time zone, such as Europe/Berlin [default: that of the host]
    ///
    /// It applies to --daily and to the retention. The default comes from the host that receives the request.
    #[arg(long, value_name = "ZONE")]
    pub zone: Option<String>,
    /// Backups to keep of each VM: `3,14d,8w,12m,2y` keeps the last 3, and one each for 14 days, 8 weeks, 12 months and 2
    /// years
    #[arg(long, value_name = "COUNTS", value_parser = parse_retention)]
    pub keep: BackupRetention,
    /// Age of a VM's last backup that raises an alarm [default: 1.5 intervals]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub rpo: Option<Duration>,
    /// Back up the selected VMs at one instant, so that their backups are consistent with each other
    #[arg(long, conflicts_with = "all")]
    pub group: bool,
    #[command(flatten)]
    pub drills: DrillScheduleArgs,
}

fn parse_kind(text: &str) -> Result<BackupKind, String> {
    match text {
        "vm" => Ok(BackupKind::Vm),
        "template" => Ok(BackupKind::Template),
        "disk" => Ok(BackupKind::Disk),
        _ => Err("expected vm, template or disk".to_owned()),
    }
}

fn parse_daily(text: &str) -> Result<BackupTiming, String> {
    let parts = text.trim().split_once(':').filter(|(_, minute)| minute.len() == 2);
    match parts.map(|(hour, minute)| (hour.parse(), minute.parse())) {
        Some((Ok(hour @ 0..24), Ok(minute @ 0..60))) => Ok(BackupTiming::Daily { hour, minute }),
        _ => Err("expected a time from 00:00 to 23:59".to_owned()),
    }
}

pub(crate) fn parse_retention(text: &str) -> Result<BackupRetention, String> {
    let mut keep = BackupRetention::default();
    for part in text.split(',').map(|part| part.trim().to_lowercase()) {
        let invalid = || format!("{part:?} is not a count such as 3, 14d, 8w, 12m or 2y");
        let (number, unit) = part.split_at(part.find(|it: char| !it.is_ascii_digit()).unwrap_or(part.len()));
        let count = match unit {
            "" => &mut keep.last,
            "d" => &mut keep.daily,
            "w" => &mut keep.weekly,
            "m" => &mut keep.monthly,
            "y" => &mut keep.yearly,
            _ => return Err(invalid()),
        };
        if std::mem::replace(count, number.parse().map_err(|_| invalid())?) != 0 {
            return Err(format!("{part:?} repeats a unit"));
        }
    }
    Ok(keep)
}

#[derive(Debug, Args)]
pub(crate) struct RestoreLostArgs {
    #[command(flatten)]
    pub selection: VmSelection,
    /// ID of the backup, for a single VM [default: the newest]
    #[arg(long, value_name = "ID", conflicts_with_all = ["all", "before"])]
    pub backup: Option<String>,
    /// Use the newest backups up to this time, or this long ago
    #[arg(long, value_name = "WHEN", value_parser = parse_timestamp)]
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_and_time_are_parsed_or_rejected() {
        let keep = BackupRetention { last: 3, daily: 14, weekly: 8, monthly: 12, yearly: 2 };
        assert_eq!(parse_retention("2y, 14D,3,8w,12m"), Ok(keep));
        assert!(["", "d", "7h", "7d,8d", "-1", "1.5d"].iter().all(|text| parse_retention(text).is_err()));
        assert_eq!(parse_daily("2:05"), Ok(BackupTiming::Daily { hour: 2, minute: 5 }));
        assert!(["24:00", "2", "2:5", "02:60", "2:00pm"].iter().all(|text| parse_daily(text).is_err()));
    }
}
