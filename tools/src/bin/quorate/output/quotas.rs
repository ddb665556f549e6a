//! The table of quotas.

use hostd_api::inventory::QuotaView;
use hostd_api::read::List;
use statemachine::quota::{Quota, QuotaUsage};
use statemachine::storage::{MIB, format_size};

use super::{Table, Tabular};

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

pub(super) fn usage_cells(usage: &QuotaUsage, limits: &Quota) -> [String; 3] {
    [
        cell(usage.vcpus, limits.vcpus, |count| count.to_string()),
        cell(usage.memory_mib, limits.memory_mib, |mib| format_size(mib.saturating_mul(MIB))),
        cell(usage.storage_bytes, limits.storage_bytes, format_size),
    ]
}

fn cell(used: u64, limit: Option<u64>, format: fn(u64) -> String) -> String {
    match limit {
        None => format!("{} (no limit)", format(used)),
        Some(limit) if used > limit => format!("{} of {} (exceeded)", format(used), format(limit)),
        Some(limit) => format!("{} of {}", format(used), format(limit)),
    }
}
