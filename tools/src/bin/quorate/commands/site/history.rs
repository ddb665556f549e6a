//! `quorate site history`.

use hostd_api::read::List;
use hostd_api::warehouse::WarehouseView;

use crate::output::{Table, Tabular, or_dash, serialized_name, yes_no};

impl Tabular for List<WarehouseView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["HOST", "ELECTED", "STATE", "MESSAGE"]);
        for WarehouseView { host_name, elected, state, message, .. } in &self.items {
            table.row(vec![
                host_name.clone(),
                yes_no(*elected).to_owned(),
                serialized_name(state),
                or_dash(message.as_ref()),
            ]);
        }
        table
    }
}
