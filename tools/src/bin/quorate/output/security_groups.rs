//! Tables of security groups, and the explanation of a connection.

use hostd_api::network::{SecurityGroupDetails, SecurityGroupView};
use hostd_api::read::{Item, List};
use statemachine::network::{TrafficDirection, TrafficExplanation};

use super::{Show, Table, name};

impl Show for List<SecurityGroupView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["NAME", "INBOUND RULES", "OUTBOUND RULES", "NICS"]);
        for group in &self.items {
            let inbound = group.rules.iter().filter(|rule| rule.direction == TrafficDirection::In).count();
            let counts = [inbound, group.rules.len() - inbound, group.nic_count].map(|count| count.to_string());
            table.row([group.name.clone()].into_iter().chain(counts).collect());
        }
        table.render()
    }
}

impl Show for Item<SecurityGroupDetails> {
    fn table(&self) -> String {
        let SecurityGroupDetails { group, nics } = &self.item;
        let mut fields = Table::bare();
        fields.field("name", &group.name);
        group.rules.iter().for_each(|rule| fields.field("rule", rule));
        if group.rules.is_empty() {
            fields.field("rules", "none, so the group allows nothing");
        }
        let mut members = Table::with_header(&["VM", "NIC", "NETWORK"]);
        nics.iter().for_each(|nic| members.row(vec![nic.vm_name.clone(), nic.nic.clone(), nic.network.clone()]));
        if nics.is_empty() { fields.render() } else { format!("{}\n{}", fields.render(), members.render()) }
    }
}

impl Show for Item<TrafficExplanation> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["VERDICT", "STEP"]);
        self.item.steps.iter().for_each(|step| table.row(vec![name(&step.verdict), step.text.clone()]));
        format!("{}\nresult: {}\n", table.render(), name(&self.item.verdict))
    }
}
