//! `quorate quota ...`.

use clap::Subcommand;
use hostd_api::inventory::QuotaView;
use hostd_api::read::List;
use hostd_api::routes;
use hostd_api::update::QuotaPatch;
use statemachine::command::QuotaChange;
use statemachine::quota::{Quota, QuotaUsage};
use statemachine::storage::{MIB, format_size};

use super::Context;
use crate::args::{ClearableValue, parse_count, parse_memory_mib, parse_size};
use crate::commands::cluster;
use crate::commands::job::print_success;
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Table, Tabular};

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
        vcpus: Option<ClearableValue<u32>>,
        /// Memory of all VMs, whether they run or not
        #[arg(long, group = "limits", value_name = "SIZE", value_parser = |text: &str| parse_limit(text, parse_memory_mib))]
        memory: Option<ClearableValue<u64>>,
        /// Virtual size of all disks and snapshots
        #[arg(long, group = "limits", value_name = "SIZE", value_parser = |text: &str| parse_limit(text, parse_size))]
        storage: Option<ClearableValue<u64>>,
    },
    /// Remove all limits of a cluster
    #[command(after_help = "Example:\n  quorate quota delete lab")]
    Delete { cluster: String },
}

pub(crate) fn parse_limit(text: &str, parse: fn(&str) -> Result<u64, String>) -> Result<ClearableValue<u64>, String> {
    match text {
        "none" => Ok(ClearableValue::None),
        "0" => Ok(ClearableValue::Some(0)),
        _ => parse(text).map(ClearableValue::Some),
    }
}

pub(crate) async fn run(context: &Context, command: QuotaCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        QuotaCommand::Show { cluster } => listed::show::<QuotaView>(context, &cluster).await,
        QuotaCommand::List => output::show(context.format, &client.call(routes::quotas()).await?),
        QuotaCommand::Set { cluster, vcpus, memory, storage } => {
            let quotas = client.call(routes::quotas()).await?;
            let id = cluster::resolve(context, &cluster).await?;
            let view = quotas.items.iter().find(|view| view.cluster == id);
            let (previous_limits, usage) = view.map(|view| (view.limits, view.usage)).unwrap_or_default();
            let patch = QuotaPatch {
                vcpus: vcpus.map(|setting| setting.value().map(u64::from)),
                memory_mib: memory.map(ClearableValue::value),
                storage_bytes: storage.map(ClearableValue::value),
            };
            let response = client.call(routes::clusters_quota_change(&cluster, &patch)).await?;
            let quota = QuotaChange::from(patch).applied_to(previous_limits);
            let limits_and_usage = [
                (quota.vcpus, usage.vcpus),
                (quota.memory_mib, usage.memory_mib),
                (quota.storage_bytes, usage.storage_bytes),
            ];
            if limits_and_usage.iter().any(|(limit, used)| limit.is_some_and(|limit| *used > limit)) {
                let note = "the cluster already uses more than that; its VMs keep running, but cannot grow";
                output::advise(context.format, note);
            }
            print_success(context, &response, &format!("quota of cluster {cluster} updated"))
        }
        QuotaCommand::Delete { cluster } => {
            let response = client.call(routes::clusters_quota_set_quota(&cluster, &Quota::default())).await?;
            print_success(context, &response, &format!("quota of cluster {cluster} deleted"))
        }
    }
}

impl Tabular for List<QuotaView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["CLUSTER", "VCPUS", "MEMORY", "STORAGE"]);
        for QuotaView { cluster_name, limits, usage, .. } in &self.items {
            let [vcpus, memory, storage] = usage_cells(usage, limits);
            table.row(vec![cluster_name.clone(), vcpus, memory, storage]);
        }
        table.sorted()
    }
}

pub(crate) fn usage_cells(usage: &QuotaUsage, limits: &Quota) -> [String; 3] {
    [
        usage_cell(usage.vcpus, limits.vcpus, |count| count.to_string()),
        usage_cell(usage.memory_mib, limits.memory_mib, |mib| format_size(mib.saturating_mul(MIB))),
        usage_cell(usage.storage_bytes, limits.storage_bytes, format_size),
    ]
}

fn usage_cell(used: u64, limit: Option<u64>, format: fn(u64) -> String) -> String {
    match limit {
        None => format!("{} (no limit)", format(used)),
        Some(limit) if used > limit => format!("{} of {} (exceeded)", format(used), format(limit)),
        Some(limit) => format!("{} of {}", format(used), format(limit)),
    }
}
