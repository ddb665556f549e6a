//! Why a VM waits or is held, or a host is not as it should be, and what would help. What only the scheduler or other hosts know of VMs
//! comes from [`super::Beside`].

use std::collections::BTreeMap;

use statemachine::state::{Administrative, GuestStatus, Host, Vm};
use statemachine::view::VmStatus;
use statemachine::{HostId, State, VmId, fencing};

use super::{Message, Scene};
use crate::host::LeavingGuest;

/// More are lost only with the network.
const HOSTS_MAX: usize = 64;

pub(super) fn of_vm(scene: &Scene, id: VmId, vm: &Vm, status: VmStatus) -> Option<Message> {
    let state = scene.state();
    let name = || ("vm", vm.name.clone());
    match status {
        VmStatus::WaitForLaunch if vm.permit.is_none() => {
            let busy = state.job_of_vm(id, vm).map(|(job, _)| {
                let text = format!("it starts when job {job} is done with its disks: `quorate job wait {job}`");
                Message::new("vm-waits-for-job", [name(), ("job", job.to_string())], text)
            });
            busy.or_else(|| scene.beside.vm_notices.get(&id).cloned()).or_else(|| setback(scene, id, vm))
        }
        VmStatus::Unknown => {
            let host = state.hosts.get(&vm.permit?.host)?.name.clone();
            let text =
                format!("host {host} does not answer, and the guest may run there; see `quorate host show {host}`");
            Some(Message::new("vm-host-silent", [name(), ("host", host)], text))
        }
        VmStatus::Paused => held(scene, id, vm),
        _ => None,
    }
}

fn held(scene: &Scene, id: VmId, vm: &Vm) -> Option<Message> {
    let name = ("vm", vm.name.clone());
    let message = match vm.observed?.status {
        GuestStatus::PausedUser => {
            let text = format!("somebody paused it; to let it go on: `quorate vm resume {}`", vm.name);
            Message::new("vm-paused", [name], text)
        }
        GuestStatus::PausedLease => Message::new(
            "vm-without-lease",
            [name],
            "its host has lost touch with the leader, and it stands still lest it run twice; it goes on by itself when they meet again",
        ),
        GuestStatus::PausedIo => match scene.state().disk_faults.get(&id) {
            Some(fault) => {
                let text = format!("disk {} failed: {}; it goes on when that is mended", fault.disk, fault.what);
                let code = if fault.no_space { "vm-disk-full" } else { "vm-disk-failed" };
                Message::new(code, [name, ("disk", fault.disk.clone()), ("why", fault.what.clone())], text)
            }
            None => Message::new("vm-disk-failed", [name], "a disk failed; it goes on when that is mended"),
        },
        GuestStatus::PoweringUp | GuestStatus::Up | GuestStatus::PoweringDown => return None,
    };
    Some(message)
}

/// It has ended though it is wanted, and its next start waits.
fn setback(scene: &Scene, id: VmId, vm: &Vm) -> Option<Message> {
    let setback = scene.state().setbacks.get(&id)?;
    let why = vm.last_exit.as_ref().map(|exit| exit.detail.clone()).unwrap_or_default();
    let because = if why.is_empty() { String::new() } else { format!(": {why}") };
    let times = match setback.count {
        1 => "once".to_owned(),
        count => format!("{count} times in a row"),
    };
    let wait_s = setback.wait_ms() / 1000;
    let text = format!("it ended {times} though it is wanted{because}; it is started again {wait_s} s after that");
    let params =
        [("vm", vm.name.clone()), ("count", setback.count.to_string()), ("wait_s", wait_s.to_string()), ("why", why)];
    Some(Message::new("vm-ended", params, text))
}

/// Of hosts that are lost, or that are to be empty and are not. Goes over all guests of each, so it is asked now and then.
pub fn of_hosts(state: &State) -> BTreeMap<HostId, Message> {
    let concerned = state.hosts.iter().filter(|(id, host)| {
        state.losses.contains(id) || host.administrative == Administrative::Maintenance && host.usage.vms > 0
    });
    let notices = concerned.take(HOSTS_MAX).filter_map(|(id, host)| Some((*id, of_host(state, *id, host)?)));
    notices.collect()
}

fn of_host(state: &State, id: HostId, host: &Host) -> Option<Message> {
    let name = ("host", host.name.clone());
    if state.losses.contains(&id) {
        let outlook = fencing::outlook(state, id);
        return Some(Message::new("host-lost", [name, ("outlook", outlook.clone())], outlook));
    }
    let staying: Vec<LeavingGuest> = LeavingGuest::of_host(state, id, host).into_iter().filter(|it| it.stays).collect();
    let LeavingGuest { vm, how, .. } = staying.first()?;
    let others = match staying.len() - 1 {
        0 => String::new(),
        others => format!(", and {} more", fencing::guests(others)),
    };
    let params = [name, ("vm", vm.clone()), ("why", how.clone()), ("count", staying.len().to_string())];
    Some(Message::new("host-keeps-guests", params, format!("vm {vm} stays: {how}{others}")))
}
