//! The warnings and alarms for highly available VMs that are not protected ([`HaProtection`]).

use std::collections::BTreeMap;

use hostd_api::rows::Message;
use hostd_node::address_report::disconnected_voters;
use statemachine::fencing::protection::{
    HaProtection, ProtectionGap, WATCHDOG_ALARM_PREFIX, remaining_voters, single_voter_warning,
};
use statemachine::state::{Liveness, ReleaseClass, Vm};
use statemachine::{HostId, State, fencing};

use crate::member::Member;

const ALARMS_MAX: usize = 10;
const NAMES_MAX: usize = 3;

/// The protection with what this host knows beyond the log.
pub(crate) fn current_protection<'a>(member: &Member, state: &'a State, voters: &'a [HostId]) -> HaProtection<'a> {
    HaProtection::new(state, voters).without_votes_of(disconnected_voters(member, state))
}

/// Warnings for one VM that is highly available, or whose release class suggests so.
pub(crate) fn warnings(member: &Member, state: &State, vm: &Vm) -> Vec<Message> {
    if !vm.spec.highly_available && vm.spec.release_class() != ReleaseClass::Storage {
        return Vec::new();
    }
    let (voters, name) = (member.raft_view().voters, &vm.name);
    let protection = current_protection(member, state, &voters);
    let warnings = protection.gaps(vm).into_iter().map(|gap| match gap {
        ProtectionGap::LocalDisk { disk, host } => {
            let text = format!(
                "{name} will not restart elsewhere if {host} fails, because disk {disk} is on that host's local \
                 storage; move it to a shared domain with `quorate disk move {disk} DOMAIN`"
            );
            Message::new("ha-on-local-disk", [("vm", name.clone()), ("disk", disk), ("host", host)], text)
        }
        gap => {
            let text = format!("VM {name} would not restart after the loss of its host: {gap}");
            Message::new("ha-unprotected", [("vm", name.clone()), ("why", gap.to_string())], text)
        }
    });
    warnings.chain(protection.single_voter().map(single_voter_message)).collect()
}

/// One alarm for each host and cause, then those for voters and watchdogs. Disarmed fencing has a separate alarm.
pub(crate) fn alarms(member: &Member, state: &State, voters: &[HostId]) -> Vec<Message> {
    let protection = current_protection(member, state, voters);
    let mut groups: BTreeMap<(HostId, String), Vec<&str>> = BTreeMap::new();
    for (vm, host, gaps) in protection.unprotected_vms() {
        if let Some((gap, vm)) = gaps.iter().find(|gap| **gap != ProtectionGap::Disarmed).zip(state.vms.get(&vm)) {
            groups.entry((host, gap.to_string())).or_default().push(&vm.name);
        }
    }
    let alarms = groups.into_iter().take(ALARMS_MAX).filter_map(|((host, why), mut names)| {
        names.sort_unstable();
        let (host, first_vm) = (&state.hosts.get(&host)?.name, *names.first()?);
        let mut vms = names[..names.len().min(NAMES_MAX)].join(", ");
        if names.len() > NAMES_MAX {
            vms += &format!(" and {} more", names.len() - NAMES_MAX);
        }
        let text = format!("highly available VMs would not restart after the loss of host {host} ({vms}): {why}");
        let params = [("host", host.clone()), ("vm", first_vm.to_owned()), ("vms", vms), ("why", why)];
        Some(Message::new("ha-unprotected-on-host", params, text))
    });
    let has_running_ha_vm = || state.vms.values().any(|vm| vm.spec.highly_available && vm.permit.is_some());
    let alarms = alarms.chain(protection.single_voter().filter(|_| has_running_ha_vm()).map(single_voter_message));
    alarms.chain(lost_voter_alarms(member, state, voters)).chain(enforcing_watchdogs_alarm(state)).collect()
}

/// An unreachable voter raises no other alarm if it has no guests, which is always true of a witness.
fn lost_voter_alarms(member: &Member, state: &State, voters: &[HostId]) -> Vec<Message> {
    let (voters_up, voter_count) = (remaining_voters(state, voters, &disconnected_voters(member, state)), voters.len());
    let unreachable_voters =
        voters.iter().filter_map(|id| state.hosts.get(id)).filter(|host| host.liveness == Liveness::Unreachable);
    let alarms = unreachable_voters.map(|host| {
        let name = &host.name;
        let text = format!(
            "voter {name} is unreachable: {voters_up} of {voter_count} voters are up, and the quorum is {}; bring it back, or replace it",
            voter_count / 2 + 1
        );
        Message::new("voter-lost", [("host", name.clone()), ("up", voters_up.to_string()), ("voters", voter_count.to_string())], text)
    });
    alarms.collect()
}

fn enforcing_watchdogs_alarm(state: &State) -> Option<Message> {
    let hosts = Some(fencing::hosts_with_active_watchdog(state).join(", ")).filter(|hosts| !hosts.is_empty())?;
    let text = format!(
        "{WATCHDOG_ALARM_PREFIX} {hosts}; a quorate-watchdog process of an older release cannot be suspended, and is \
         replaced when its host reboots"
    );
    Some(Message::new("watchdog-not-suspended", [("hosts", hosts)], text))
}

fn single_voter_message(voter: &str) -> Message {
    Message::new("single-voter", [("host", voter.to_owned())], single_voter_warning(voter))
}
