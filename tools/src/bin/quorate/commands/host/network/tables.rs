//! Tables of a host's own network, and of the roles of subnets.

use hostd_api::network::{HostNetworkView, HostNicView, NetworkRoleView};
use hostd_api::read::{Item, List};
use serde::Serialize;
use statemachine::network::{ChangeStep, LldpNeighbor};

use super::args::format_interface;
use crate::output::{Show, Table};

/// The output of `host network show`.
#[derive(Serialize)]
pub(crate) struct HostNetworkReport {
    #[serde(flatten)]
    pub details: HostNetworkView,
    /// `None` if the host could not be queried.
    pub neighbors: Option<Vec<LldpNeighbor>>,
}

pub(crate) fn describe_step(step: ChangeStep) -> &'static str {
    match step {
        ChangeStep::Trial => "the host applies and checks the change",
        ChangeStep::AwaitsConfirmation => "waiting for `quorate host network confirm`",
        ChangeStep::Confirmed => "the change is confirmed",
        ChangeStep::Cancelled => "the host rolls the change back",
    }
}

fn join_or_dash(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { "-".to_owned() } else { items.join(", ") }
}

fn neighbor_table(neighbors: &[LldpNeighbor]) -> String {
    let mut table = Table::with_header(&["INTERFACE", "LLDP NEIGHBOR", "ADDRESS", "PORT", "VLAN", "DESCRIPTION"]);
    for it in neighbors {
        table.row(vec![
            it.interface.clone(),
            it.system_name.as_ref().unwrap_or(&it.chassis_id).clone(),
            join_or_dash(it.management_address),
            it.port_id.clone(),
            join_or_dash(it.vlan),
            join_or_dash(&it.port_description),
        ]);
    }
    table.render()
}

impl Show for Item<HostNetworkReport> {
    fn table(&self) -> String {
        let HostNetworkReport { details, neighbors } = &self.item;
        let HostNetworkView { host_name, config, nics, pending, last, edited, is_restored, options, .. } = details;
        let mut fields = Table::without_header();
        fields.field("host", host_name);
        config.interfaces.iter().for_each(|(name, it)| {
            fields.field("definition", format_interface(name, it, &options.for_interface(name)))
        });
        if config.interfaces.is_empty() {
            fields.field("definitions", "none, so Quorate manages no interface");
        }
        if let Some(pending) = pending {
            fields.field("pending change", format!("seq {}: {}", pending.request_seq, describe_step(pending.step)));
        }
        if let Some(last) = last {
            let success_text =
                if *is_restored { "undone, because the host had no connection after its reboot" } else { "kept" };
            let outcome = last.failure.as_ref().map_or(success_text.to_owned(), |why| format!("failed: {why}"));
            fields.field("last change", format!("seq {}: {outcome}", last.request_seq));
        }
        edited.iter().for_each(|path| fields.field("edited on the host", path));
        let mut table = Table::with_header(&["INTERFACE", "MAC", "MBIT/S", "PART OF", "ADDRESSES", "ROLES"]);
        for HostNicView { nic, roles } in nics {
            let (mac, speed, master) = (join_or_dash(nic.mac), join_or_dash(nic.speed_mbps), join_or_dash(&nic.master));
            table.row(vec![nic.name.clone(), mac, speed, master, join_or_dash(&nic.addresses), join_or_dash(roles)]);
        }
        let neighbors = neighbors.as_deref().filter(|all| !all.is_empty()).map(neighbor_table);
        [fields.render(), table.render()].into_iter().chain(neighbors).collect::<Vec<_>>().join("\n")
    }
}

impl Show for List<NetworkRoleView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["CLUSTER", "ROLE", "SUBNET", "HOSTS WITHOUT ADDRESS"]);
        for NetworkRoleView { cluster_name, role, subnet, hosts_without_address, .. } in &self.items {
            table.row(vec![
                cluster_name.clone(),
                role.to_string(),
                subnet.to_string(),
                join_or_dash(hosts_without_address),
            ]);
        }
        table.render()
    }
}
