//! `quorate cluster ...`, `quorate quota ...`, and the metadata options of a VM.

use clap::{Args, Subcommand};
use hostd_api::cluster::MemoryPolicyPatch;
use hostd_api::inventory::{ClusterBody, VmMetadataPatch};
use statemachine::state::CpuModel;

use super::{
    ClusterSchedulingArgs, MigrationArgs, Setting, labels, parse_count, parse_memory_mib, parse_model, parse_size,
};

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// List clusters
    #[command(after_help = "Example:\n  quorate cluster list")]
    List,
    /// Create an empty cluster
    #[command(
        after_help = "Example:\n  quorate cluster create lab --cpu x86-64-v3 && quorate host set n4 --cluster lab"
    )]
    Create {
        name: String,
        #[command(flatten)]
        settings: ClusterSettingsArgs,
    },
    /// Change a cluster's name, CPU model, scheduling policy, memory policy or default migration settings
    #[command(after_help = "Examples:
  quorate cluster set Default --rename prod --cpu x86-64-v3
  quorate cluster set Default --balance true --ha-reservation true
  quorate cluster set Default --memory-overcommit 150 --ballooning true
  quorate cluster set Default --migrate-bandwidth 200 --migrate-downtime 500")]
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
        migration: MigrationArgs,
    },
    /// Delete a cluster that has no hosts, VMs or disks, with its roles and policies
    #[command(after_help = "Example:\n  quorate cluster delete lab")]
    #[command(alias = "remove")]
    Delete { cluster: String },
}

#[derive(Debug, Args)]
pub struct ClusterSettingsArgs {
    /// One line of text; '' clears it
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// CPU model of the VMs that have none of their own, from their next start; `auto` is the best that all hosts
    /// support [default: auto]
    #[arg(long, value_name = "MODEL", value_parser = parse_cluster_model)]
    cpu: Option<CpuModel>,
}

impl ClusterSettingsArgs {
    pub fn into_body(self, name: Option<String>) -> ClusterBody {
        ClusterBody { name, description: self.description, cpu_model: self.cpu }
    }
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Memory")]
pub struct MemoryPolicyArgs {
    /// Reclaim memory from guests, down to their guaranteed memory, while their host is low on it [default: false]
    #[arg(long, value_name = "BOOL")]
    ballooning: Option<bool>,
    /// Merge identical memory pages of guests, from their next start or migration; a guest can then detect what others
    /// have in memory [default: false]
    #[arg(long, value_name = "BOOL")]
    ksm: Option<bool>,
}

impl MemoryPolicyArgs {
    pub fn into_patch(self) -> Option<MemoryPolicyPatch> {
        let patch = MemoryPolicyPatch { ballooning: self.ballooning, ksm: self.ksm };
        (patch != MemoryPolicyPatch::default()).then_some(patch)
    }
}

fn parse_cluster_model(text: &str) -> Result<CpuModel, String> {
    if text == "auto" { Ok(CpuModel::Cluster) } else { parse_model(text) }
}

#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// Show the usage and the limits of each cluster
    #[command(after_help = "Example:\n  quorate quota list")]
    List,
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
    #[command(alias = "remove")]
    Delete { cluster: String },
}

fn limit(text: &str, parse: fn(&str) -> Result<u64, String>) -> Result<Setting<u64>, String> {
    match text {
        "none" => Ok(Setting::None),
        "0" => Ok(Setting::Some(0)),
        _ => parse(text).map(Setting::Some),
    }
}

/// The metadata options of a VM.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Metadata")]
pub struct MetadataArgs {
    /// One line of text; '' clears it
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Notes, which may have several lines; '' clears them
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
    /// Tags; repeatable, replaces all tags. `none` clears them
    #[arg(long, alias = "tags", value_name = "TAG", value_delimiter = ',')]
    tag: Vec<String>,
    /// Reject the deletion of the VM until this is set to false
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    delete_protection: Option<bool>,
}

impl MetadataArgs {
    pub fn into_patch(self) -> VmMetadataPatch {
        VmMetadataPatch {
            description: self.description,
            comment: self.comment,
            tags: (!self.tag.is_empty()).then(|| labels(self.tag)),
            delete_protected: self.delete_protection,
            ..VmMetadataPatch::default()
        }
    }
}
