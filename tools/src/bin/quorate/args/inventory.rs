//! `quorate data-center ...`, `cluster ...`, `quota ...`, `instance-type ...`, and the metadata options of a VM.

use clap::{Args, Subcommand};
use hostd_api::cluster::MemoryPolicyPatch;
use hostd_api::inventory::{ClusterBody, VmMetadataPatch};
use hostd_api::power_saving::PowerSavingPatch;
use statemachine::state::CpuModel;

use super::{
    ClusterSchedulingArgs, MigrationArgs, Setting, labels, parse_count, parse_memory_mib, parse_model, parse_size,
};

#[derive(Debug, Subcommand)]
pub(crate) enum DataCenterCommand {
    /// List data centers with their clusters, storage domains and SPM
    #[command(after_help = "Example:\n  quorate data-center list")]
    List,
    /// Show a data center
    #[command(after_help = "Example:\n  quorate data-center show Default")]
    Show { name: String },
    /// Create an empty data center
    #[command(
        after_help = "Example:\n  quorate data-center create east && quorate cluster create lab --data-center east"
    )]
    Create { name: String },
    /// Rename a data center, or move a detached storage domain into it
    #[command(
        after_help = "Examples:\n  quorate data-center set Default --rename west\n  quorate data-center set east --add-storage data"
    )]
    #[command(group = clap::ArgGroup::new("change").required(true))]
    Set {
        data_center: String,
        /// New name
        #[arg(long, group = "change", value_name = "NAME")]
        rename: Option<String>,
        /// Move this detached storage domain into the data center
        #[arg(long, group = "change", value_name = "DOMAIN")]
        add_storage: Option<String>,
    },
    /// Delete a data center that has no clusters or storage domains, with its roles
    #[command(after_help = "Example:\n  quorate data-center delete east")]
    Delete { data_center: String },
}

#[derive(Debug, Subcommand)]
pub(crate) enum InstanceTypeCommand {
    /// List the built-in instance types and the site's own
    #[command(after_help = "Example:\n  quorate instance-type list")]
    List,
    /// Show an instance type
    #[command(after_help = "Example:\n  quorate instance-type show medium")]
    Show { name: String },
    /// Create an instance type
    #[command(after_help = "Example:\n  quorate instance-type create db --vcpus 8 --memory 64GiB")]
    #[command(mut_arg("vcpus", |arg| arg.required(true)), mut_arg("memory", |arg| arg.required(true)))]
    Create(InstanceTypeArgs),
    /// Change an instance type; existing VMs keep their size
    #[command(after_help = "Example:\n  quorate instance-type set db --memory 96GiB")]
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true).args(["vcpus", "memory", "description"]))]
    Set(InstanceTypeArgs),
    /// Delete an instance type; existing VMs keep their size
    #[command(after_help = "Example:\n  quorate instance-type delete db")]
    Delete { name: String },
}

#[derive(Debug, Args)]
pub(crate) struct InstanceTypeArgs {
    pub name: String,
    /// Number of virtual CPUs
    #[arg(long, value_name = "N")]
    pub vcpus: Option<u32>,
    /// Memory: 512MiB, 2GiB
    #[arg(long, value_name = "SIZE", value_parser = parse_memory_mib)]
    pub memory: Option<u64>,
    /// One line of text; '' clears it
    #[arg(long, value_name = "TEXT")]
    pub description: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// List clusters
    ///
    /// `CPU` is the model that a guest gets with `--cpu cluster`. `MEMORY` is the overcommit ratio, followed by
    /// `+ballooning` and `+ksm` if they are on.
    #[command(after_help = "Example:\n  quorate cluster list")]
    List,
    /// Show a cluster
    #[command(after_help = "Example:\n  quorate cluster show Default")]
    Show { name: String },
    /// Create an empty cluster
    ///
    /// Cluster names follow the rules of VM names, are not numbers, and ignore case.
    #[command(
        after_help = "Example:\n  quorate cluster create lab --cpu x86-64-v3 && quorate host set n4 --cluster lab"
    )]
    Create {
        name: String,
        /// Its data center, which cannot change later [default: the first]
        #[arg(long, value_name = "NAME")]
        data_center: Option<String>,
        #[command(flatten)]
        settings: ClusterSettingsArgs,
    },
    /// Change a cluster's name, CPU model, scheduling policy, memory policy or default migration settings
    ///
    /// The migration options of a VM override those of its cluster. `none` resets a numeric migration option to its
    /// default.
    #[command(after_help = "Examples:
  quorate cluster set Default --rename prod --cpu x86-64-v3
  quorate cluster set Default --balance true --ha-reservation true
  quorate cluster set Default --memory-overcommit 150 --ballooning true
  quorate cluster set Default --policy power-saving --power-off-idle-hosts true --hosts-in-reserve 2
  quorate cluster set Default --migrate-bandwidth 200MiB/s --migrate-downtime 500ms")]
    Set {
        cluster: String,
        /// New name
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        #[command(flatten)]
        settings: ClusterSettingsArgs,
        #[command(flatten)]
        scheduling: ClusterSchedulingArgs,
        #[command(flatten)]
        memory: MemoryPolicyArgs,
        #[command(flatten)]
        power_saving: PowerSavingArgs,
        #[command(flatten)]
        migration: MigrationArgs,
    },
    /// Delete a cluster that has no hosts, VMs or disks, with its roles and policies
    ///
    /// The cluster must have no affinity groups either. Its quota is deleted with it.
    #[command(after_help = "Example:\n  quorate cluster delete lab")]
    Delete { cluster: String },
}

