//! The table of direct LUNs.

use hostd_api::read::List;
use hostd_api::storage::LunView;
use statemachine::storage::format_size;

use super::table::or_dash;
use super::{Table, Tabular};

impl Tabular for List<LunView> {
    fn to_table(&self) -> Table {
        let header = ["NAME", "WWID", "SIZE", "VMS", "TARGET", "PORTALS", "USER", "DESCRIPTION"];
        let mut table = Table::with_header(&header);
        for lun in &self.items {
            let iscsi = lun.iscsi.as_ref();
            table.row(vec![
                or_dash(lun.is_registered.then(|| lun.name.clone())),
                lun.wwid.clone(),
                or_dash(lun.bytes.map(format_size)),
                or_dash((!lun.vms.is_empty()).then(|| lun.vms.join(", "))),
                or_dash(iscsi.map(|it| it.target.clone())),
                or_dash(iscsi.map(|it| it.portal.clone())),
                or_dash(iscsi.and_then(|it| it.user.clone())),
                or_dash((!lun.description.is_empty()).then(|| lun.description.clone())),
            ]);
        }
        table
    }
}
