//! The table of clusters.

use hostd_api::cluster::ClusterView;
use hostd_api::read::List;
use statemachine::state::PolicyName;

use crate::output::{Table, Tabular, or_dash, serialized_name, yes_no};

impl Tabular for List<ClusterView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&[
            "NAME",
            "ID",
            "HOSTS",
            "VMS",
            "CPU",
            "DOWNTIME",
            "BANDWIDTH",
            "AUTOMATIC",
            "POLICY",
            "BALANCE",
            "HA RESERVATION",
            "MEMORY",
            "ISOLATED",
            "DESCRIPTION",
        ]);
        for cluster in &self.items {
            let migration = cluster.migration;
            table.row(vec![
                cluster.name.clone(),
                cluster.id.to_string(),
                cluster.hosts.to_string(),
                cluster.vms.to_string(),
                cluster.cpu.name().to_owned(),
                or_dash(migration.downtime_ms.map(|ms| format!("{ms} ms"))),
                or_dash(migration.mib_per_second.map(|mib| format!("{mib} MiB/s"))),
                yes_no(migration.automatic.unwrap_or(true)).to_owned(),
                scheduling_policy_cell(cluster),
                yes_no(cluster.scheduling.balance).to_owned(),
                yes_no(cluster.scheduling.ha_reservation).to_owned(),
                memory_policy_cell(cluster),
                yes_no(cluster.settings.isolated).to_owned(),
                cluster.settings.description.clone(),
            ]);
        }
        table.internal_column("ID").sorted()
    }
}

/// The policy, and the reserve if idle hosts are powered off.
fn scheduling_policy_cell(cluster: &ClusterView) -> String {
    let (policy, settings) = (cluster.scheduling.policy, cluster.power_saving);
    match (settings.power_off_idle_hosts, policy == PolicyName::PowerSaving) {
        (true, true) => format!("{}+power-off (reserve {})", serialized_name(&policy), settings.hosts_in_reserve),
        (true, false) => format!("{} (power-off resumes under power-saving)", serialized_name(&policy)),
        (false, _) => serialized_name(&policy),
    }
}

/// The overcommit ratio and the mechanisms that are on, such as `150%+ballooning`.
fn memory_policy_cell(cluster: &ClusterView) -> String {
    let ballooning = if cluster.memory.ballooning { "+ballooning" } else { "" };
    let ksm = if cluster.memory.ksm { "+ksm" } else { "" };
    format!("{}%{ballooning}{ksm}", cluster.scheduling.memory_overcommit_percent)
}
