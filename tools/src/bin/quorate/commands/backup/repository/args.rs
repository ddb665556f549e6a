//! The arguments of `quorate backup repository`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use hostd_client::duration::parse_timestamp;
use jiff::Timestamp;
use statemachine::backup::BackupRetention;

use crate::args::ClearableValue;
use crate::commands::backup::args::parse_retention;
use crate::commands::vm::args::cpu_and_migration::parse_mib_per_second;

#[derive(Debug, Subcommand)]
pub(crate) enum RepositoryCommand {
    /// List the backup repositories
    ///
    /// The size is that at the last prune.
    #[command(after_help = "Example:\n  quorate backup repository list")]
    List,
    /// Show a repository
    #[command(after_help = "Example:\n  quorate backup repository show vault")]
    Show { name: String },
    /// Create a repository, and print its recovery sheet
    ///
    /// The location must be empty.
    #[command(after_help = "Examples:\n  quorate backup repository create vault --nfs nas2:/export/backup\n  quorate \
        backup repository create share --directory /mnt/backup/quorate\n  quorate \
        backup repository create offsite --s3 https://s3.example.com/backups --access-key-id ID \
        --secret-key-file secret.txt")]
    Create(RepositoryArgs),
    /// Add an existing repository to the site
    ///
    /// Its daily maintenance and site backup are off until `backup repository set` turns them on.
    #[command(
        after_help = "Example:\n  quorate backup repository import vault --directory /mnt/backup --key-file sheet.txt"
    )]
    Import {
        #[command(flatten)]
        repository: RepositoryArgs,
        /// File with the recovery key or with the recovery sheet; `-` is standard input [default: prompt]
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
    },
    /// Print the recovery key again; this works until it is confirmed
    #[command(after_help = "Example:\n  quorate backup repository key vault")]
    Key { repository: String },
    /// Enter the recovery key, to confirm that it is saved outside the site
    ///
    /// This also stores the key again after a recovery that lost the site's secrets, or after another site has rotated
    /// it. On the site with the maintenance, the former key then stops working.
    #[command(after_help = "Example:\n  quorate backup repository confirm vault")]
    Confirm {
        repository: String,
        /// File with the key or with the printed recovery sheet; `-` is standard input [default: prompt]
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
    },
    /// Generate a new recovery key, and print its sheet
    ///
    /// The former key works until the new one is confirmed. The data is not encrypted again, so this does not lock out
    /// anyone who has already opened the repository.
    #[command(after_help = "Example:\n  quorate backup repository rotate-key vault")]
    RotateKey { repository: String },
    /// Change the credentials, the maintenance, the transfer settings or the copy job of a repository
    ///
    /// New credentials and a new proxy are stored only if they work.
    #[command(after_help = "Examples:\n  quorate backup repository set vault --maintenance true\n  quorate backup \
        repository set offsite --copy-from vault --copy-keep 30d,12m")]
    #[command(group(ArgGroup::new("change").required(true).multiple(true).args([
        "access_key_id", "maintenance", "site_backup", "append_only", "bandwidth", "proxy", "copy_from", "copy_keep",
        "copy_zone",
    ])))]
    Set {
        repository: String,
        #[command(flatten)]
        credentials: S3CredentialArgs,
        /// Whether this site verifies and prunes the repository daily; only one site may
        #[arg(long)]
        maintenance: Option<bool>,
        /// Whether the repository gets this site's configuration and secrets
        #[arg(long)]
        site_backup: Option<bool>,
        #[command(flatten)]
        settings: RepositorySettingsArgs,
    },
    /// List the transfer settings and the copy jobs of the repositories
    #[command(after_help = "Example:\n  quorate backup repository settings")]
    Settings,
    /// Run the copy job into a repository now
    #[command(after_help = "Example:\n  quorate backup repository copy offsite")]
    Copy { repository: String },
    /// Rewrite the ledger of a repository, and accept the loss of its missing backups
    #[command(after_help = "Example:\n  quorate backup repository rebuild-ledger vault")]
    RebuildLedger { repository: String },
    /// Lock, verify and prune an append-only repository, from a machine outside the site
    ///
    /// Run it daily, and never twice at once. It needs no hostd. It removes nothing if it finds damage, and then exits
    /// with 1.
    #[command(after_help = "Example:\n  quorate backup repository maintain --s3 https://s3.example.com/backups \
        --access-key-id ID --secret-key-file secret.txt --key-file sheet.txt")]
    Maintain(Box<MaintainArgs>),
    /// Bring back the files that were deleted or overwritten in a bucket with versions
    ///
    /// It needs neither hostd nor the recovery key, and destroys no version.
    #[command(after_help = "Example:\n  quorate backup repository undelete --s3 https://s3.example.com/backups \
        --access-key-id ID --secret-key-file secret.txt --since 3d")]
    Undelete {
        #[command(flatten)]
        location: Box<LocationArgs>,
        /// Undo the changes since this time, or since this long ago
        #[arg(long, value_name = "WHEN", value_parser = parse_timestamp)]
        since: Timestamp,
    },
    /// Read and check all data of a repository
    ///
    /// The exit code is 1 if it finds damage.
    #[command(after_help = "Example:\n  quorate backup repository verify vault")]
    Verify { repository: String },
    /// Apply the retention of the schedules, and free unused space
    ///
    /// Unused data is freed by a prune one to three days later.
    #[command(after_help = "Example:\n  quorate backup repository prune vault")]
    Prune { repository: String },
    /// Remove a repository from the site; its data stays
    ///
    /// Its checkpoints are deleted.
    #[command(after_help = "Example:\n  quorate backup repository delete vault")]
    Delete { repository: String },
}

