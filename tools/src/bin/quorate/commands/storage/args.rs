//! The arguments of `quorate storage`, and options shared by storage commands.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

use crate::args::parse_size;

const ISCSI_PORT: u16 = 3260;
const CEPH_MONITOR_PORT: u16 = 6789;

fn parse_server(kind: &str, text: &str, default_port: u16) -> Result<SocketAddr, String> {
    let ip_only = text.parse::<IpAddr>().ok().map(|address| SocketAddr::new(address, default_port));
    let resolve = || text.to_socket_addrs().or_else(|_| (text, default_port).to_socket_addrs()).ok()?.next();
    ip_only.or_else(resolve).ok_or_else(|| format!("invalid {kind} {text:?}; write ADDRESS or ADDRESS:PORT"))
}

pub(crate) fn parse_portal(text: &str) -> Result<SocketAddr, String> {
    parse_server("portal", text, ISCSI_PORT)
}

fn parse_monitor(text: &str) -> Result<SocketAddr, String> {
    parse_server("monitor", text, CEPH_MONITOR_PORT)
}

fn parse_image(text: &str) -> Result<(String, String), String> {
    let (pool, image) = text.split_once('/').ok_or_else(|| format!("invalid RBD image {text:?}; write POOL/IMAGE"))?;
    Ok((pool.to_owned(), image.to_owned()))
}

