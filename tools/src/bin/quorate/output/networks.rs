//! Tables of networks.

use hostd_api::network::{NetworkDetails, NetworkView};
use hostd_api::read::{Item, List};

use super::table::{or_dash, yes_no};
use super::{Show, Table};

impl Show for List<NetworkView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["NAME", "SUBNET", "ADDRESSES", "MTU", "NAT", "ENCRYPTED", "PROBLEMS"]);
        for network in &self.items {
            table.row(vec![
                network.name.clone(),
                network.subnet.to_string(),
                usage(network),
                network.mtu.to_string(),
                yes_no(network.nat).to_owned(),
                yes_no(network.encrypted).to_owned(),
                or_dash((!network.problems.is_empty()).then_some(network.problems.len())),
            ]);
        }
        table.render()
    }
}

impl Show for Item<NetworkDetails> {
    fn table(&self) -> String {
        let NetworkDetails { network, addresses } = &self.item;
        let allowed: Vec<String> = network.allow.iter().map(ToString::to_string).collect();
        let mut fields = Table::bare();
        fields.field("name", &network.name);
        fields.field("subnet", network.subnet);
        fields.field("gateway and DNS", network.gateway);
        fields.field("domain", &network.domain);
        fields.field("addresses", usage(network));
        fields.field("MTU", network.mtu);
        fields.field("NAT", yes_no(network.nat));
        fields.field("allowed", or_dash((!allowed.is_empty()).then(|| allowed.join(", "))));
        fields.field("encrypted", yes_no(network.encrypted));
        fields.field("VNI", network.vni);
        for problem in &network.problems {
            fields.field("problem", format!("host {}: {}", problem.host_name, problem.message));
        }
        if addresses.is_empty() {
            return fields.render();
        }
        let mut table = Table::with_header(&["ADDRESS", "MAC", "VM", "NIC", "DNS NAME", "HOST"]);
        for address in addresses {
            table.row(vec![
                address.ip.to_string(),
                address.mac.clone(),
                address.vm_name.clone(),
                address.nic.clone(),
                or_dash(address.dns_name.as_ref()),
                or_dash(address.host_name.as_ref()),
            ]);
        }
        format!("{}\n{}", fields.render(), table.render())
    }
}

fn usage(network: &NetworkView) -> String {
    format!("{} of {}", network.used_addresses, network.total_addresses)
}
