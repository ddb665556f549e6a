//! Output of `quorate simulate`.

use hostd_api::simulation::{PredictedOutcomeKind, RehearsalView};
use serde::Serialize;

use super::table::or_dash;
use super::{Show, Table};

#[derive(Serialize)]
#[serde(transparent)]
pub(crate) struct Simulation {
    pub view: RehearsalView,
    /// The scenario is a start request. Unlike a failover, a rejected request does not wait for a host.
    #[serde(skip)]
    pub is_start: bool,
}

impl Show for Simulation {
    fn table(&self) -> String {
        let RehearsalView { remarks, vms, .. } = &self.view;
        let mut text: String = remarks.iter().map(|remark| format!("{remark}\n")).collect();
        if vms.is_empty() {
            if remarks.is_empty() {
                text.push_str("No guests are affected.\n");
            }
            return text;
        }
        let mut table = Table::with_header(&["VM", "NOW", "WOULD", "REASON"]);
        for vm in vms {
            let would = match (vm.fate, &vm.to) {
                (PredictedOutcomeKind::Starts, Some(to)) => format!("start on {to}"),
                (PredictedOutcomeKind::Moves, Some(to)) => format!("migrate to {to}"),
                _ if self.is_start => "not start".to_owned(),
                _ => "wait".to_owned(),
            };
            table.row(vec![vm.name.clone(), or_dash(vm.from.as_ref()), would, or_dash(vm.why.as_ref())]);
        }
        text.push_str(&table.render());
        text
    }
}
