//! The messages between hostd and `quorate-backup`, one JSON value per line (docs/design/backup.md).
//!
//! hostd starts one worker per [`Request`] and writes the request to its standard input, so that no secret is on a
//! command line. The worker writes [`Message`]s, of which the last is [`Message::Done`] or [`Message::Failed`].
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

mod ledger;

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub use self::ledger::*;

/// The line with which hostd responds to [`Message::ReadComplete`] if the backup may be committed.
pub const COMMIT_LINE: &str = "commit";

/// The key in [`Manifest::definition`] under which a restored or recovered site records the id of its history.
pub const TIMELINE_KEY: &str = "history";

/// The key in [`Manifest::definition`] with the id of the VM's project. The worker stores that text as a tag.
pub const PROJECT_KEY: &str = "project_id";

/// The key in [`Manifest::definition`] with the id of the VM's cluster.
pub const CLUSTER_KEY: &str = "cluster_id";

/// The key in [`Manifest::definition`] that is `true` if a disk was encrypted, so that a restore encrypts the disks too.
pub const ENCRYPTED_KEY: &str = "encrypted";
/// The key in [`Manifest::definition`] that is `true` if the VM was down although the consistency is `crash`, so that a
/// failover does not start it.
pub const WAS_DOWN_KEY: &str = "was_down";

