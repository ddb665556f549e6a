//! Registered LUNs: direct LUNs with a name, and optionally the iSCSI target that hosts log in to. A VM refers to one by
//! its WWID, so a direct LUN also works without a registration.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{DiskId, Iscsi, direct_lun_wwid};
use crate::ids::{self, VmId};
use crate::state::{Sealed, State, Vm};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RegisteredLun {
    pub name: String,
    pub description: String,
    /// Unique in the site. It cannot be changed.
    pub wwid: String,
    /// Absent if hosts see the LUN without a login of their own, as with Fibre Channel.
    pub iscsi: Option<Iscsi>,
    /// The CHAP password.
    pub secret: Option<Sealed>,
}

impl RegisteredLun {
    pub(crate) const MAX: usize = 4096;

    /// The ID of an unregistered direct LUN. It is the default for its registration, so oVirt's clients see no change.
    pub fn default_id(wwid: &str) -> DiskId {
        ids::direct_lun_id(&wwid.trim().to_ascii_lowercase())
    }
}

impl State {
    pub fn lun_with_wwid(&self, wwid: &str) -> Option<(DiskId, &RegisteredLun)> {
        self.luns.iter().find(|(_, lun)| lun.wwid.eq_ignore_ascii_case(wwid)).map(|(id, lun)| (*id, lun))
    }

    /// The WWID of each direct LUN of a VM, once for each of its specs that has it.
    pub fn wwids_of<'a>(&'a self, id: VmId, vm: &'a Vm) -> impl Iterator<Item = &'a str> {
        self.lun_specs_of(id, vm).flat_map(|spec| &spec.disks).filter_map(|disk| direct_lun_wwid(&disk.path))
    }
}
