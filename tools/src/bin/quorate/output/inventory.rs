//! The tables of data centers and instance types.

use hostd_api::data_center::DataCenterView;
use hostd_api::instance_type::InstanceTypeView;
use hostd_api::read::List;
use statemachine::storage::{MIB, format_size};

use super::Tabular;
use super::table::{Table, or_dash};

impl Tabular for List<DataCenterView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["NAME", "ID", "HOSTS", "SPM", "CLUSTERS", "STORAGE DOMAINS"]);
        let joined = |names: &[String]| or_dash((!names.is_empty()).then(|| names.join(", ")));
        for DataCenterView { id, name, clusters, storage, hosts, spm } in &self.items {
            table.row(vec![
                name.clone(),
                id.to_string(),
                hosts.to_string(),
                or_dash(spm.as_ref()),
                joined(clusters),
                joined(storage),
            ]);
        }
        table.internal_column("ID").sorted()
    }
}

impl Tabular for List<InstanceTypeView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["NAME", "VCPUS", "MEMORY", "DESCRIPTION"]);
        // The built-in types stay in order of size.
        let (built_in, mut own): (Vec<_>, Vec<_>) = self.items.iter().partition(|it| it.built_in);
        own.sort_by(|one, other| hostd_api::natural::cmp(&one.name, &other.name));
        for InstanceTypeView { name, description, vcpus, memory_mib, built_in } in built_in.into_iter().chain(own) {
            let description = Some(if *built_in { "built in" } else { description }).filter(|text| !text.is_empty());
            table.row(vec![
                name.clone(),
                vcpus.to_string(),
                format_size(memory_mib.saturating_mul(MIB)),
                or_dash(description),
            ]);
        }
        table
    }
}
