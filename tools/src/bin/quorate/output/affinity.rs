//! Affinity groups.

use hostd_api::affinity::{AffinityGroupView, AffinityViolationView};
use hostd_api::read::List;
use serde::Serialize;

use super::table::or_dash;
use super::{Show, Table, Tabular, name};

impl Tabular for List<AffinityGroupView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["NAME", "CLUSTER", "PRIORITY", "VM RULE", "HOST RULE", "VMS", "HOSTS"]);
        for group in &self.items {
            let names = |names: &[String]| or_dash((!names.is_empty()).then(|| names.join(", ")));
            table.row(vec![
                group.name.clone(),
                group.cluster_name.clone(),
                group.priority.to_string(),
                name(&group.among_vms),
                name(&group.with_hosts),
                names(&group.vms),
                names(&group.hosts),
            ]);
        }
        table.sorted()
    }
}

/// Violated affinity rules, each with its group.
#[derive(Debug, Serialize)]
pub(crate) struct AffinityStatus(pub Vec<BrokenRule>);

#[derive(Debug, Serialize)]
pub(crate) struct BrokenRule {
    pub group: String,
    #[serde(flatten)]
    pub breach: AffinityViolationView,
}

impl AffinityStatus {
    pub(crate) fn of(groups: List<AffinityGroupView>) -> AffinityStatus {
        let broken = groups.items.into_iter().flat_map(|AffinityGroupView { name, broken, .. }| {
            broken.into_iter().map(move |breach| BrokenRule { group: name.clone(), breach })
        });
        AffinityStatus(broken.collect())
    }
}

impl Show for AffinityStatus {
    fn table(&self) -> String {
        if self.0.is_empty() {
            return "no affinity rule is violated\n".to_owned();
        }
        let mut table = Table::with_header(&["GROUP", "VM", "HOST", "RULE", "VIOLATION"]);
        for BrokenRule { group, breach } in &self.0 {
            let AffinityViolationView { vm, host, rule, why } = breach;
            table.row(vec![group.clone(), vm.clone(), host.clone(), name(rule), why.clone()]);
        }
        table.render()
    }
}
