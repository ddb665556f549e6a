//! Notices that explain why a VM is waiting or paused, or what is wrong with a host, and the next step. VM notices that
//! need the scheduler or other hosts come from [`super::LocalRowInputs`].

use std::collections::BTreeMap;

use statemachine::state::{AdministrativeState, GuestStatus, Host, Vm};
use statemachine::view::VmStatus;
use statemachine::{HostId, State, VmId, fencing};

use super::{Message, RowInputs};
use crate::host::LeavingGuest;
use crate::power_saving::{self, PhaseExplanation};

/// Maximum number of host notices. More hosts become unreachable only in a network outage.
const MAX_HOST_NOTICES: usize = 64;

/// The notice of a host that power saving controls. In a failed phase it is also an alarm.
pub fn power_saving_notice(state: &State, host: HostId) -> Option<Message> {
    let PhaseExplanation { code, cause, text } = power_saving::explain(state, host)?;
    Some(Message::new(code, [("host", state.hosts.get(&host)?.name.clone()), ("why", cause)], text))
}

pub(super) fn vm_notice(inputs: &RowInputs, id: VmId, vm: &Vm, status: VmStatus) -> Option<Message> {
    let state = inputs.state();
    let vm_param = || ("vm", vm.name.clone());
    match status {
        VmStatus::WaitForLaunch if vm.permit.is_none() => {
            let job_notice = state.job_of_vm(id, vm).filter(|(_, job)| !job.is_fetching()).map(|(job, _)| {
                let text =
                    format!("the VM starts when job {job} has finished with its disks; run `quorate job wait {job}`");
                Message::new("vm-waits-for-job", [vm_param(), ("job", job.to_string())], text)
            });
            job_notice.or_else(|| inputs.local.vm_notices.get(&id).cloned()).or_else(|| backoff_notice(inputs, id, vm))
        }
        VmStatus::Unknown => {
            let host = state.hosts.get(&vm.permit?.host)?.name.clone();
            let text = format!(
                "host {host} is unreachable, and the guest may still run there; see `quorate host show {host}`"
            );
            Some(Message::new("vm-host-silent", [vm_param(), ("host", host)], text))
        }
        VmStatus::Paused => pause_notice(inputs, id, vm),
        VmStatus::Up => {
            state.failed_shutdowns.get(&id).filter(|failed| failed.may_complete(inputs.fold.stamp.at_ms))?;
            let text = format!(
                "the guest did not shut down in time, and may still be doing so; to force it off, which loses unsaved \
                 data, run `quorate vm stop {} --power-off`",
                vm.name
            );
            Some(Message::new("vm-shutdown-failed", [vm_param()], text))
        }
        _ => None,
    }
}

fn pause_notice(inputs: &RowInputs, id: VmId, vm: &Vm) -> Option<Message> {
    let vm_param = ("vm", vm.name.clone());
    let message = match vm.observed?.status {
        GuestStatus::PausedUser => {
            let text = format!("paused by a user; run `quorate vm resume {}` to resume it", vm.name);
            Message::new("vm-paused", [vm_param], text)
        }
        GuestStatus::PausedLease => Message::new(
            "vm-without-lease",
            [vm_param],
            "paused to prevent split-brain, because its host lost contact with the leader; it resumes automatically \
             when contact is restored",
        ),
        GuestStatus::PausedIo => match inputs.state().disk_faults.get(&id) {
            Some(fault) => {
                let text =
                    format!("disk {} failed: {}; the guest resumes when the error is fixed", fault.disk, fault.message);
                let code = if fault.no_space { "vm-disk-full" } else { "vm-disk-failed" };
                Message::new(code, [vm_param, ("disk", fault.disk.clone()), ("why", fault.message.clone())], text)
            }
            None => {
                Message::new("vm-disk-failed", [vm_param], "a disk failed; the guest resumes when the error is fixed")
            }
        },
        GuestStatus::PoweringUp | GuestStatus::Up | GuestStatus::PoweringDown => return None,
    };
    Some(message)
}

/// The notice for a VM that exited unexpectedly and is in restart backoff.
fn backoff_notice(inputs: &RowInputs, id: VmId, vm: &Vm) -> Option<Message> {
    let backoff = inputs.state().restart_backoffs.get(&id)?;
    let why = vm.last_exit.as_ref().map(|exit| exit.detail.clone()).unwrap_or_default();
    let cause_suffix = if why.is_empty() { String::new() } else { format!(": {why}") };
    let count_text = match backoff.count {
        1 => "once".to_owned(),
        count => format!("{count} times in a row"),
    };
    let wait_s = backoff.delay_ms() / 1000;
    let text =
        format!("the guest exited unexpectedly {count_text}{cause_suffix}; it restarts {wait_s} s after the last exit");
    let params =
        [("vm", vm.name.clone()), ("count", backoff.count.to_string()), ("wait_s", wait_s.to_string()), ("why", why)];
    Some(Message::new("vm-ended", params, text))
}

/// Notices for hosts that are unreachable, off to save power, or in maintenance with guests left. This scans all VMs,
/// so call it only periodically.
pub fn host_notices(state: &State) -> BTreeMap<HostId, Message> {
    let hosts_with_notice = state.hosts.iter().filter(|(id, host)| {
        let is_lost = state.lost_hosts.contains(id) && !state.power_saving_hosts.contains(id);
        is_lost || host.administrative == AdministrativeState::Maintenance && host.usage.vms > 0
    });
    let (lost, in_maintenance): (Vec<_>, Vec<_>) =
        hosts_with_notice.take(MAX_HOST_NOTICES).partition(|(id, _)| state.lost_hosts.contains(id));
    let lost = lost.into_iter().map(|(id, host)| {
        let failover_summary = fencing::failover_summary(state, *id);
        let params = [("host", host.name.clone()), ("outlook", failover_summary.clone())];
        (*id, Message::new("host-lost", params, failover_summary))
    });
    let in_maintenance =
        in_maintenance.into_iter().filter_map(|(id, host)| Some((*id, staying_guests_notice(state, *id, host)?)));
    let powered_off = state.power_saving_hosts.iter();
    let powered_off = powered_off.filter_map(|(id, _)| Some((*id, power_saving_notice(state, *id)?)));
    lost.chain(in_maintenance).chain(powered_off).collect()
}

fn staying_guests_notice(state: &State, id: HostId, host: &Host) -> Option<Message> {
    let host_param = ("host", host.name.clone());
    let staying: Vec<LeavingGuest> = LeavingGuest::of_host(state, id, host).into_iter().filter(|it| it.stays).collect();
    let LeavingGuest { vm, how, .. } = staying.first()?;
    let others = match staying.len() - 1 {
        0 => String::new(),
        others => format!(", and {} more", fencing::format_guest_count(others)),
    };
    let params = [host_param, ("vm", vm.clone()), ("why", how.clone()), ("count", staying.len().to_string())];
    Some(Message::new("host-keeps-guests", params, format!("VM {vm} stays: {how}{others}")))
}
