//! The arguments of `quorate disk`.

use std::path::PathBuf;

use aws_lc_rs::digest;
use clap::{Args, Subcommand, ValueEnum};
use hostd_api::storage::DiskCreate;
use statemachine::state::DiskBus;
use statemachine::storage::{Allocation, ImageFormat};

use crate::args::parse_size;
use crate::commands::vm::args::devices::parse_bus;

const SHA256_HEX_DIGITS: usize = 64;
const SHA512_HEX_DIGITS: usize = 128;

/// An absolute or relative size, as in `qemu-img resize` and Proxmox VE.
#[derive(Debug, Clone, Copy)]
pub(crate) enum NewSize {
    Absolute(u64),
    Increment(u64),
}

impl NewSize {
    fn parse(text: &str) -> Result<NewSize, String> {
        parse_size(text).map(if text.trim_start().starts_with('+') { NewSize::Increment } else { NewSize::Absolute })
    }
}

/// The published checksum of an image.
#[derive(Debug, Clone)]
pub(crate) struct Checksum {
    pub name: &'static str,
    pub algorithm: &'static digest::Algorithm,
    /// In lower case.
    pub hex: String,
}

impl Checksum {
    /// Without a prefix, the length determines the algorithm.
    pub(crate) fn parse(text: &str) -> Result<Checksum, String> {
        let text = text.trim().to_ascii_lowercase();
        let (prefix, hex) = text.split_once(':').unwrap_or(("", &text));
        let (name, algorithm) = match (prefix, hex.trim().len()) {
            ("sha256" | "", SHA256_HEX_DIGITS) => Some(("sha256", &digest::SHA256)),
            ("sha512" | "", SHA512_HEX_DIGITS) => Some(("sha512", &digest::SHA512)),
            _ => None,
        }
        .filter(|_| hex.trim().bytes().all(|digit| digit.is_ascii_hexdigit()))
        .ok_or("write sha256: and 64 hexadecimal digits, or sha512: and 128")?;
        Ok(Checksum { name, algorithm, hex: hex.trim().to_owned() })
    }
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct NewDiskArgs {
    /// Virtual size, such as 20GiB [default: the size of the source]
    #[arg(long, value_parser = parse_size)]
    pub size: Option<u64>,
    /// Storage domain [default: the shared one with the most free space, else the connected host's local one]
    #[arg(long, value_name = "DOMAIN")]
    pub storage: Option<String>,
    /// Create a preallocated raw image instead of a thin-provisioned qcow2 image
    #[arg(long)]
    pub preallocated: bool,
    /// Allow several VMs to write to the disk; it is raw and excluded from snapshots
    #[arg(long)]
    pub shareable: bool,
    /// Overwrite the disk with zeros when it is deleted
    #[arg(long)]
    pub wipe: bool,
    /// Encrypt the disk with LUKS2 [default: if its domain encrypts new disks, or its source is encrypted]
    #[arg(long)]
    pub encrypted: bool,
}

impl NewDiskArgs {
    pub(crate) fn into_request(self, name: String) -> DiskCreate {
        let NewDiskArgs { size: bytes, storage, preallocated, shareable, wipe, encrypted } = self;
        let allocation = preallocated.then_some(Allocation::Preallocated);
        DiskCreate { name, storage, bytes, allocation, shareable, wipe, encrypted, ..DiskCreate::default() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum FileFormat {
    Raw,
    Qcow2,
    Vmdk,
    Vhdx,
    Vdi,
    Iso,
}

impl From<FileFormat> for ImageFormat {
    fn from(format: FileFormat) -> ImageFormat {
        match format {
            FileFormat::Raw => ImageFormat::Raw,
            FileFormat::Qcow2 => ImageFormat::Qcow2,
            FileFormat::Vmdk => ImageFormat::Vmdk,
            FileFormat::Vhdx => ImageFormat::Vhdx,
            FileFormat::Vdi => ImageFormat::Vdi,
            FileFormat::Iso => ImageFormat::Iso,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum DiskCommand {
    /// List disks and ISO images
    #[command(after_help = "Example:\n  quorate disk list")]
    List,
    /// Show a disk and its backing chain
    #[command(after_help = "Example:\n  quorate disk show web1-root")]
    Show { disk: String },
    /// Create an empty disk
    #[command(after_help = "Example:\n  quorate disk create data1 --size 100GiB")]
    Create {
        name: String,
        /// UUID of the disk, which only a site admin may choose [default: a new one]
        #[arg(long, value_name = "UUID")]
        id: Option<hostd_api::inventory::ChosenId>,
        #[command(flatten)]
        disk: NewDiskArgs,
    },
    /// Upload a disk or ISO image from a local file or a URL; rerun the command to resume an interrupted upload
    #[command(
        after_help = "Examples:\n  quorate disk upload debian-13-netinst.iso\n  quorate disk upload old.vmdk --name db1-root --size 200GiB\n  quorate disk upload https://images.example/debian-13.raw.xz --checksum sha512:HEX"
    )]
    Upload {
        /// A path, or an http(s) URL
        file: PathBuf,
        /// Disk name [default: derived from the file name]
        #[arg(long)]
        name: Option<String>,
        /// Image format [default: detected from the file's name and header]
        #[arg(long, value_enum)]
        format: Option<FileFormat>,
        /// Expected checksum of the file as published: sha256:HEX or sha512:HEX
        #[arg(long, value_parser = Checksum::parse)]
        checksum: Option<Checksum>,
        /// Convert a raw image to qcow2, which stays thin if it is later moved to LUNs
        #[arg(long, conflicts_with_all = ["preallocated", "shareable"])]
        thin: bool,
        #[command(flatten)]
        disk: NewDiskArgs,
    },
    /// Download a disk to a sparse raw file, or update such a file incrementally
    #[command(after_help = "Examples:
  quorate disk download db1-root db1.raw --snapshot monday
  quorate disk download db1-root db1.raw --snapshot tuesday --since monday")]
    Download {
        disk: String,
        file: PathBuf,
        /// Download the disk as of this snapshot; required while the VM runs
        #[arg(long, value_name = "NAME")]
        snapshot: Option<String>,
        /// Download only the changes since this older snapshot, which the file must contain
        #[arg(long, value_name = "NAME")]
        since: Option<String>,
    },
    /// Copy a disk, even while its VM runs
    #[command(visible_alias = "clone", after_help = "Example:\n  quorate disk copy data1 data2")]
    Copy {
        original: String,
        name: String,
        #[command(flatten)]
        disk: NewDiskArgs,
    },
    /// Move a disk and its snapshots to another storage domain, even while its VM runs
    #[command(after_help = "Example:\n  quorate disk move web1-root san")]
    Move { disk: String, domain: String },
    /// Extend a disk, even while its VM runs
    #[command(after_help = "Examples:\n  quorate disk resize data1 200GiB\n  quorate disk resize data1 +50GiB")]
    Resize {
        disk: String,
        /// New size, or +SIZE to extend by that amount
        #[arg(value_parser = NewSize::parse)]
        size: NewSize,
    },
    /// Free the space of the zeros in a stopped disk; its content and its snapshots do not change
    ///
    /// No file system is read, so run `fstrim` in the guest first. The job needs space for a copy of the disk's top
    /// layer.
    #[command(after_help = "Example:\n  quorate disk sparsify web1-root")]
    Sparsify { disk: String },
    /// Attach a disk to a VM, or insert an ISO image into its first drive; for more options, use `vm hotplug --disk
    /// id=ID,path=disk:NAME`
    #[command(after_help = "Example:\n  quorate disk attach data1 web1")]
    Attach {
        disk: String,
        vm: String,
        /// Attach the disk read-only
        #[arg(long)]
        read_only: bool,
        /// virtio, scsi, or sata for a guest without virtio drivers [default: virtio]
        #[arg(long, value_parser = parse_bus)]
        bus: Option<DiskBus>,
    },
    /// Detach a disk or eject an ISO image
    #[command(after_help = "Example:\n  quorate disk detach data1 web1")]
    Detach { disk: String, vm: String },
    /// Copy a stopped VM's writable image files to managed disks, which the VM then uses
    ///
    /// Run it on a host that has the files. The domain needs space for the copies, unless the files are on its file
    /// system and that supports reflinks, as XFS does.
    ///
    /// Read-only disks, shareable disks and ISO images are skipped. The command lists the files that are no longer used
    /// and those to keep.
    ///
    /// That list compares the paths of the VMs that `vm list` shows, and --no-wait omits it. Before you delete a
    /// backing file, check that no template, snapshot or other image needs it.
    ///
    /// If a VM has never run and its UEFI variables file is missing, it gets an empty variable store, and an imported
    /// guest may not boot. The command warns of this, also with --dry-run; with --server it cannot check the file. To
    /// load the variables afterwards, copy the file to the host, run `quorate vm set VM --uefi-variables PATH`, and
    /// adopt the VM again.
    #[command(after_help = "Example:\n  quorate disk adopt old1")]
    Adopt {
        vm: String,
        /// Storage domain, as for `disk create`
        #[arg(long, value_name = "DOMAIN")]
        storage: Option<String>,
    },
    /// Change a disk's name or settings, or exclude it from backups
    #[command(after_help = "Example:\n  quorate disk set data1 --wipe true")]
    Set {
        disk: String,
        /// New name
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        /// Overwrite the disk with zeros when it is deleted
        #[arg(long)]
        wipe: Option<bool>,
        #[command(flatten)]
        settings: super::settings::SettingFlags,
        /// Include the attached disk in backups
        ///
        /// This is a setting of its VM, which ends when the disk is detached.
        #[arg(long, conflicts_with_all = ["rename", "wipe"])]
        backup: Option<bool>,
    },
    /// Print the paths of a disk's backing chain on the connected host, top first; they are readable for five minutes
    #[command(after_help = "Example:\n  quorate disk paths data1 | xargs -n 1 qemu-img check -U")]
    Paths { disk: String },
    /// Delete a disk that no VM, snapshot or template uses
    #[command(after_help = "Example:\n  quorate disk delete data1")]
    Delete { disk: String },
}
