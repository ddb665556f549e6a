//! A copy shares no identity or secret with its source.

use std::collections::BTreeMap;

use serde_json::Value;
use statemachine::state::VmSpec;
use statemachine::storage::{DiskContent, JobStep, Source};
use statemachine::{Event, State};

use super::{Check, CheckResult};

/// The generators give a guest this user for one run only.
pub(crate) const ONE_TIME_USER: &str = "onetime";

pub(crate) fn check_state(state: &State) -> CheckResult {
    let mut holders = BTreeMap::new();
    for (id, vm) in state.vms.iter() {
        let macs = vm.spec.nics.iter().map(|nic| nic.effective_mac(*id).to_string());
        let addresses =
            state.vm_addresses.get(id).into_iter().flatten().map(|it| format!("{} on {}", it.ip, it.network));
        let firmware = vm.spec.uefi_variables.iter().cloned().chain([vm.spec.smbios.effective_uuid(*id).to_string()]);
        for value in macs.chain(addresses).chain(firmware) {
            if let Some(other_name) = holders.insert(value.clone(), &vm.name) {
                return Check::Identity.fail(format!("{other_name} and {} both have {value}", vm.name));
            }
        }
    }
    let vms = state.vms.values().map(|it| (&it.name, &it.spec));
    let snapshots = state.snapshots.values().map(|it| (&it.name, &it.spec));
    for (name, spec) in vms.chain(snapshots).chain(state.templates.values().map(|it| (&it.name, &it.spec))) {
        if spec.first_boot.iter().flat_map(|it| &it.user).any(|it| it.name == ONE_TIME_USER) {
            return Check::Identity.fail(format!("{name} keeps the credentials of a single run"));
        }
    }
    Ok(())
}

/// The generators never repeat a serial number or a host name, so an equal one has been copied.
pub(crate) fn check_copies(before: &State, kind: &str, fields: &Value, events: &[Event]) -> CheckResult {
    let created = events.iter().find_map(|event| match event {
        Event::VmDefined(it) => Some((&it.name, &it.spec)),
        Event::TemplateDefined(it) => Some((&it.definition.name, &it.definition.spec)),
        _ => None,
    });
    let Some((name, spec)) = created else { return Ok(()) };
    let command = format!("{kind} {fields}");
    // These recreate the VM itself.
    if ["DomainStock", "Standby", "DrillReport", "LostDisks", r#""is_copy":false"#]
        .iter()
        .any(|it| command.contains(it))
    {
        return Ok(());
    }
    for other_vm in before.vms.values() {
        if let Some(value) =
            identifiers(spec).find(|identifier| identifiers(&other_vm.spec).any(|it| it == *identifier))
        {
            return Check::Identity.fail(format!("{name} has copied {value} from {}", other_vm.name));
        }
    }
    let resets_tpm = events.iter().any(|it| matches!(it, Event::TpmResetOrdered(_)));
    if copies_variables(events) && resets_tpm == command.contains("KeepTpm") {
        return Check::Identity
            .fail(format!("{kind} of {name} {} the TPM keys", if resets_tpm { "erases" } else { "copies" }));
    }
    Ok(())
}

fn identifiers(spec: &VmSpec) -> impl Iterator<Item = &String> {
    spec.first_boot.iter().map(|it| &it.host_name).chain([&spec.smbios.serial]).filter(|it| !it.is_empty())
}

fn copies_variables(events: &[Event]) -> bool {
    let variables = events.iter().find_map(|event| match event {
        Event::DiskDefined(it) if it.definition.content == DiskContent::Variables => Some(it.disk),
        _ => None,
    });
    let is_copy = |source: &Source| matches!(source, Source::Copy(_) | Source::Backup(_));
    let copies = |step: &JobStep| match step {
        JobStep::CreateVolumes { volumes, .. } => {
            volumes.iter().any(|it| Some(it.disk) == variables && is_copy(&it.source))
        }
        _ => false,
    };
    events.iter().any(|event| matches!(event, Event::JobOrdered(it) if it.definition.steps.iter().any(copies)))
}
