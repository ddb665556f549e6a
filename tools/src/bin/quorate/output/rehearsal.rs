//! Output of `quorate simulate`.

use hostd_api::rehearsal::{Fate, RehearsalView};

use super::table::or_dash;
use super::{Show, Table};

impl Show for RehearsalView {
    fn table(&self) -> String {
        let mut text: String = self.remarks.iter().map(|remark| format!("{remark}\n")).collect();
        if self.vms.is_empty() {
            if self.remarks.is_empty() {
                text.push_str("No guests are affected.\n");
            }
            return text;
        }
        let mut table = Table::with_header(&["VM", "NOW", "WOULD", "REASON"]);
        for vm in &self.vms {
            let would = match (vm.fate, &vm.to) {
                (Fate::Starts, Some(to)) => format!("start on {to}"),
                (Fate::Moves, Some(to)) => format!("migrate to {to}"),
                _ => "wait".to_owned(),
            };
            table.row(vec![vm.name.clone(), or_dash(vm.from.as_ref()), would, or_dash(vm.why.as_ref())]);
        }
        text.push_str(&table.render());
        text
    }
}
