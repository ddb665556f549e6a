//! No two VMs hold one host device or IOMMU group. Unlike the invariant, this does not use the scheduler's definition
//! of a conflict.

use std::collections::BTreeMap;

use statemachine::State;

use super::{Check, CheckResult};

pub(super) fn check(state: &State) -> CheckResult {
    for (host, devices) in state.host_devices.iter() {
        let mut holders = BTreeMap::new();
        for (vm, allocation) in state.device_assignments_on(*host) {
            let group = devices.pci_at(&allocation.device.to_string()).and_then(|it| it.iommu_group);
            let isolation_unit =
                group.map_or_else(|| format!("{:?}", allocation.device), |group| format!("IOMMU group {group}"));
            if let Some(other_vm) = holders.insert(isolation_unit.clone(), vm).filter(|other_vm| *other_vm != vm) {
                return Check::Invariants
                    .fail(format!("R3: VMs {vm} and {other_vm} both hold {isolation_unit} of host {host}"));
            }
        }
    }
    Ok(())
}