/// One line for each kind of domain. clap's own usage omits `--iscsi`, which is valid only together with `--lun`.
fn domain_usage(verb: &str) -> String {
    let locations = [
        "--path <DIRECTORY>",
        "--shared <DIRECTORY>",
        "--nfs <SERVER:/PATH>",
        "--lun <DEVICE>",
        "--iscsi <ADDRESS> --target <IQN> --lun <NUMBER>",
        "--cephfs <FS:/PATH> --monitor <ADDRESS> ...",
        "--rbd <POOL/IMAGE> --monitor <ADDRESS> ...",
    ];
    locations.map(|location| format!("quorate storage {verb} [OPTIONS] <NAME> {location}")).join("\n       ")
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("place").required(true).args(["path", "shared", "nfs", "lun", "cephfs", "rbd"])))]
#[command(group(ArgGroup::new("ceph").args(["cephfs", "rbd"])))]
pub(crate) struct DomainArgs {
    /// Name of the storage domain
    pub name: String,
    /// Local directory on the connected host, for that host's VMs only
    #[arg(long, value_name = "DIRECTORY")]
    pub path: Option<String>,
    /// A directory on a file system that all hosts have mounted
    #[arg(long, value_name = "DIRECTORY")]
    pub shared: Option<String>,
    /// NFS export that all hosts mount
    #[arg(long, value_name = "SERVER:/PATH")]
    pub nfs: Option<String>,
    /// NFS version: 3, 4.0, 4.1 or 4.2 [default: the newest that both sides support]
    #[arg(long, value_name = "VERSION", requires = "nfs")]
    pub nfs_version: Option<String>,
    /// LUN by WWID, by a path that is the same on all hosts, or by number with --iscsi; repeatable
    #[arg(long, value_name = "DEVICE")]
    pub lun: Vec<String>,
    /// iSCSI portal that all hosts log in to; repeatable
    #[arg(long, value_name = "ADDRESS", value_parser = parse_portal, requires_all = ["target", "lun"])]
    pub iscsi: Vec<SocketAddr>,
    /// iSCSI target
    #[arg(long, value_name = "IQN", requires = "iscsi")]
    pub target: Option<String>,
    /// CHAP user name
    #[arg(long, value_name = "NAME", requires_all = ["iscsi", "password_file"])]
    pub user: Option<String>,
    /// A file with the CHAP password, or - for standard input
    #[arg(long, value_name = "FILE", requires = "user")]
    pub password_file: Option<PathBuf>,
    /// Ceph file system that all hosts mount, with an existing directory [default path: /]
    #[arg(long, value_name = "FS:/PATH", requires_all = ["monitor", "client", "key_file"], conflicts_with = "iscsi")]
    pub cephfs: Option<String>,
    /// RBD image without the feature exclusive-lock, which all hosts map as a LUN
    #[arg(long, value_name = "POOL/IMAGE", value_parser = parse_image)]
    #[arg(requires_all = ["monitor", "client", "key_file"], conflicts_with = "iscsi")]
    pub rbd: Option<(String, String)>,
    /// Ceph monitor, with port 6789 unless given; repeatable
    #[arg(long, value_name = "ADDRESS", value_parser = parse_monitor, value_delimiter = ',', requires = "ceph")]
    pub monitor: Vec<SocketAddr>,
    /// Ceph user, such as quorate for client.quorate
    #[arg(long, value_name = "NAME", requires = "ceph")]
    pub client: Option<String>,
    /// A file with the output of `ceph auth get-key`, or - for standard input
    #[arg(long, value_name = "FILE", requires = "ceph")]
    pub key_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum StorageCommand {
    /// List storage domains
    #[command(after_help = "Example:\n  quorate storage list")]
    List,
    /// Show a storage domain and any host access errors
    #[command(after_help = "Example:\n  quorate storage show data")]
    Show { domain: String },
    /// Create an empty storage domain; fails if the location already holds one or a LUN is not empty
    #[command(after_help = "Examples:\n  \
         quorate storage create data --nfs nas1:/export/vms\n  \
         quorate storage create san --lun 3600a098038303053\n  \
         quorate storage create fast --iscsi 192.0.2.7 --iscsi 198.51.100.7 --target iqn.2026-01.example:vms --lun 1\n  \
         quorate storage create ceph --rbd vms/site --monitor 192.0.2.7 --client quorate --key-file key")]
    #[command(override_usage = domain_usage("create"))]
    Create(Box<DomainArgs>),
    /// Import a storage domain from another site or oVirt, with its disks, VMs, snapshots and templates
    #[command(after_help = "Examples:
  quorate --dry-run storage import old --nfs nas1:/export/ovirt
  quorate storage import old --nfs nas1:/export/ovirt")]
    #[command(override_usage = domain_usage("import"))]
    Import {
        #[command(flatten)]
        domain: Box<DomainArgs>,
        /// Import a domain that was not detached; its site or engine must be permanently gone and its guests stopped
        #[arg(long)]
        force: bool,
    },
    /// List the targets of an iSCSI portal
    #[command(after_help = "Example:\n  quorate storage discover 192.0.2.7")]
    Discover {
        #[arg(value_parser = parse_portal)]
        portal: SocketAddr,
    },
    /// Add empty LUNs to a block domain
    #[command(after_help = "Example:\n  quorate storage extend san --lun 3600a098038303054")]
    Extend {
        domain: String,
        /// LUN to add, as for `storage create`
        #[arg(long, value_name = "DEVICE", required = true)]
        lun: Vec<String>,
    },
    /// Use the space that a block domain's LUNs have gained on the array; all hosts rescan them
    #[command(after_help = "Example:\n  quorate storage grow san")]
    Grow { domain: String },
    /// Replace the portals of an iSCSI domain; hosts log in to new ones, and existing sessions stay
    #[command(after_help = "Example:\n  quorate storage set-portals fast 192.0.2.7 198.51.100.7")]
    SetPortals {
        domain: String,
        /// All portals, each as ADDRESS or ADDRESS:PORT
        #[arg(value_name = "PORTAL", value_parser = parse_portal, required = true)]
        portals: Vec<SocketAddr>,
    },
    /// Show whether hosts can be evicted from a block or Ceph domain, and the registration of each
    #[command(after_help = "Example:\n  quorate storage reservations san")]
    Reservations { domain: String },
    /// Show whether a domain encrypts new disks, and which of its disks are not encrypted
    #[command(after_help = "Example:\n  quorate storage encryption data")]
    Encryption { domain: String },
    /// Print the key that unlocks a domain's encrypted disks; keep a copy outside the site
    #[command(after_help = "Example:\n  quorate storage export-key data >data.key")]
    ExportKey { domain: String },
    /// Confirm that you have saved a domain's key, or supply that of a domain from another site
    ///
    /// A site of one host encrypts nothing until the key is confirmed, or the site is backed up.
    #[command(after_help = "Example:\n  quorate storage import-key data --key-file data.key")]
    ImportKey {
        domain: String,
        /// File with the output of `storage export-key`; - is standard input
        #[arg(long, value_name = "FILE")]
        key_file: PathBuf,
    },
    /// Change a domain's name, thresholds, password, reservations or encryption
    #[command(after_help = "Example:\n  quorate storage set data --warning 20 --critical 50GiB")]
    Set {
        domain: String,
        /// New name
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        /// Make a host NonOperational if it cannot access the domain; initially true for all but local domains
        #[arg(long)]
        required: Option<bool>,
        /// Raise an alarm below this free space; initially 10
        #[arg(long, value_name = "PERCENT")]
        warning: Option<u8>,
        /// Below this free space, allocate only for running guests; initially 5 GiB, or 5% of a smaller domain
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        critical: Option<u64>,
        /// Register the hosts on a block or Ceph domain, which `--release storage` needs; initially false
        #[arg(long, conflicts_with_all = ["rename", "required", "warning", "critical", "password_file"])]
        reservations: Option<bool>,
        /// Encrypt the disks that are created on the domain or moved to it; initially false
        #[arg(long, conflicts_with_all = ["rename", "required", "warning", "critical", "reservations", "password_file"])]
        encrypt: Option<bool>,
        /// File with the CHAP password or the Ceph key for future logins
        #[arg(long, value_name = "FILE", alias = "key-file")]
        password_file: Option<PathBuf>,
    },
    /// Put an unused storage domain into maintenance, blocking guests and jobs
    #[command(after_help = "Example:\n  quorate storage maintenance data")]
    Maintenance { domain: String },
    /// Activate a storage domain that is in maintenance or detached
    #[command(visible_alias = "attach", after_help = "Example:\n  quorate storage activate data")]
    Activate { domain: String },
    /// Write a storage domain's final metadata and detach it, so that another site can import it
    #[command(after_help = "Example:\n  quorate storage detach data")]
    Detach { domain: String },
    /// Remove a detached storage domain and its disks from the site; its data is untouched, and VMs stay defined
    #[command(after_help = "Example:\n  quorate storage delete data")]
    Delete {
        domain: String,
        /// Remove the domain even if it is not detached, such as when it is permanently lost
        #[arg(long)]
        force: bool,
    },
    /// Show the storage pool manager (SPM) of each data center
    #[command(after_help = "Example:\n  quorate storage spm")]
    Spm,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_accept_many_spellings_and_require_a_unit() {
        for text in ["1.5GiB", "1.5 GB", "1536M", " 1.5g ", "1536Mi"] {
            assert_eq!(parse_size(text), Ok(3 << 29), "{text}");
        }
        for text in ["20", "", "GiB", "-1G", "1,5G", "1e3G", "20 gigs", "99999999T"] {
            assert!(parse_size(text).is_err_and(|why| why.contains("20GiB")), "{text}");
        }
    }
}
