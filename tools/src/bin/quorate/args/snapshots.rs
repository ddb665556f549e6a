//! `quorate snapshot ...`, `quorate template ...`, `quorate pool ...`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use hostd_api::storage::OriginalBody;

use super::{Checksum, Follow, parse_duration, parse_size};

#[derive(Debug, Args)]
pub struct RestoreArgs {
    pub vm: String,
    pub snapshot: String,
    /// Boot, though the snapshot has the guest's memory
    #[arg(long)]
    pub without_memory: bool,
    #[command(flatten)]
    pub follow: Follow,
}

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// List the snapshots of a VM
    #[command(after_help = "Example:\n  quorate snapshot list web1")]
    List { vm: String },
    /// Take a snapshot of all disks of a VM at one moment; a guest's agent freezes its file systems for it
    #[command(after_help = "Example:\n  quorate snapshot create web1 before-upgrade")]
    Create {
        vm: String,
        name: Option<String>,
        /// What it is for
        #[arg(long, default_value = "", hide_default_value = true)]
        note: String,
        /// With the guest's memory; it stands still while that is written
        #[arg(long)]
        memory: bool,
        #[command(flatten)]
        follow: Follow,
    },
    /// Make a stopped VM what it was then; what it has written since its last snapshot is lost, and all snapshots stay
    #[command(after_help = "Example:\n  quorate snapshot restore web1 before-upgrade")]
    Restore(RestoreArgs),
    /// Restore a snapshot on trial, until `commit` or `undo`
    #[command(after_help = "Example:\n  quorate snapshot preview web1 before-upgrade")]
    Preview(RestoreArgs),
    /// Keep a preview, and give up what the VM was before it
    #[command(after_help = "Example:\n  quorate snapshot commit web1")]
    Commit { vm: String },
    /// End a preview: the stopped VM is again what it was before it
    #[command(after_help = "Example:\n  quorate snapshot undo web1")]
    Undo { vm: String },
    /// Delete a snapshot and merge its layers, also while the guest runs
    #[command(after_help = "Example:\n  quorate snapshot delete web1 before-upgrade")]
    Delete {
        vm: String,
        snapshot: String,
        #[command(flatten)]
        follow: Follow,
    },
    /// Have snapshots of a VM taken, and the oldest of them deleted
    #[command(after_help = "Example:\n  quorate snapshot schedule web1 --every 6h --keep 8")]
    Schedule {
        vm: String,
        /// The time between two; the first is taken at once
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, required_unless_present = "off")]
        every: Option<Duration>,
        /// How many stay, up to 24
        #[arg(long, value_name = "N", default_value_t = 7)]
        keep: u8,
        /// Take no more
        #[arg(long, conflicts_with_all = ["every", "keep"])]
        off: bool,
    },
}

/// Of what makes a VM's disks again.
#[derive(Debug, Args)]
pub struct DuplicateArgs {
    /// The original, which may run
    pub vm: String,
    pub name: String,
    /// As it was at this snapshot
    #[arg(long, value_name = "NAME")]
    pub snapshot: Option<String>,
    /// The domain of the new disks [default: that of each original]
    #[arg(long, value_name = "DOMAIN")]
    pub storage: Option<String>,
    #[command(flatten)]
    pub follow: Follow,
}

impl DuplicateArgs {
    pub fn original(&self) -> OriginalBody {
        match self.snapshot.clone() {
            Some(snapshot) => OriginalBody::Snapshot { vm: self.vm.clone(), snapshot },
            None => OriginalBody::Vm(self.vm.clone()),
        }
    }
}

#[derive(Debug, Subcommand)]
pub enum TemplateCommand {
    /// List templates with their versions
    #[command(after_help = "Example:\n  quorate template list")]
    List,
    /// Make a template of a VM; a name that exists gets its next version
    #[command(after_help = "Example:\n  quorate template create web1 debian-13 --seal")]
    Create {
        #[command(flatten)]
        from: DuplicateArgs,
        /// What it is for
        #[arg(long, default_value = "", hide_default_value = true)]
        note: String,
        /// Take host name, SSH host keys, machine id and logs out of its Linux; hosts need virt-sysprep
        #[arg(long)]
        seal: bool,
    },
    /// Delete a version, by default the newest; thin clones keep what they need of it
    #[command(after_help = "Example:\n  quorate template delete debian-13@1")]
    Delete { template: String },
}

#[derive(Debug, Subcommand)]
pub enum PoolCommand {
    /// List pools
    #[command(after_help = "Example:\n  quorate pool list")]
    List,
    /// Make a pool of thin clones, or change it
    #[command(
        after_help = "Example:\n  quorate pool set lab --template debian-13 --size 20 --prestarted 3 --stateless"
    )]
    Set {
        pool: String,
        /// NAME or NAME@VERSION
        #[arg(long)]
        template: Option<String>,
        /// VMs are made until it has so many; none is ever deleted
        #[arg(long, value_name = "N")]
        size: Option<u32>,
        /// So many that nobody has taken are kept running
        #[arg(long, value_name = "N")]
        prestarted: Option<u32>,
        /// A VM that goes down forgets what it wrote, and is free again
        #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        stateless: Option<bool>,
    },
    /// Take a free VM of a pool, start it, and print its name
    #[command(after_help = "Example:\n  quorate pool take lab")]
    Take { pool: String },
    /// Forget a pool; its VMs stay
    #[command(after_help = "Example:\n  quorate pool delete lab")]
    Delete { pool: String },
}

/// Where the disks of a new VM come from.
#[derive(Debug, Clone, Default, Args)]
pub struct OriginArgs {
    /// A file on this machine, a URL, or a disk of the site, that its first disk is made of; an ISO image goes into a drive
    #[arg(long, value_name = "FILE")]
    pub image: Option<PathBuf>,
    /// Of that file or URL, as it is published: sha256:HEX or sha512:HEX
    #[arg(long, requires = "image", value_parser = Checksum::parse)]
    pub checksum: Option<Checksum>,
    /// Of that disk; without an image it is empty
    #[arg(long, value_parser = parse_size)]
    pub size: Option<u64>,
    /// Make it of a template, NAME or NAME@VERSION, with layers on that one's disks
    #[arg(long, conflicts_with_all = ["image", "size", "disk", "cluster"])]
    pub template: Option<String>,
    /// With copies of the template's disks
    #[arg(long, requires = "template")]
    pub full: bool,
    /// The domain of its new disks
    #[arg(long, value_name = "DOMAIN")]
    pub storage: Option<String>,
}

/// oVirt's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum InstanceType {
    /// 1 vCPU, 512 MiB
    Tiny,
    /// 1 vCPU, 2 GiB
    Small,
    /// 2 vCPUs, 4 GiB
    Medium,
    /// 2 vCPUs, 8 GiB
    Large,
    /// 4 vCPUs, 16 GiB
    Xlarge,
}

impl InstanceType {
    pub fn vcpus_and_mib(self) -> (u32, u64) {
        match self {
            InstanceType::Tiny => (1, 512),
            InstanceType::Small => (1, 2 << 10),
            InstanceType::Medium => (2, 4 << 10),
            InstanceType::Large => (2, 8 << 10),
            InstanceType::Xlarge => (4, 16 << 10),
        }
    }
}
