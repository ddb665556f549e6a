//! The warnings and alarms for highly available VMs that are not protected ([`Protection`]).

use std::collections::BTreeMap;

use hostd_api::rows::Message;
use statemachine::fencing::protection::{Gap, Protection, single_voter_warning};
use statemachine::state::Vm;
use statemachine::{HostId, State};

const ALARMS_MAX: usize = 10;
const NAMES_MAX: usize = 3;

/// For one VM. The release class `storage` has a warning of its own, also for a VM that is not highly available.
pub(crate) fn warnings(state: &State, voters: &[HostId], vm: &Vm) -> Vec<Message> {
    if !vm.spec.highly_available {
        return Vec::new();
    }
    let (protection, name) = (Protection::new(state, voters), &vm.name);
    let warnings = protection.gaps(vm).into_iter().filter_map(|gap| match gap {
        Gap::StorageClass => None,
        Gap::LocalDisk { disk, host } => {
            let text = format!(
                "{name} will not start elsewhere when {host} is lost, for disk {disk} is on that host's own storage; move \
                 it to a shared domain: `quorate disk move {disk} DOMAIN`"
            );
            Some(Message::new("ha-on-local-disk", [("disk", disk), ("host", host)], text))
        }
        gap => {
            let text = format!("vm {name} would not restart after the loss of its host: {gap}");
            Some(Message::new("ha-unprotected", [("vm", name.clone()), ("why", gap.to_string())], text))
        }
    });
    warnings.chain(protection.single_voter().map(single_voter)).collect()
}

/// One alarm for each host and cause. Disarmed fencing has an alarm of its own.
pub(crate) fn alarms(state: &State, voters: &[HostId]) -> Vec<Message> {
    let protection = Protection::new(state, voters);
    let mut groups: BTreeMap<(HostId, String), Vec<&str>> = BTreeMap::new();
    for (vm, host, gaps) in protection.unprotected() {
        if let Some((gap, vm)) = gaps.iter().find(|gap| **gap != Gap::Disarmed).zip(state.vms.get(&vm)) {
            groups.entry((host, gap.to_string())).or_default().push(&vm.name);
        }
    }
    let alarms = groups.into_iter().take(ALARMS_MAX).filter_map(|((host, why), mut names)| {
        names.sort_unstable();
        let (host, first) = (&state.hosts.get(&host)?.name, *names.first()?);
        let mut vms = names[..names.len().min(NAMES_MAX)].join(", ");
        if names.len() > NAMES_MAX {
            vms += &format!(" and {} more", names.len() - NAMES_MAX);
        }
        let text = format!("highly available VMs would not restart after the loss of host {host} ({vms}): {why}");
        let params = [("host", host.clone()), ("vm", first.to_owned()), ("vms", vms), ("why", why)];
        Some(Message::new("ha-unprotected-on-host", params, text))
    });
    let is_relied_on = || state.vms.values().any(|vm| vm.spec.highly_available && vm.permit.is_some());
    alarms.chain(protection.single_voter().filter(|_| is_relied_on()).map(single_voter)).collect()
}

fn single_voter(voter: &str) -> Message {
    Message::new("single-voter", [("host", voter.to_owned())], single_voter_warning(voter))
}
