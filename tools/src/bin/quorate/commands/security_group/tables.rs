//! Tables of security groups, address sets and dropped packets, and the explanation of a connection.

use hostd_api::network::{AddressSetView, DroppedPackets, SecurityGroupDetails, SecurityGroupView};
use hostd_api::read::{Item, List};
use jiff::Timestamp;
use statemachine::network::{TrafficDirection, TrafficExplanation};

use crate::output::{Show, Table, or_dash, relative_time, serialized_name};

impl Show for List<SecurityGroupView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["NAME", "INBOUND RULES", "OUTBOUND RULES", "NICS"]);
        for group in &self.items {
            let rules = group.all_rules();
            let inbound = rules.iter().filter(|rule| rule.traffic.direction == TrafficDirection::In).count();
            let counts = [inbound, rules.len() - inbound, group.nic_count].map(|count| count.to_string());
            table.row([group.name.clone()].into_iter().chain(counts).collect());
        }
        table.render()
    }
}

impl Show for Item<SecurityGroupDetails> {
    fn table(&self) -> String {
        let SecurityGroupDetails { group, nics } = &self.item;
        let mut fields = Table::without_header();
        fields.field("name", &group.name);
        let rules = group.all_rules();
        rules.iter().for_each(|rule| fields.field("rule", rule));
        if rules.is_empty() {
            fields.field("rules", "none, so the group allows nothing");
        }
        let mut members = Table::with_header(&["VM", "NIC", "NETWORK"]);
        nics.iter().for_each(|nic| members.row(vec![nic.vm_name.clone(), nic.nic.clone(), nic.network.clone()]));
        if nics.is_empty() { fields.render() } else { format!("{}\n{}", fields.render(), members.render()) }
    }
}

impl Show for List<AddressSetView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["NAME", "ENTRIES", "GROUPS"]);
        for set in &self.items {
            let groups = or_dash((!set.groups.is_empty()).then(|| set.groups.join(", ")));
            table.row(vec![set.name.clone(), set.addresses.len().to_string(), groups]);
        }
        table.render()
    }
}

impl Show for Item<AddressSetView> {
    fn table(&self) -> String {
        let (mut fields, set) = (Table::without_header(), &self.item);
        fields.field("name", &set.name);
        set.groups.iter().for_each(|group| fields.field("group", group));
        set.addresses.iter().for_each(|address| fields.field("entry", address));
        if set.addresses.is_empty() {
            fields.field("entries", "none, so its rules match nothing");
        }
        fields.render()
    }
}

impl Show for List<DroppedPackets> {
    fn table(&self) -> String {
        let header = ["SINCE", "NIC", "DIRECTION", "PROTOCOL", "SOURCE", "DESTINATION", "PORT", "PACKETS"];
        let (mut table, now) = (Table::with_header(&header), Timestamp::now());
        for it in &self.items {
            table.row(vec![
                relative_time(it.since, now),
                it.nic.clone(),
                serialized_name(&it.direction),
                it.protocol.clone(),
                it.source.to_string(),
                it.destination.to_string(),
                or_dash(it.port),
                it.packets.to_string(),
            ]);
        }
        table.render()
    }
}

impl Show for Item<TrafficExplanation> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["VERDICT", "STEP"]);
        self.item.steps.iter().for_each(|step| table.row(vec![serialized_name(&step.verdict), step.text.clone()]));
        format!("{}\nresult: {}\n", table.render(), serialized_name(&self.item.verdict))
    }
}
