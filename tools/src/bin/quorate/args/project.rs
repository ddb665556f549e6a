//! `quorate project ...`. No argument here may be called `project`, because clap would merge it with `--project`.

use clap::{Args, Subcommand};
use hostd_api::project::{ProjectBody, ProjectObjectName};
use hostd_api::update::QuotaPatch;

use super::inventory::limit;
use super::{Setting, parse_count, parse_memory_mib, parse_size};

#[derive(Debug, Subcommand)]
pub(crate) enum ProjectCommand {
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
    #[command(after_help = "Example:\n  quorate project delete shop")]
    Delete { name: String },
    /// Move objects into a project
    ///
    /// A VM moves with its disks and floating IPs. Name other objects that use each other in one command.
    #[command(after_help = "Example:\n  quorate project assign shop vm/web1 security-group/web")]
    Assign(ProjectObjectsArgs),
    /// Return objects of a project to their cluster or to the site
    #[command(after_help = "Example:\n  quorate project release shop vm/web1")]
    Release(ProjectObjectsArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ProjectArgs {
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
    pub(crate) fn into_body(self, name: Option<String>) -> ProjectBody {
        let list = |names: Vec<String>| match names.as_slice() {
            [] => None,
            [only] if only.is_empty() => Some(Vec::new()),
            _ => Some(names),
        };
        let limits = QuotaPatch {
            vcpus: self.vcpus.map(|given| given.value().map(u64::from)),
            memory_mib: self.memory.map(Setting::value),
            storage_bytes: self.storage.map(Setting::value),
        };
        ProjectBody {
            name,
            description: self.description,
            limits: (limits != QuotaPatch::default()).then_some(limits),
            clusters: list(self.cluster),
            domains: list(self.domain),
            networks: list(self.network),
            repositories: list(self.repository),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ProjectObjectsArgs {
    /// The project
    pub name: String,
    /// KIND is vm, disk, template, pool, network, security-group, floating-ip or backup-schedule
    #[arg(required = true, value_name = "KIND/NAME", value_parser = parse_object)]
    pub objects: Vec<ProjectObjectName>,
}

fn parse_object(text: &str) -> Result<ProjectObjectName, String> {
    let (kind, name) = text.split_once('/').ok_or("expected KIND/NAME, such as vm/web1")?;
    let kind = serde_json::from_value(kind.replace('-', "_").into())
        .map_err(|_| format!("a project cannot own a {kind:?}; see --help for the kinds"))?;
    Ok(ProjectObjectName { kind, name: name.to_owned() })
}
