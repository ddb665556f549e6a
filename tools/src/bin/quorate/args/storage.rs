//! `quorate storage ...`, `quorate job ...`, and what all commands about storage share.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

const ISCSI_PORT: u16 = 3260;

/// `20GiB`, `1.5T`, `512 M`: powers of 1024, also as `GB`, which is what oVirt and QEMU mean by it.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let wrong = || format!("{text:?} is no size; write 512MiB, 20GiB or 1.5TiB");
    let (number, unit) = text.trim().split_at(text.trim().find(char::is_alphabetic).ok_or_else(wrong)?);
    let shift = match unit.to_ascii_lowercase().as_str() {
        "m" | "mb" | "mi" | "mib" => 20,
        "g" | "gb" | "gi" | "gib" => 30,
        "t" | "tb" | "ti" | "tib" => 40,
        _ => return Err(wrong()),
    };
    let bytes = number.trim().parse::<f64>().map_err(|_| wrong())? * (1u64 << shift) as f64;
    (0.0..1e19).contains(&bytes).then_some(bytes.ceil() as u64).ok_or_else(wrong)
}

fn parse_portal(text: &str) -> Result<SocketAddr, String> {
    let bare = text.parse::<IpAddr>().ok().map(|address| SocketAddr::new(address, ISCSI_PORT));
    let named = || text.to_socket_addrs().or_else(|_| (text, ISCSI_PORT).to_socket_addrs()).ok()?.next();
    bare.or_else(named).ok_or_else(|| format!("{text:?} is no portal; write ADDRESS or ADDRESS:PORT"))
}

/// Of a command that makes a job.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Follow {
    /// Return when the job is ordered; `quorate job wait` follows it
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("place").required(true).args(["path", "shared", "nfs", "lun"])))]
pub struct DomainArgs {
    /// Its name in this site
    pub name: String,
    /// A directory of the host that is asked, for its own guests
    #[arg(long, value_name = "DIRECTORY")]
    pub path: Option<String>,
    /// A directory on a file system that all hosts have mounted
    #[arg(long, value_name = "DIRECTORY")]
    pub shared: Option<String>,
    /// An export, which all hosts mount
    #[arg(long, value_name = "SERVER:/PATH")]
    pub nfs: Option<String>,
    /// 3, 4.0, 4.1 or 4.2 [default: the newest that both ends know]
    #[arg(long, value_name = "VERSION", requires = "nfs")]
    pub nfs_version: Option<String>,
    /// A LUN by its WWID, by a path that it has on all hosts, or with --iscsi by its number; once for each
    #[arg(long, value_name = "DEVICE")]
    pub lun: Vec<String>,
    /// A portal at which all hosts log in; once for each
    #[arg(long, value_name = "ADDRESS", value_parser = parse_portal, requires_all = ["target", "lun"])]
    pub iscsi: Vec<SocketAddr>,
    /// The target there
    #[arg(long, value_name = "IQN", requires = "iscsi")]
    pub target: Option<String>,
    /// For CHAP
    #[arg(long, value_name = "NAME", requires_all = ["iscsi", "password_file"])]
    pub user: Option<String>,
    /// A file with the CHAP password, or - for standard input
    #[arg(long, value_name = "FILE", requires = "user")]
    pub password_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub enum StorageCommand {
    /// List storage domains
    #[command(after_help = "Example:\n  quorate storage list")]
    List,
    /// A domain, and why hosts do not reach it
    #[command(after_help = "Example:\n  quorate storage show data")]
    Show { domain: String },
    /// Make an empty domain; a place that holds one, or a LUN that holds anything, is refused
    #[command(after_help = "Examples:
  quorate storage add data --nfs nas1:/export/vms
  quorate storage add san --lun 3600a098038303053
  quorate storage add fast --iscsi 192.0.2.7 --iscsi 198.51.100.7 --target iqn.2026-01.example:vms --lun 1")]
    Add(Box<DomainArgs>),
    /// Take over a domain of another site or of oVirt, with its disks, VMs, snapshots and templates
    #[command(after_help = "Examples:
  quorate --dry-run storage import old --nfs nas1:/export/ovirt
  quorate storage import old --nfs nas1:/export/ovirt")]
    Import {
        #[command(flatten)]
        domain: Box<DomainArgs>,
        /// Though it was not detached: its site or engine is gone for good, and none of its guests runs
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
        /// As for `storage add`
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
    /// Change a domain's name, thresholds or password
    #[command(after_help = "Example:\n  quorate storage change data --warning 20 --critical 50GiB")]
    Change {
        domain: String,
        /// A new name
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        /// Whether a host that does not reach it is NonOperational; at first, all but local ones are required
        #[arg(long, value_name = "BOOL")]
        required: Option<bool>,
        /// Less free space than this is an alarm; 10 at first
        #[arg(long, value_name = "PERCENT")]
        warning: Option<u8>,
        /// With less free space only running guests get more; 5 GiB at first, or a twentieth of a smaller domain
        #[arg(long, value_name = "SIZE", value_parser = parse_size)]
        critical: Option<u64>,
        /// A file with the CHAP password for logins from now on
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Keep guests and jobs off a domain that none uses now
    #[command(after_help = "Example:\n  quorate storage maintenance data")]
    Maintenance { domain: String },
    /// Use a domain again that is in maintenance or detached
    #[command(visible_alias = "attach", after_help = "Example:\n  quorate storage activate data")]
    Activate { domain: String },
    /// Write a domain's last record and let go of it, so that another site can import it
    #[command(after_help = "Example:\n  quorate storage detach data")]
    Detach { domain: String },
    /// Forget a detached domain and its disks; nothing on it is touched, and VMs stay defined
    #[command(after_help = "Example:\n  quorate storage remove data")]
    Remove {
        domain: String,
        /// Though it is not detached, as when it is gone for good
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List the jobs that are under way
    #[command(after_help = "Example:\n  quorate job list --all")]
    List {
        /// Also the last 512 that are over
        #[arg(long)]
        all: bool,
    },
    /// Follow a job to its end
    #[command(after_help = "Example:\n  quorate job wait 412")]
    Wait { job: u64 },
    /// End a job, and remove what it has made in part
    #[command(after_help = "Example:\n  quorate job cancel 412")]
    Cancel { job: u64 },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_typed_in_many_ways_and_never_without_its_unit() {
        for text in ["1.5GiB", "1.5 GB", "1536M", " 1.5g ", "1536Mi"] {
            assert_eq!(parse_size(text), Ok(3 << 29), "{text}");
        }
        for text in ["20", "", "GiB", "-1G", "1,5G", "1e3G", "20 gigs", "99999999T"] {
            assert!(parse_size(text).is_err_and(|why| why.contains("20GiB")), "{text}");
        }
    }
}