#[derive(Debug, Args)]
pub(crate) struct RepositoryArgs {
    pub name: String,
    #[command(flatten)]
    pub location: LocationArgs,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("location").required(true).args(["directory", "nfs", "s3"])))]
pub(crate) struct LocationArgs {
    /// Directory that every host has at this path, such as one on a mounted share
    ///
    /// Its parent must exist.
    #[arg(long, value_name = "PATH", conflicts_with_all = ["access_key_id", "region", "s3_ca_file"])]
    pub directory: Option<String>,
    /// NFS export, which the hosts mount themselves
    ///
    /// An existing directory in an export works too. The server must map root to its owner.
    #[arg(long, value_name = "SERVER:/PATH", conflicts_with_all = ["access_key_id", "region", "s3_ca_file"])]
    pub nfs: Option<String>,
    /// NFS version: 3, 4.0, 4.1 or 4.2 [default: the newest that both sides support]
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["directory", "s3"])]
    pub nfs_version: Option<String>,
    /// Bucket on an S3 server: https://HOST/BUCKET or https://HOST/BUCKET/PREFIX
    ///
    /// The bucket must exist.
    #[arg(long, value_name = "URL", requires = "access_key_id")]
    pub s3: Option<String>,
    #[command(flatten)]
    pub credentials: S3CredentialArgs,
    /// Region of the bucket [default: us-east-1]
    #[arg(long, value_name = "NAME")]
    pub region: Option<String>,
    /// PEM file with the CA of the S3 server [default: the CAs of each host]
    #[arg(long, value_name = "FILE")]
    pub s3_ca_file: Option<PathBuf>,
    /// HTTP proxy for the S3 server, such as http://proxy.example.com:3128
    #[arg(long, value_name = "URL", conflicts_with_all = ["directory", "nfs"])]
    pub proxy: Option<String>,
}

#[derive(Debug, Default, PartialEq, Args)]
pub(crate) struct RepositorySettingsArgs {
    /// Whether the S3 credentials cannot delete [default: detected when they are set]
    ///
    /// `backup repository maintain` then verifies and prunes the repository in place of the site.
    #[arg(long)]
    pub append_only: Option<bool>,
    /// Limit for each backup, copy, verification and prune, such as 50MiB/s, or `none`
    #[arg(long, value_name = "RATE", value_parser = parse_mib_per_second)]
    pub bandwidth: Option<ClearableValue<u32>>,
    /// HTTP proxy for the S3 server, or `none`
    #[arg(long, value_name = "URL")]
    pub proxy: Option<String>,
    /// Copy this site's backups from that repository, or `none`
    #[arg(long, value_name = "REPOSITORY")]
    pub copy_from: Option<String>,
    /// Copies to keep of each VM, like --keep of a schedule
    #[arg(long, value_name = "COUNTS", value_parser = parse_retention)]
    pub copy_keep: Option<BackupRetention>,
    /// Time zone of --copy-keep [default: that of the host]
    #[arg(long, value_name = "ZONE")]
    pub copy_zone: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct MaintainArgs {
    #[command(flatten)]
    pub location: LocationArgs,
    /// File with the recovery key or with the recovery sheet; `-` is standard input [default: prompt]
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Read all data [default: a thirtieth]
    #[arg(long)]
    pub verify_all: bool,
    /// Accept a repository in which hosts can overwrite files for good
    #[arg(long)]
    pub without_object_lock: bool,
    /// First delete this backup, such as a manual or a damaged one; repeatable
    #[arg(long, value_name = "ID")]
    pub delete: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct S3CredentialArgs {
    /// S3 access key ID
    #[arg(long, value_name = "ID", requires = "secret_key_file")]
    pub access_key_id: Option<String>,
    /// File with the S3 secret access key; `-` is standard input
    #[arg(long, value_name = "FILE", requires = "access_key_id")]
    pub secret_key_file: Option<PathBuf>,
}