#[derive(Debug, Args)]
pub(crate) struct ClusterSettingsArgs {
    /// One line of text; '' clears it
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// CPU model of the VMs that have none of their own, from their next start; `auto` is the best that all hosts
    /// support [default: auto]
    ///
    /// Every host of the cluster must support the model.
    #[arg(long, value_name = "MODEL", value_parser = parse_cluster_model)]
    cpu: Option<CpuModel>,
    /// Its admins use only the networks, storage domains and templates that they have a role on, and no files or bridges
    /// of the hosts [default: false]
    #[arg(long)]
    isolated: Option<bool>,
}

impl ClusterSettingsArgs {
    pub(crate) fn into_body(self, name: Option<String>) -> ClusterBody {
        ClusterBody {
            name,
            description: self.description,
            cpu_model: self.cpu,
            isolated: self.isolated,
            data_center: None,
        }
    }
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Memory")]
pub(crate) struct MemoryPolicyArgs {
    /// Reclaim memory from guests, down to their guaranteed memory, while their host is low on it [default: false]
    #[arg(long)]
    ballooning: Option<bool>,
    /// Merge identical memory pages of guests, from their next start or migration; a guest can then detect what others
    /// have in memory [default: false]
    #[arg(long)]
    ksm: Option<bool>,
}

impl MemoryPolicyArgs {
    pub(crate) fn into_patch(self) -> Option<MemoryPolicyPatch> {
        let patch = MemoryPolicyPatch { ballooning: self.ballooning, ksm: self.ksm };
        (patch != MemoryPolicyPatch::default()).then_some(patch)
    }
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Power saving")]
pub(crate) struct PowerSavingArgs {
    /// Power idle hosts off through their fence devices, and on when they are needed; requires the policy
    /// `power-saving` [default: false]
    #[arg(long)]
    power_off_idle_hosts: Option<bool>,
    /// Number of idle hosts that stay on [default: 1]
    #[arg(long, value_name = "N")]
    hosts_in_reserve: Option<u16>,
}

impl PowerSavingArgs {
    pub(crate) fn into_patch(self) -> Option<PowerSavingPatch> {
        let PowerSavingArgs { power_off_idle_hosts, hosts_in_reserve } = self;
        let patch = PowerSavingPatch { power_off_idle_hosts, hosts_in_reserve };
        (patch != PowerSavingPatch::default()).then_some(patch)
    }
}

fn parse_cluster_model(text: &str) -> Result<CpuModel, String> {
    if text == "auto" { Ok(CpuModel::Cluster) } else { parse_model(text) }
}

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Show the usage and the limits of each cluster
    #[command(after_help = "Example:\n  quorate quota list")]
    List,
    /// Show the usage and the limits of a cluster
    #[command(after_help = "Example:\n  quorate quota show lab")]
    Show { cluster: String },
    /// Limit what the VMs of a cluster may define; omitted limits are kept, and `none` removes one
    #[command(after_help = "Example:\n  quorate quota set lab --vcpus 64 --memory 256GiB --storage 2TiB")]
    #[command(group = clap::ArgGroup::new("limits").required(true).multiple(true))]
    Set {
        cluster: String,
        /// vCPUs of all VMs, whether they run or not
        #[arg(long, group = "limits", value_name = "N", value_parser = parse_count)]
        vcpus: Option<Setting<u32>>,
        /// Memory of all VMs, whether they run or not
        #[arg(long, group = "limits", value_name = "SIZE", value_parser = |text: &str| limit(text, parse_memory_mib))]
        memory: Option<Setting<u64>>,
        /// Virtual size of all disks and snapshots
        #[arg(long, group = "limits", value_name = "SIZE", value_parser = |text: &str| limit(text, parse_size))]
        storage: Option<Setting<u64>>,
    },
    /// Remove all limits of a cluster
    #[command(after_help = "Example:\n  quorate quota delete lab")]
    Delete { cluster: String },
}

pub(super) fn limit(text: &str, parse: fn(&str) -> Result<u64, String>) -> Result<Setting<u64>, String> {
    match text {
        "none" => Ok(Setting::None),
        "0" => Ok(Setting::Some(0)),
        _ => parse(text).map(Setting::Some),
    }
}

/// The metadata options of a VM.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Metadata")]
pub(crate) struct MetadataArgs {
    /// One line of text; '' clears it
    ///
    /// The maximum is 1024 bytes.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Notes, which may have several lines; '' clears them
    ///
    /// The maximum is 8192 bytes.
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
    /// Tags; repeatable, replaces all tags. `none` clears them
    ///
    /// A VM has up to 32 tags, which may be separated by commas. They follow the rules of VM names, and are stored in
    /// lower case.
    #[arg(long, alias = "tags", value_name = "TAG", value_delimiter = ',')]
    tag: Vec<String>,
    /// Reject the deletion of the VM until this is set to false
    ///
    /// Its disks cannot be detached meanwhile.
    #[arg(long)]
    delete_protection: Option<bool>,
}

impl MetadataArgs {
    pub(crate) fn into_patch(self) -> VmMetadataPatch {
        VmMetadataPatch {
            description: self.description,
            comment: self.comment,
            tags: (!self.tag.is_empty()).then(|| labels(self.tag)),
            delete_protected: self.delete_protection,
            ..VmMetadataPatch::default()
        }
    }
}
