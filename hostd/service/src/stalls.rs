//! Why a VM does not start or a pool does not fill. Only the leader sees its own attempts, so every host repeats the
//! leader's commands as dry runs.

use std::collections::BTreeMap;

use hostd_api::rows::Message;
use statemachine::command::{Actor, Request, StorageCommand};
use statemachine::fold::Decision;
use statemachine::state::Vm;
use statemachine::{Command, Fold, HostId, Rejection, VmId, planner};

/// Bounds the work of one check during a mass failover.
const VM_DRY_RUNS_MAX: usize = 32;

fn dry_run(fold: &Fold, origin: HostId, now_ms: u64, command: Command) -> Option<Rejection> {
    match fold.decide(&Request { actor: Actor::LeaderTask(origin), origin, idempotency: None, command }, now_ms) {
        Decision::Rejected(why) => Some(why),
        _ => None,
    }
}

/// The rule that keeps a waiting VM from starting. Preflight checks are not included.
pub(crate) fn start_rejection(fold: &Fold, origin: HostId, now_ms: u64, id: VmId, vm: &Vm) -> Option<Rejection> {
    planner::start_commands(&fold.state, id, vm).into_iter().find_map(|it| dry_run(fold, origin, now_ms, it))
}

/// For a rejection that another host would not avoid.
pub(crate) fn start_blocked_alarm(vm: &str, why: &Rejection) -> Message {
    let text = format!("VM {vm} cannot start yet: {why}");
    Message::new("vm-start-blocked", [("vm", vm.to_owned()), ("why", why.to_string())], text)
}

fn no_host_alarm(vm: String, why: String) -> Message {
    let text = format!("{why}; it starts automatically when a host can run it");
    Message::new("vm-waits", [("vm", vm), ("why", why)], text)
}

/// `attempts` has the names of VMs and the leader's last rejections, which include preflight checks. It is empty on the
/// other hosts.
pub(crate) fn waiting_vm_alarms(
    fold: &Fold,
    origin: HostId,
    now_ms: u64,
    leader_rejections: Vec<(String, String)>,
) -> Vec<Message> {
    let mut leader_rejections = BTreeMap::from_iter(leader_rejections);
    let mut alarms = Vec::new();
    for (id, vm) in fold.state.vms.iter().filter(|(_, vm)| vm.awaits_placement()).take(VM_DRY_RUNS_MAX) {
        let leader_rejection = leader_rejections.remove(&vm.name);
        alarms.extend(match start_rejection(fold, origin, now_ms, *id, vm) {
            Some(why @ Rejection::NoHostFits { .. }) => {
                Some(no_host_alarm(vm.name.clone(), leader_rejection.unwrap_or_else(|| why.to_string())))
            }
            Some(why) => Some(start_blocked_alarm(&vm.name, &why)),
            None => leader_rejection.map(|why| no_host_alarm(vm.name.clone(), why)),
        });
    }
    alarms.extend(leader_rejections.into_iter().map(|(vm, why)| no_host_alarm(vm, why)));
    alarms
}

pub(crate) fn stalled_pool_alarms(fold: &Fold, origin: HostId, now_ms: u64) -> impl Iterator<Item = Message> + '_ {
    let state = &fold.state;
    let incomplete = state.pools.iter().filter(|(name, pool)| state.members_of(name).count() < pool.size as usize);
    incomplete.filter_map(move |(pool, _)| {
        let why = dry_run(fold, origin, now_ms, StorageCommand::PoolFill { name: pool.clone() }.into())?;
        let text = format!("pool {pool} cannot create its missing VMs: {why}");
        Some(Message::new("pool-stalled", [("pool", pool.clone()), ("why", why.to_string())], text))
    })
}

#[cfg(test)]
mod tests {
    use statemachine::command::VmChange;
    use statemachine::state::{ReleaseClass, RunStrategy, VmSpec};

    use super::*;
    use crate::test_site::{Site, spec};

    fn keep_running(site: &Site, name: &str, spec: VmSpec) {
        let vm = site.define(name, spec);
        let change = VmChange { run_strategy: Some(RunStrategy::Always), ..VmChange::default() };
        site.run_as_root(Command::VmChange { vm, change });
    }

    #[test]
    fn a_host_that_does_not_lead_reports_the_vms_that_fit_nowhere() {
        let site = Site::with_hosts(2);
        for (name, memory_mib) in [("small", 64), ("large", 1 << 17)] {
            keep_running(&site, name, VmSpec { memory_mib, ..spec(ReleaseClass::Operator) });
        }
        let alarms = waiting_vm_alarms(&site.current_fold(), site.hosts[1], 0, Vec::new());
        let [alarm] = &alarms[..] else { panic!("{alarms:?}") };
        assert!(alarm.text.starts_with("no host can run VM large"), "{alarm:?}");
    }

    #[test]
    fn a_failed_preflight_check_does_not_hide_the_other_vms() {
        let site = Site::with_hosts(2);
        for (name, memory_mib) in [("small", 64), ("large", 1 << 17)] {
            keep_running(&site, name, VmSpec { memory_mib, ..spec(ReleaseClass::Operator) });
        }
        let attempts = vec![("small".to_owned(), "no host can run VM small: h1: no bridge br0".to_owned())];
        let alarms = waiting_vm_alarms(&site.current_fold(), site.hosts[0], 0, attempts);
        let mut names: Vec<_> = alarms.iter().map(|alarm| alarm.params["vm"].as_str()).collect();
        names.sort_unstable();
        assert_eq!(names, ["large", "small"]);
    }
}
