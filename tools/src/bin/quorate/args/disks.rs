//! `quorate disk ...`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use hostd_api::storage::DiskCreate;
use ring::digest;
use statemachine::storage::{Allocation, ImageFormat};

use super::{Follow, parse_size};

/// As `qemu-img resize` and Proxmox VE read it.
#[derive(Debug, Clone, Copy)]
pub enum NewSize {
    To(u64),
    By(u64),
}

impl NewSize {
    fn parse(text: &str) -> Result<NewSize, String> {
        parse_size(text).map(if text.trim_start().starts_with('+') { NewSize::By } else { NewSize::To })
    }
}

/// The published checksum of an image.
#[derive(Debug, Clone)]
pub struct Checksum {
    pub name: &'static str,
    pub algorithm: &'static digest::Algorithm,
    /// In lower case.
    pub hex: String,
}

impl Checksum {
    /// Without a prefix, the length determines the algorithm.
    pub(super) fn parse(text: &str) -> Result<Checksum, String> {
        let text = text.trim().to_ascii_lowercase();
        let (prefix, hex) = text.split_once(':').unwrap_or(("", &text));
        let (name, algorithm) = match (prefix, hex.trim().len()) {
            ("sha256" | "", 64) => Some(("sha256", &digest::SHA256)),
            ("sha512" | "", 128) => Some(("sha512", &digest::SHA512)),
            _ => None,
        }
        .filter(|_| hex.trim().bytes().all(|digit| digit.is_ascii_hexdigit()))
        .ok_or("write sha256: and 64 hexadecimal digits, or sha512: and 128")?;
        Ok(Checksum { name, algorithm, hex: hex.trim().to_owned() })
    }
}

#[derive(Debug, Clone, Default, Args)]
pub struct NewDiskArgs {
    /// As the guest sees it: 20GiB [default: that of what it is made of]
    #[arg(long, value_parser = parse_size)]
    pub size: Option<u64>,
    /// Its domain [default: the shared one with most space, else the local one of the host that is asked]
    #[arg(long, value_name = "DOMAIN")]
    pub storage: Option<String>,
    /// Raw with all its space, and not a thin qcow2 image
    #[arg(long)]
    pub preallocated: bool,
    /// Several guests may write it; it is raw, and in no snapshot
    #[arg(long)]
    pub shareable: bool,
    /// Overwrite it with zeros when it is deleted
    #[arg(long)]
    pub wipe: bool,
}

impl NewDiskArgs {
    pub fn named(self, name: String) -> DiskCreate {
        let NewDiskArgs { size: bytes, storage, preallocated, shareable, wipe } = self;
        let allocation = preallocated.then_some(Allocation::Preallocated);
        DiskCreate { name, storage, bytes, allocation, shareable, wipe, ..DiskCreate::default() }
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
pub enum DiskCommand {
    /// List disks and ISO images
    #[command(after_help = "Example:\n  quorate disk list")]
    List,
    /// A disk and its layers
    #[command(after_help = "Example:\n  quorate disk show web1-root")]
    Show { disk: String },
    /// Make an empty disk
    #[command(after_help = "Example:\n  quorate disk create data1 --size 100GiB")]
    Create {
        name: String,
        #[command(flatten)]
        disk: NewDiskArgs,
        #[command(flatten)]
        follow: Follow,
    },
    /// Make a disk or an ISO image from a file on this machine or a URL; the same command resumes an interrupted upload
    #[command(
        after_help = "Examples:\n  quorate disk upload debian-13-netinst.iso\n  quorate disk upload old.vmdk --name db1-root --size 200GiB\n  quorate disk upload https://images.example/debian-13.raw.xz --checksum sha512:HEX"
    )]
    Upload {
        /// A path, or an http(s) URL
        file: PathBuf,
        /// Its name [default: that of the file]
        #[arg(long)]
        name: Option<String>,
        /// What the file is [default: what its first bytes say]
        #[arg(long, value_enum)]
        format: Option<FileFormat>,
        /// Of the file as it is published: sha256:HEX or sha512:HEX
        #[arg(long, value_parser = Checksum::parse)]
        checksum: Option<Checksum>,
        /// Convert a raw image to qcow2, which stays thin if it is later moved to LUNs
        #[arg(long, conflicts_with_all = ["preallocated", "shareable"])]
        thin: bool,
        #[command(flatten)]
        disk: NewDiskArgs,
    },
    /// Write a disk into a new raw file with holes, or bring such a file up to date
    #[command(after_help = "Examples:
  quorate disk download db1-root db1.raw --snapshot monday
  quorate disk download db1-root db1.raw --snapshot tuesday --since monday")]
    Download {
        disk: String,
        file: PathBuf,
        /// As this snapshot of its VM has it; needed while the guest runs
        #[arg(long, value_name = "NAME")]
        snapshot: Option<String>,
        /// The file holds this older snapshot, and gets only what has changed since
        #[arg(long, value_name = "NAME")]
        since: Option<String>,
    },
    /// Make a new disk with what another holds, also while its guest runs
    #[command(visible_alias = "clone", after_help = "Example:\n  quorate disk copy data1 data2")]
    Copy {
        original: String,
        name: String,
        #[command(flatten)]
        disk: NewDiskArgs,
        #[command(flatten)]
        follow: Follow,
    },
    /// Move a disk with its snapshots to another domain, also while its guest runs
    #[command(after_help = "Example:\n  quorate disk move web1-root san")]
    Move {
        disk: String,
        domain: String,
        #[command(flatten)]
        follow: Follow,
    },
    /// Make a disk larger, also while its guest runs
    #[command(after_help = "Examples:\n  quorate disk resize data1 200GiB\n  quorate disk resize data1 +50GiB")]
    Resize {
        disk: String,
        /// Its new size, or with + how much it grows
        #[arg(value_parser = NewSize::parse)]
        size: NewSize,
        #[command(flatten)]
        follow: Follow,
    },
    /// Give a VM a disk, or put an ISO image into its first drive; for more options, `vm plug --disk id=ID,path=disk:NAME`
    #[command(after_help = "Example:\n  quorate disk attach data1 web1")]
    Attach {
        disk: String,
        vm: String,
        /// The guest may only read it
        #[arg(long)]
        read_only: bool,
    },
    /// Take a disk or an ISO image from a VM
    #[command(after_help = "Example:\n  quorate disk detach data1 web1")]
    Detach { disk: String, vm: String },
    /// Make disks of the files that a stopped VM writes: by a hard link on the domain's file system, else by a copy
    #[command(after_help = "Example:\n  quorate disk adopt old1")]
    Adopt {
        vm: String,
        /// As for `disk create`
        #[arg(long, value_name = "DOMAIN")]
        storage: Option<String>,
        #[command(flatten)]
        follow: Follow,
    },
    /// Rename a disk, or say whether it is wiped
    #[command(after_help = "Example:\n  quorate disk change data1 --wipe true")]
    Change {
        disk: String,
        /// A new name
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        /// Overwrite it with zeros when it is deleted
        #[arg(long, value_name = "BOOL")]
        wipe: Option<bool>,
    },
    /// Print a disk's layers as paths of the host that is asked, nearest first; to be read, for five minutes
    #[command(after_help = "Example:\n  quorate disk paths data1 | xargs -n 1 qemu-img check -U")]
    Paths { disk: String },
    /// Delete a disk that no VM, snapshot or template has
    #[command(after_help = "Example:\n  quorate disk delete data1")]
    Delete { disk: String },
}
