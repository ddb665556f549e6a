//! `quorate snapshot ...`, `quorate template ...`, `quorate pool ...`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use hostd_api::storage::OriginalBody;
use statemachine::state::DiskBus;

use super::{Checksum, FileFormat, parse_bus, parse_duration, parse_size};

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    pub vm: String,
    pub snapshot: String,
    /// Boot the VM instead of restoring the saved memory
    #[arg(long)]
    pub without_memory: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// List the snapshots of a VM
    #[command(after_help = "Example:\n  quorate snapshot list web1")]
    List { vm: String },
    /// Show a snapshot
    #[command(after_help = "Example:\n  quorate snapshot show web1 before-upgrade")]
    Show { vm: String, snapshot: String },
    /// Snapshot the disks of a VM atomically; the guest agent, if present, freezes the file systems
    #[command(after_help = "Example:\n  quorate snapshot create web1 before-upgrade")]
    Create {
        vm: String,
        name: Option<String>,
        /// Description of the snapshot
        #[arg(long = "description", value_name = "TEXT", default_value = "", hide_default_value = true)]
        note: String,
        /// Include memory; the guest is paused while it is saved
        #[arg(long)]
        memory: bool,
        /// Include only this disk, by name or id; repeatable. A restore keeps the content of the others
        #[arg(long = "disk", value_name = "DISK")]
        disks: Vec<String>,
    },
    /// Revert a stopped VM to a snapshot; changes since its last snapshot are lost, and all snapshots are kept
    #[command(after_help = "Example:\n  quorate snapshot restore web1 before-upgrade")]
    Restore(RestoreArgs),
    /// Restore a snapshot temporarily, until `commit` or `undo`
    #[command(after_help = "Example:\n  quorate snapshot preview web1 before-upgrade")]
    Preview(RestoreArgs),
    /// Make a preview permanent and discard the previous state
    #[command(after_help = "Example:\n  quorate snapshot commit web1")]
    Commit { vm: String },
    /// End a preview and return the stopped VM to its previous state
    #[command(after_help = "Example:\n  quorate snapshot undo web1")]
    Undo { vm: String },
    /// Delete a snapshot and merge its overlays, even while the VM runs
    #[command(after_help = "Example:\n  quorate snapshot delete web1 before-upgrade")]
    Delete { vm: String, snapshot: String },
    /// Schedule periodic snapshots of a VM, deleting the oldest
    #[command(after_help = "Example:\n  quorate snapshot schedule web1 --interval 6h --keep 8")]
    Schedule {
        vm: String,
        /// Time between snapshots; the first is taken immediately
        #[arg(long = "interval", value_name = "DURATION", value_parser = parse_duration, required_unless_present = "off")]
        every: Option<Duration>,
        /// Number of snapshots to keep, up to 24
        #[arg(long, value_name = "N", default_value_t = 7)]
        keep: u8,
        /// Disable the schedule
        #[arg(long, conflicts_with_all = ["every", "keep"])]
        off: bool,
    },
}

/// Arguments of commands that copy a VM's disks.
#[derive(Debug, Args)]
pub(crate) struct DuplicateArgs {
    /// Source VM, which may be running
    pub vm: String,
    pub name: String,
    /// Copy the VM as of this snapshot
    #[arg(long, value_name = "NAME")]
    pub snapshot: Option<String>,
    /// Storage domain for the new disks [default: the domain of each source disk]
    #[arg(long, value_name = "DOMAIN")]
    pub storage: Option<String>,
    /// Keep the TPM keys of the source, which BitLocker needs [default: new keys]
    #[arg(long)]
    pub keep_tpm: bool,
}

