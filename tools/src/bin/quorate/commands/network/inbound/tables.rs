//! Tables of port forwards, floating IP addresses and the API address.

use hostd_api::network::{ApiAddressView, FloatingIpView, FloatingRangeView, PortForwardView};
use hostd_api::read::{Item, List};

use super::args::HostPorts;
use crate::output::{Show, Table, or_dash, serialized_name};

/// Joins the forwards of consecutive ports that differ in nothing else. Each range comes with its first forward.
pub(crate) fn forward_ranges(forwards: &[PortForwardView]) -> Vec<(HostPorts, &PortForwardView)> {
    let mut sorted: Vec<&PortForwardView> = forwards.iter().collect();
    sorted.sort_by_key(|it| (it.protocol, it.port));
    let runs = sorted.chunk_by(|previous, next| {
        (previous.port.checked_add(1), previous.target_port.checked_add(1)) == (Some(next.port), Some(next.target_port))
            && (previous.protocol, previous.vm, &previous.nic, &previous.problems)
                == (next.protocol, next.vm, &next.nic, &next.problems)
    });
    let mut ranges: Vec<_> = runs
        .map(|run| (HostPorts { protocol: run[0].protocol, first: run[0].port, last: run[run.len() - 1].port }, run[0]))
        .collect();
    ranges.sort_by_key(|(ports, _)| (ports.first, ports.protocol));
    ranges
}

impl Show for List<PortForwardView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["PORT", "VM", "NIC", "TARGET", "NETWORK", "PROBLEMS"]);
        for (ports, view) in forward_ranges(&self.items) {
            let (port, target) = (
                ports.to_string(),
                format!("{}:{}", or_dash(view.target_ip), ports.format_range_from(view.target_port)),
            );
            let network = or_dash(view.network.as_ref());
            table.row(vec![
                port,
                view.vm_name.clone(),
                view.nic.clone(),
                target,
                network,
                join_or_dash(&view.problems, "; "),
            ]);
        }
        table.render()
    }
}

impl Show for List<FloatingIpView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["ADDRESS", "NETWORK", "VM", "NIC", "TARGET", "HOST", "PROBLEMS"]);
        for view in &self.items {
            let [vm, nic, host] = [&view.vm_name, &view.nic, &view.host_name].map(|name| or_dash(name.as_ref()));
            let (target, problems) = (or_dash(view.target_ip), join_or_dash(&view.problems, "; "));
            table.row(vec![view.ip.to_string(), view.network.clone(), vm, nic, target, host, problems]);
        }
        table.render()
    }
}

impl Show for List<FloatingRangeView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["NETWORK", "RANGE", "SUBNET", "GATEWAY", "ADDRESSES"]);
        for view in &self.items {
            let (range, usage) = (
                format!("{}-{}", view.first, view.last),
                format!("{} of {}", view.used_addresses, view.total_addresses),
            );
            table.row(vec![view.network.clone(), range, view.subnet.to_string(), or_dash(view.gateway), usage]);
        }
        table.sorted().render()
    }
}

impl Show for Item<Option<ApiAddressView>> {
    fn table(&self) -> String {
        let Some(api) = &self.item else {
            return "the site has no API address; `quorate site address set` gives it one\n".to_owned();
        };
        let mut fields = Table::without_header();
        fields.field("URL", &api.url);
        fields.field("status", serialized_name(&api.status));
        fields.field("host", or_dash(api.host_name.as_ref()));
        fields.field("eligible hosts", join_or_dash(&api.eligible_hosts, ", "));
        api.problem.iter().for_each(|problem| fields.field("problem", problem));
        fields.render()
    }
}

fn join_or_dash(items: &[String], separator: &str) -> String {
    or_dash((!items.is_empty()).then(|| items.join(separator)))
}
