//! Registered LUNs.

use super::generators;

generators! { draw;
    "Lun.Create" Infrastructure 2 => {
        "lun": draw.uuid(),
        "definition": {"name": draw.random_name("lun"), "description": "", "wwid": format!("36001405aabbcc0{}", draw.next_below(8))},
    };
    "Lun.Change" Infrastructure 1 => {
        "lun": draw.pick_key(&draw.state.luns)?, "change": {"name": draw.random_name("lun"), "remove_iscsi": draw.one_in(2)},
    };
    "Lun.Delete" Infrastructure 1 => {"lun": draw.pick_key(&draw.state.luns)?};
}
