//! `quorate project ...`. No argument here may be called `project`, because clap would merge it with `--project`.

use clap::{Args, Subcommand, ValueEnum};
use hostd_api::project::{ProjectBody, ProjectObjectKind};
use statemachine::quota::Quota;

use super::inventory::limit;
use super::{Setting, parse_count, parse_memory_mib, parse_size};

#[derive(Debug, Subcommand)]
pub enum ProjectCommand {
    /// List projects with their usage and limits
    #[command(after_help = "Example:\n  quorate project list")]
    List,
    /// Show a project with its members and objects
    #[command(after_help = "Example:\n  quorate project show shop")]
    Show { name: String },
    /// Create a project; add members with `quorate role grant ROLE --project NAME`
    #[command(after_help = "Example:\n  quorate project create shop --cluster Default --domain data --vcpus 64")]
    Create {
        name: String,
        #[command(flatten)]
        settings: ProjectArgs,
    },
    /// Change a project; omitted options are kept, and a given list replaces the old one
    #[command(after_help = "Example:\n  quorate project set shop --network front --network back --memory 256GiB")]
    Set {
        name: String,
        /// New name
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        #[command(flatten)]
        settings: ProjectArgs,
    },
    /// Delete a project that owns nothing
    #[command(alias = "remove", after_help = "Example:\n  quorate project delete shop")]
    Delete { name: String },
    /// Move an existing object into a project
    #[command(after_help = "Example:\n  quorate project assign shop vm web1")]
    Assign {
        /// The project
        name: String,
        #[arg(value_enum)]
        kind: ObjectKind,
        /// Name or ID
        object: String,
    },
}

#[derive(Debug, Args)]
pub struct ProjectArgs {
    /// One line of text; '' clears it
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Cluster that may run its VMs; repeatable, '' clears the list
    #[arg(long, value_name = "NAME")]
    cluster: Vec<String>,
    /// Storage domain that may hold its disks; repeatable, '' clears the list
    #[arg(long, value_name = "NAME")]
    domain: Vec<String>,
    /// Network that its VMs may use; repeatable, '' clears the list
    #[arg(long, value_name = "NAME")]
    network: Vec<String>,
    /// Backup repository that its members may use; repeatable, '' clears the list
    #[arg(long, value_name = "NAME")]
    repository: Vec<String>,
    /// Limit on the vCPUs of all VMs, or `none`
    #[arg(long, value_name = "N", value_parser = parse_count)]
    vcpus: Option<Setting<u32>>,
    /// Limit on the memory of all VMs, or `none`
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| limit(text, parse_memory_mib))]
    memory: Option<Setting<u64>>,
    /// Limit on the virtual size of all disks and snapshots, or `none`
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| limit(text, parse_size))]
    storage: Option<Setting<u64>>,
}

impl ProjectArgs {
    /// `before` has the limits that omitted options keep.
    pub fn into_body(self, name: Option<String>, before: Quota) -> ProjectBody {
        let list = |names: Vec<String>| match names.as_slice() {
            [] => None,
            [only] if only.is_empty() => Some(Vec::new()),
            _ => Some(names),
        };
        let has_limits = self.vcpus.is_some() || self.memory.is_some() || self.storage.is_some();
        let limits = Quota {
            vcpus: self.vcpus.map_or(before.vcpus, |given| given.value().map(u64::from)),
            memory_mib: Setting::over(self.memory, before.memory_mib),
            storage_bytes: Setting::over(self.storage, before.storage_bytes),
        };
        ProjectBody {
            name,
            description: self.description,
            limits: has_limits.then_some(limits),
            clusters: list(self.cluster),
            domains: list(self.domain),
            networks: list(self.network),
            repositories: list(self.repository),
        }
    }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum ObjectKind {
    Vm,
    Disk,
    Template,
    Pool,
    Network,
    SecurityGroup,
    FloatingIp,
}

impl From<ObjectKind> for ProjectObjectKind {
    fn from(kind: ObjectKind) -> Self {
        match kind {
            ObjectKind::Vm => Self::Vm,
            ObjectKind::Disk => Self::Disk,
            ObjectKind::Template => Self::Template,
            ObjectKind::Pool => Self::Pool,
            ObjectKind::Network => Self::Network,
            ObjectKind::SecurityGroup => Self::SecurityGroup,
            ObjectKind::FloatingIp => Self::FloatingIp,
        }
    }
}