impl DuplicateArgs {
    pub(crate) fn original(&self) -> OriginalBody {
        match self.snapshot.clone() {
            Some(snapshot) => OriginalBody::Snapshot { vm: self.vm.clone(), snapshot },
            None => OriginalBody::Vm(self.vm.clone()),
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum TemplateCommand {
    /// List templates with their versions
    #[command(after_help = "Example:\n  quorate template list")]
    List,
    /// Show the newest version of a template, or NAME@VERSION
    #[command(after_help = "Example:\n  quorate template show debian-13")]
    Show { name: String },
    /// Create a template from a VM; an existing name gets a new version
    #[command(after_help = "Example:\n  quorate template create web1 debian-13 --seal")]
    Create {
        #[command(flatten)]
        from: DuplicateArgs,
        /// Description of the template
        #[arg(long = "description", value_name = "TEXT", default_value = "", hide_default_value = true)]
        note: String,
        /// Remove the hostname, SSH host keys, machine ID and logs from a Linux image; hosts need virt-sysprep
        #[arg(long)]
        seal: bool,
    },
    /// Delete a template version, by default the newest; thin clones keep the base images that they need
    #[command(after_help = "Example:\n  quorate template delete debian-13@1")]
    Delete { template: String },
}

#[derive(Debug, Subcommand)]
pub(crate) enum PoolCommand {
    /// List pools
    #[command(after_help = "Example:\n  quorate pool list")]
    List,
    /// Show a pool
    #[command(after_help = "Example:\n  quorate pool show lab")]
    Show { name: String },
    /// Create a pool of thin clones
    #[command(
        after_help = "Example:\n  quorate pool create lab --template debian-13 --size 20 --prestarted 3 --stateless"
    )]
    #[command(mut_arg("template", |arg| arg.required(true)))]
    Create(PoolArgs),
    /// Change a pool; a missing one is created
    #[command(after_help = "Example:\n  quorate pool set lab --size 30")]
    Set(PoolArgs),
    /// Take a free VM of a pool, start it, and print its name
    ///
    /// It needs the role operator on the pool, the first cluster or the site.
    #[command(after_help = "Example:\n  quorate pool take lab")]
    Take { pool: String },
    /// Delete a pool and keep its VMs
    #[command(after_help = "Example:\n  quorate pool delete lab")]
    Delete { pool: String },
}

#[derive(Debug, Args)]
pub(crate) struct PoolArgs {
    pub pool: String,
    /// NAME or NAME@VERSION
    #[arg(long)]
    pub template: Option<String>,
    /// Target number of VMs; reducing it deletes none
    #[arg(long, value_name = "N")]
    pub size: Option<u32>,
    /// Number of unassigned VMs to keep running
    #[arg(long, value_name = "N")]
    pub prestarted: Option<u32>,
    /// Discard a VM's changes and return it to the pool when it stops
    #[arg(long)]
    pub stateless: Option<bool>,
    /// Keep the TPM keys of the template, which BitLocker needs [default for a new pool: new keys]
    #[arg(long)]
    pub keep_tpm: Option<bool>,
}

/// The source of a new VM's disks.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct OriginArgs {
    /// Source of the first disk: a local file, a URL or an existing disk; an ISO image is inserted into a CD-ROM drive
    #[arg(long, value_name = "FILE")]
    pub image: Option<PathBuf>,
    /// Format of the --image file [default: detected from its name and header]
    #[arg(long, requires = "image", value_enum)]
    pub format: Option<FileFormat>,
    /// Expected checksum of --image as published: sha256:HEX or sha512:HEX
    #[arg(long, requires = "image", value_parser = Checksum::parse)]
    pub checksum: Option<Checksum>,
    /// Size of the first disk, which is empty without --image
    #[arg(long, value_parser = parse_size)]
    pub size: Option<u64>,
    /// Bus of the disk that --image or --size creates: virtio, scsi, or sata for a guest without virtio drivers [default:
    /// virtio]
    #[arg(long, value_parser = parse_bus)]
    pub bus: Option<DiskBus>,
    /// ISO image with drivers, such as virtio-win: a local file, a URL or an existing disk
    ///
    /// It gets an additional CD-ROM drive after all others, which is not booted: without --boot-order, the boot order
    /// is set to the disks, the other drives, and the NICs with the default profile.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["template", "kernel"])]
    pub driver_iso: Option<PathBuf>,
    /// Create the VM as a thin clone of a template, NAME or NAME@VERSION
    #[arg(long, conflicts_with_all = ["image", "size", "bus", "disk"])]
    pub template: Option<String>,
    /// Make a full clone by copying the template's disks
    #[arg(long, requires = "template")]
    pub full: bool,
    /// Keep the TPM keys of the source, which BitLocker needs [default: new keys]
    #[arg(long, requires = "template")]
    pub keep_tpm: bool,
    /// Storage domain for the new disks
    #[arg(long, value_name = "DOMAIN")]
    pub storage: Option<String>,
    /// Encrypt the disk that --image or --size creates [default: if its domain encrypts new disks]
    #[arg(long, conflicts_with = "template")]
    pub encrypted: bool,
}
