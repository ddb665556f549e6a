//! `quorate lun ...`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::storage::parse_portal;

#[derive(Debug, Args)]
pub(crate) struct LunConnectionArgs {
    /// iSCSI portal that hosts log in to; repeatable
    #[arg(long, value_name = "ADDRESS", value_parser = parse_portal)]
    pub iscsi: Vec<SocketAddr>,
    /// iSCSI target
    #[arg(long, value_name = "IQN")]
    pub target: Option<String>,
    /// CHAP user name
    #[arg(long, value_name = "NAME", requires = "password_file")]
    pub user: Option<String>,
    /// A file with the CHAP password, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LunCommand {
    /// Register a direct LUN, which VMs attach with the path lun:WWID
    #[command(after_help = "Example:\n  quorate lun create db-data --wwid 3600a098038303055")]
    Create {
        name: String,
        /// WWID of the LUN, as `multipath -ll` prints it
        #[arg(long, value_name = "WWID")]
        wwid: String,
        /// Description of the LUN
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        #[command(flatten)]
        connection: LunConnectionArgs,
    },
    /// List the registered LUNs and the direct LUNs of VMs
    #[command(after_help = "Example:\n  quorate lun list")]
    List,
    /// Show a direct LUN
    #[command(after_help = "Example:\n  quorate lun show db-data")]
    Show {
        /// Name, ID or WWID
        lun: String,
    },
    /// Change a registered LUN; --iscsi replaces all portals, and existing sessions stay
    #[command(after_help = "Example:\n  quorate lun set db-data --password-file chap.txt")]
    Set {
        /// Name, ID or WWID
        lun: String,
        /// New name
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        /// Description of the LUN
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        #[command(flatten)]
        connection: LunConnectionArgs,
        /// Remove the iSCSI connection and its password
        #[arg(long, conflicts_with_all = ["iscsi", "target", "user", "password_file"])]
        no_iscsi: bool,
    },
    /// Delete the registration of a LUN that no VM has; its data stays
    #[command(after_help = "Example:\n  quorate lun delete db-data")]
    Delete {
        /// Name, ID or WWID
        lun: String,
    },
}