/// A text that `Debug` does not print.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<secret>")
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Request {
    pub access: Access,
    pub operation: Operation,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    pub location: Location,
    /// The recovery key, which is the repository's password for restic.
    pub key: Secret,
    /// A local directory for encrypted copies of the repository's metadata. It may be deleted at any time.
    pub cache: Option<PathBuf>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Location {
    Directory(PathBuf),
    S3(S3Location),
    /// `export` is `SERVER:/PATH`. The worker mounts it.
    Nfs {
        export: String,
        version: Option<String>,
    },
    /// One of the other locations, with settings for the transfers to and from it.
    Configured(Box<Location>, TransferSettings),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferSettings {
    /// The URL of an HTTP proxy for S3.
    pub proxy: Option<String>,
    /// Limits backups, copies and maintenance. Restores and short requests run at full speed.
    pub bytes_per_second: Option<u64>,
}

impl Location {
    pub fn is_nfs(&self) -> bool {
        match self {
            Location::Configured(location, _) => location.is_nfs(),
            location => matches!(location, Location::Nfs { .. }),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3Location {
    /// `http[s]://HOST[:PORT]/BUCKET[/PREFIX]`, as restic takes it after `s3:`.
    pub url: String,
    pub region: String,
    pub access_key_id: String,
    pub secret_access_key: Secret,
    /// PEM certificates that are trusted in place of the host's CAs.
    pub ca: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Checks whether the location has a repository, without using the key. A location without one must be empty and
    /// writable. Responds with [`Response::Probed`].
    Probe,
    /// Creates a repository. Fails if there is one. The key must be random, because it is derived at a low cost.
    Create,
    /// Responds with [`Response::Backups`]: those of VMs, oldest first.
    List,
    /// Responds with [`Response::Manifest`].
    Show { backup: String },
    /// Responds with [`Response::Stored`].
    Backup(Box<BackupOrder>),
    /// Writes one disk of a backup to an existing file or device, which must read as zeros.
    Restore { backup: String, disk: String, target: PathBuf },
    /// Writes the chunks in which a disk of `backup` differs from `base` to `target`, an empty qcow2 overlay in a file
    /// or device. Its backing image holds `base`, is no larger, and is not opened. If `base` is missing or unreadable,
    /// the overlay gets the whole disk, holes as zero clusters. Without `base`, the target has no backing image.
    Update { backup: String, disk: String, base: Option<BackupDisk>, target: PathBuf },
    /// Responds with [`Response::Measured`]: the size of the chunks that [`Operation::Update`] would write.
    Measure { backup: String, disk: String, base: Option<BackupDisk> },
    /// Removes backups. [`Operation::Prune`] frees their space.
    Delete { backups: Vec<String> },
    /// Removes the backups of a schedule that its retention does not keep, judging each VM separately. Skips those
    /// with a [`Hold`]. Responds with [`Response::Expired`].
    Expire { site: String, schedule: String, retention: Retention },
    /// Responds with [`Response::Pruned`].
    Prune,
    /// Checks the structure of all backups, and reads the packs of one slice. Responds with [`Response::Verified`].
    Verify { slice: Slice },
    /// Responds with [`Response::SiteFiles`]: the names of the files that hold the logs of sites, in ascending order.
    /// A name has up to 200 lowercase ASCII letters, digits, hyphens, underscores and dots, and begins with no dot.
    SiteList,
    /// Encrypts and stores the local files `directory/NAME` in the given order, each durably before the next, and
    /// replaces files of the same name. Then deletes `delete` in the given order, where a missing file is no error.
    /// Responds like [`Operation::SiteList`].
    SiteWrite { directory: PathBuf, names: Vec<String>, delete: Vec<String> },
    /// Decrypts these files to `directory/NAME`, with mode 0600. Responds with [`Response::SiteFiles`]: the names of
    /// those that are missing, damaged or stored under another name, for which it leaves no local file.
    SiteRead { directory: PathBuf, names: Vec<String> },
    /// Serves the disks of a backup as the read-only raw images `mountpoint/DISK_ID`, with FUSE. After
    /// [`Message::Mounted`] the worker no longer needs its standard streams, and runs until it is unmounted or killed.
    /// A read fails with EIO while the repository is unreachable, and succeeds again afterwards.
    Mount { backup: String, mountpoint: PathBuf },
    /// Lists a directory of the guest. Responds with [`Response::Files`].
    ListFiles(GuestPath),
    /// Writes a file of the guest, or a directory as a tar archive, to the existing file `target`. Fails if that takes
    /// more than `max_bytes`. Responds with [`Response::Extracted`].
    Extract { source: GuestPath, target: PathBuf, max_bytes: u64 },
    /// Checks the structure of these backups and the sizes of their packs. Unlike [`Operation::Verify`], it reads
    /// only suspect packs, and writes nothing. Skips those that do not exist. Responds with [`Response::Verified`].
    Check { backups: Vec<String> },
    /// Responds with [`Response::Ledger`], in the order of [`in_timeline_order`].
    Ledger,
    /// Responds with [`Response::Backups`]: those that are [`Presence::Missing`].
    ListMissing,
    /// Rewrites the ledger from the snapshot files and its own readable files, and records the missing backups as removed.
    RebuildLedger { by: String },
    /// Like [`Operation::Delete`], and records who has removed the backups. Takes the full id of a missing one too.
    Remove { backups: Vec<String>, by: String },
    /// Changes the note or the protection of a backup. `None` leaves it as it is.
    Annotate { backup: String, note: Option<String>, is_protected: Option<bool> },
    /// Responds with [`Response::Expired`].
    ApplyRetention(Box<RetentionOrder>),
    /// Removes the backups that neither their recorded retention keeps, nor that of the newest backup of the same VM and
    /// schedule. Responds with [`Response::Expired`].
    ApplyRecordedRetention,
    /// Copies the backups of `site` that this repository lacks and that `retention` would keep. Responds with
    /// [`Response::Copied`].
    Copy { source: Box<Access>, site: String, retention: Retention },
    /// Reads all data of one backup, and repairs nothing. Responds with [`Response::Verified`].
    VerifyBackup { backup: String },
    /// Stores the readable data of a damaged backup as a new one, with a [`Salvage`]. Responds with [`Response::Stored`].
    Salvage { backup: String },
    /// Lets `key` open the repository too, until [`Operation::RetireKeys`].
    AddKey { key: Secret },
    /// Removes the keys that the request's key was added with.
    RetireKeys,
    /// Responds with [`Response::Deletion`].
    ProbeDeletion,
    /// Locks every file of an S3 repository for the bucket's default retention, counted from now. Does not use the key.
    /// Responds with [`Response::Locked`].
    ExtendLocks,
    /// Brings back the files of an S3 repository that were deleted or overwritten since a time, from the bucket's
    /// versions. Does not use the key. Responds with [`Response::Undeleted`].
    Undelete { since_ms: u64 },
}

/// The start of the name of a site file, which records that a read of the pack with the following id has failed.
/// The next [`Operation::Verify`] reads that pack, whatever its slice is.
pub const SUSPECT_PACK_PREFIX: &str = "suspect.";

/// An empty site file whose name records that `site` is reading `backup`, or runs a guest from it. See also
/// [`PROTECTION_HOLDER`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hold<'a> {
    pub backup: &'a str,
    pub site: &'a str,
}

impl Hold<'_> {
    pub fn parse(name: &str) -> Option<Hold<'_>> {
        name.strip_prefix("hold.")?.split_once('.').map(|(backup, site)| Hold { backup, site })
    }
}

impl fmt::Display for Hold<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "hold.{}.{}", self.backup, self.site)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupDisk {
    pub backup: String,
    pub disk: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestPath {
    pub backup: String,
    /// One of [`DirectoryListing::filesystems`]. `None` means the tree as the guest's operating system mounts it, or
    /// else the only file system.
    pub filesystem: Option<String>,
    pub path: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryListing {
    /// The device names of all mountable file systems, such as `/dev/sda1`.
    pub filesystems: Vec<String>,
    /// Sorted by name. `None` if the request must name one of several file systems.
    pub entries: Option<Vec<DirectoryEntry>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryEntry {
    pub name: String,
    /// `file`, `directory`, `symlink` or `other`.
    pub kind: String,
    pub size_bytes: u64,
    pub modified_ms: u64,
}

/// One of `count` disjoint subsets of a repository's packs, or of a disk's parts. `index` counts from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slice {
    pub index: u32,
    pub count: u32,
}

/// A backup is kept if it is one of the `last` newest, or the newest of one of the latest `daily` days that have a
/// backup, and likewise for ISO weeks, months and years.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub last: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
    /// The IANA time zone in which days begin.
    pub zone: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BackupOrder {
    pub manifest: Manifest,
    /// One for each disk of the manifest, in the same order.
    pub sources: Vec<DiskInput>,
    /// The id of the backup to which [`DiskInput::changed_layers`] refers.
    pub parent: Option<String>,
    /// The unchanged parts to compare with the parent. If one differs, the whole disk is read.
    pub recheck: Option<Slice>,
}

/// The backing chain of a disk at the checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskInput {
    /// Top first.
    pub chain: Vec<InputLayer>,
    /// How many layers from the top hold all changes since the parent backup. `None` if that is unknown.
    pub changed_layers: Option<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputLayer {
    pub path: PathBuf,
    pub qcow2: bool,
}

/// The description of a backup, stored in it as `/manifest.json`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub label: Label,
    pub disks: Vec<ManifestDisk>,
    /// The VM's definition. The worker reads only its [`PROJECT_KEY`] and the keys of a [`LedgerEntry`].
    pub definition: serde_json::Value,
}

/// What a listing shows of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    /// The id of the site that made the backup.
    pub site: String,
    pub vm_id: String,
    pub vm_name: String,
    /// The time of the checkpoint, in milliseconds since 1970.
    pub at_ms: u64,
    /// `stopped`, `frozen` or `crash`.
    pub consistency: String,
    /// Absent for a manual backup, which no retention removes.
    pub schedule: Option<String>,
}

impl Label {
    /// The kind and the name of what was backed up, such as `VM web` or `template debian@2`.
    pub fn subject(&self) -> String {
        format!("{} {}", subject_kind_name(&self.vm_id), self.vm_name)
    }
}

/// What a [`Label::vm_id`] refers to.
pub fn subject_kind_name(vm_id: &str) -> &'static str {
    match vm_id.split_once(':') {
        Some(("disk", _)) => "disk",
        Some(("template", _)) => "template",
        _ => "VM",
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestDisk {
    /// The directory below `/disks`. It must be the same in a parent backup, and consists of ASCII letters, digits and
    /// hyphens.
    pub id: String,
    pub name: String,
    pub size_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    Progress {
        done_bytes: u64,
        total_bytes: u64,
    },
    /// All source data of a backup has been read. The worker waits for [`COMMIT_LINE`], because only hostd can check
    /// that the volumes did not change meanwhile.
    ReadComplete,
    /// The images of [`Operation::Mount`] can be opened.
    Mounted,
    Done(Response),
    Failed(Failure),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    Empty,
    Probed { exists: bool },
    Backups(Vec<BackupInfo>),
    Manifest { info: BackupInfo, manifest: Box<Manifest> },
    Stored(Stored),
    Expired { backups: Vec<String> },
    Pruned { freed_bytes: u64, stored_bytes: u64 },
    Verified(Verification),
    SiteFiles(Vec<String>),
    Files(DirectoryListing),
    Extracted { is_archive: bool },
    Measured { data_bytes: u64 },
    Ledger(Vec<LedgerEntry>),
    // `problems` has a line for each backup that is damaged in the source.
    Copied { backups: u32, problems: Vec<String> },
    Deletion { is_allowed: bool },
    // `days` is absent without Object Lock.
    Locked { days: Option<u32>, files: u64 },
    Undeleted { files: u64 },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupInfo {
    /// The id of the restic snapshot, in hexadecimal.
    pub id: String,
    pub label: Label,
    /// The sum of the disks' sizes.
    pub size_bytes: u64,
    /// What this backup added to the repository, after compression.
    pub added_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    pub info: BackupInfo,
    pub read_bytes: u64,
    /// Why a disk was read completely although the order named a parent.
    pub full_read_reason: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    pub read_bytes: u64,
    /// One line for each damaged or missing file.
    pub problems: Vec<String>,
    /// The ids of the backups that cannot be restored completely.
    pub damaged_backups: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub kind: FailureKind,
    /// Names the operation, the object, the cause and the next step. Contains no secret.
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// The location cannot be reached, has no repository, or rejects the credentials.
    Unreachable,
    WrongKey,
    Full,
    Damaged,
    /// The backup, or the disk in it, does not exist.
    NotFound,
    /// The source of a backup cannot be read, or the target of a restore cannot be written.
    Disk,
    /// hostd did not send [`COMMIT_LINE`].
    Aborted,
    Other,
}
