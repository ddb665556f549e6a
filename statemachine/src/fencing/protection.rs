//! Whether a VM restarts on another host when its own host is lost, and why not.
//!
//! Warnings, alarms, metrics and the simulation of a host loss all use [`HaProtection`], so they cannot disagree. Free
//! capacity is not part of it: that depends on the other guests of the host, and [`crate::simulation`] computes it.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::verification::{failing_devices_reason, no_verified_device_reason, working_devices};
use super::{disarmed_reason, eviction, hardware_blocker, proxies};
use crate::ids::{HostId, VmId};
use crate::reasons;
use crate::scheduler::{FreeDevices, has_eligible_host};
use crate::state::{Liveness, ReleaseClass, RunStrategy, State, Vm};
use crate::storage::disks_of;

/// A reason why a VM would not restart.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProtectionGap {
    NotHighlyAvailable,
    /// HA was enabled after the guest started, and its host has not changed the permit yet. That takes a few seconds,
    /// but needs feature level 12 and a VMM that can arm a lease.
    StartedWithoutHa,
    /// The VM has the release class `storage`, and writes to something other than block domains.
    StorageClass,
    LocalDisk {
        disk: String,
        host: String,
    },
    NoOtherHost,
    /// Other hosts accept guests, but none of them reaches all storage domains of the VM.
    StorageUnreachable,
    NoQuorum {
        host: String,
    },
    Disarmed,
    /// Fencing is armed again, and the host has not confirmed that its watchdog enforces leases.
    WatchdogSuspended {
        host: String,
    },
    /// Neither lease expiry nor a fence device would prove that the guest has stopped.
    NoFencing {
        host: String,
        why: String,
    },
    /// Hard affinity, labels, networks or the CPU model exclude every other host that reaches the storage.
    NoEligibleHost,
    /// No other host has a free device for each of the VM's host devices.
    NoHostDevice,
    /// The VM has the release class `storage`, and its host cannot be evicted from one of its domains.
    NoStorageFencing {
        why: String,
    },
}

impl fmt::Display for ProtectionGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProtectionGap::NotHighlyAvailable => f.write_str("it is not highly available"),
            ProtectionGap::StartedWithoutHa => f.write_str(reasons::HA_NOT_ACTIVE),
            ProtectionGap::StorageClass => f.write_str(reasons::STORAGE_RELEASE_NEEDS_LUNS),
            ProtectionGap::NoStorageFencing { why } => f.write_str(why),
            ProtectionGap::LocalDisk { disk, host } => {
                write!(f, "disk {disk} is on the local storage of host {host}; run `quorate disk move {disk} DOMAIN`")
            }
            ProtectionGap::NoOtherHost => f.write_str(reasons::NO_FAILOVER_HOST),
            ProtectionGap::NoEligibleHost => f.write_str(reasons::NO_ELIGIBLE_FAILOVER_HOST),
            ProtectionGap::NoHostDevice => f.write_str(reasons::NO_FAILOVER_DEVICE),
            ProtectionGap::StorageUnreachable => {
                f.write_str("no other host reaches its storage; see `quorate storage list`")
            }
            ProtectionGap::NoQuorum { host } => f.write_str(&reasons::quorum_needs_host(&host)),
            ProtectionGap::Disarmed => f.write_str("fencing is disarmed; run `quorate site fencing arm`"),
            ProtectionGap::WatchdogSuspended { host } => f.write_str(&reasons::watchdog_not_resumed(&host)),
            ProtectionGap::NoFencing { host, why } => f.write_str(&reasons::host_not_fenceable(&host, &why)),
        }
    }
}

/// Whether a majority of the voters remains when these hosts are lost, in addition to those that are lost already.
pub fn keeps_quorum(state: &State, voters: &[HostId], lost: &[HostId]) -> bool {
    2 * remaining_voters(state, voters, lost) > voters.len()
}

pub fn remaining_voters(state: &State, voters: &[HostId], lost: &[HostId]) -> usize {
    voters.iter().filter(|voter| !lost.contains(voter) && !is_lost(state, **voter)).count()
}

fn is_lost(state: &State, host: HostId) -> bool {
    state.hosts.get(&host).is_none_or(|host| host.liveness == Liveness::Unreachable)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FencingMethod {
    LeaseOrPower,
    Power,
    Eviction,
}

pub struct HaProtection<'a> {
    state: &'a State,
    voters: &'a [HostId],
    /// Voters that are listed as up, but receive no log entries.
    disconnected: Vec<HostId>,
    /// Each entry takes a pass over all hosts.
    host_gaps: RefCell<BTreeMap<(HostId, FencingMethod), Vec<ProtectionGap>>>,
    vms_in_hard_groups: OnceCell<BTreeSet<VmId>>,
}

impl<'a> HaProtection<'a> {
    /// The Raft membership is not part of the state. With no `voters`, the quorum is not checked.
    pub fn new(state: &'a State, voters: &'a [HostId]) -> HaProtection<'a> {
        HaProtection {
            state,
            voters,
            disconnected: Vec::new(),
            host_gaps: RefCell::default(),
            vms_in_hard_groups: OnceCell::new(),
        }
    }

    /// Does not count the votes of these hosts, such as those that run under another address than the log has.
    pub fn without_votes_of(self, disconnected: Vec<HostId>) -> HaProtection<'a> {
        HaProtection { disconnected, host_gaps: RefCell::default(), ..self }
    }

    /// Empty if the VM is protected. A VM that does not run is judged on the first host of its cluster that has a gap.
    pub fn gaps(&self, vm: &Vm) -> Vec<ProtectionGap> {
        let defined_class = vm.spec.release_class();
        let class = vm.permit.map_or(defined_class, |permit| permit.release);
        let should_restart = vm.spec.highly_available || vm.run_strategy == RunStrategy::Always;
        let mut gaps = match class {
            _ if !should_restart => return vec![ProtectionGap::NotHighlyAvailable],
            ReleaseClass::Storage => {
                Vec::from_iter(eviction::protection_gap(self.state, vm, vm.permit.map(|permit| permit.host)))
            }
            ReleaseClass::Operator if defined_class == ReleaseClass::Operator => {
                return vec![ProtectionGap::NotHighlyAvailable];
            }
            ReleaseClass::Operator => vec![ProtectionGap::StartedWithoutHa],
            ReleaseClass::Lease | ReleaseClass::Power => Vec::new(),
        };
        gaps.extend(self.local_disk_gap(vm).or_else(|| self.failover_target_gap(vm)));
        let method = match if class == ReleaseClass::Operator { defined_class } else { class } {
            ReleaseClass::Power => FencingMethod::Power,
            ReleaseClass::Storage => FencingMethod::Eviction,
            ReleaseClass::Lease | ReleaseClass::Operator => FencingMethod::LeaseOrPower,
        };
        gaps.extend(match vm.permit {
            Some(permit) => self.host_gaps(permit.host, method),
            None => {
                let hosts = self.state.hosts.iter();
                let hosts = hosts.filter(|(id, host)| host.cluster == vm.cluster && self.state.accepts_guests(**id));
                hosts.map(|(id, _)| self.host_gaps(*id, method)).find(|gaps| !gaps.is_empty()).unwrap_or_default()
            }
        });
        gaps
    }

    /// The highly available VMs on reachable hosts that are not protected, each with its host and its gaps.
    pub fn unprotected_vms(&self) -> Vec<(VmId, HostId, Vec<ProtectionGap>)> {
        let running_ha_vms = self.state.vms.iter().filter(|(_, vm)| vm.spec.highly_available);
        let running_ha_vms = running_ha_vms.filter_map(|(id, vm)| Some((*id, vm.permit?.host, vm)));
        let on_live_hosts = running_ha_vms.filter(|(_, host, _)| !is_lost(self.state, *host));
        on_live_hosts.map(|(id, host, vm)| (id, host, self.gaps(vm))).filter(|(.., gaps)| !gaps.is_empty()).collect()
    }

    /// The only voter of a site with several hosts. Its loss also pauses the guests with a lease on all other hosts.
    pub fn single_voter(&self) -> Option<&'a str> {
        let [voter] = self.voters else { return None };
        let host_count = self.state.hosts.values().filter(|host| !host.is_witness()).count();
        self.state.hosts.get(voter).filter(|_| host_count > 1).map(|host| host.name.as_str())
    }

    /// [`super::failover_summary`], without the promises that a gap would break.
    pub fn failover_summary(&self, id: HostId) -> String {
        let state = self.state;
        if state.hosts.get(&id).is_some_and(|host| host.is_witness()) {
            return match self.voters.is_empty() || self.voters.contains(&id) {
                true => reasons::WITNESS_VOTES.to_owned(),
                false => reasons::WITNESS_IS_LEARNER.to_owned(),
            };
        }
        if is_lost(state, id) {
            return super::failover_summary(state, id);
        }
        let is_site_wide =
            |gap: &ProtectionGap| matches!(gap, ProtectionGap::NoOtherHost | ProtectionGap::NoQuorum { .. });
        let mut summary = match self.host_gaps(id, FencingMethod::LeaseOrPower).into_iter().find(is_site_wide) {
            Some(gap) => reasons::no_failover(&gap),
            None => super::failover_summary(state, id) + &self.unprotected_vms_note(id),
        };
        if let Some(voter) = self.single_voter() {
            summary += &format!("; {}", single_voter_warning(voter));
        }
        summary
    }

    /// The guests whose gaps the general outlook of their host does not name.
    fn unprotected_vms_note(&self, host: HostId) -> String {
        const MAX_LISTED_NAMES: usize = 5;
        let common_gaps = self.host_gaps(host, FencingMethod::LeaseOrPower);
        let is_exception = |gap: &ProtectionGap| {
            !matches!(gap, ProtectionGap::StorageClass | ProtectionGap::NoStorageFencing { .. })
                && !common_gaps.contains(gap)
        };
        let guests = self.state.permits_on(host).map(|(_, vm, _)| vm).filter(|vm| vm.spec.highly_available);
        let names: Vec<&str> =
            guests.filter(|vm| self.gaps(vm).iter().any(is_exception)).map(|vm| vm.name.as_str()).collect();
        match names.len() {
            0 => String::new(),
            count if count > MAX_LISTED_NAMES => format!("; {}", reasons::unprotected_vm_count(&count)),
            _ => format!("; {}", reasons::unprotected_vms(&names.join(", "))),
        }
    }

    fn local_disk_gap(&self, vm: &Vm) -> Option<ProtectionGap> {
        let state = self.state;
        disks_of(&vm.spec).find_map(|id| {
            let mut domains = state.domains_of_disks([id].into_iter()).into_iter();
            let host = state.hosts.get(&domains.find_map(|id| state.domains.get(&id)?.location.local_host())?)?;
            Some(ProtectionGap::LocalDisk { disk: state.disks.get(&id)?.name.clone(), host: host.name.clone() })
        })
    }

    fn failover_target_gap(&self, vm: &Vm) -> Option<ProtectionGap> {
        let (state, current_host) = (self.state, vm.permit?.host);
        let domains = state.domains_of_disks(disks_of(&vm.spec));
        let candidates = state.hosts.iter().filter(|(id, host)| **id != current_host && host.cluster == vm.cluster);
        let mut candidates = candidates.map(|(id, _)| *id).filter(|id| state.accepts_guests(*id)).peekable();
        candidates.peek()?;
        let reaches_storage = |host: &HostId| domains.iter().all(|it| state.domain_access_error(*it, *host).is_none());
        let mut candidates = candidates.filter(reaches_storage).peekable();
        if candidates.peek().is_none() {
            return Some(ProtectionGap::StorageUnreachable);
        }
        let id = *state.vm_names.get(&vm.name)?;
        let needs_devices = state.first_host_device(&vm.spec).is_some();
        let has_devices =
            |host: &HostId| !needs_devices || FreeDevices::on_host(state, *host).fit(id, &vm.spec).is_ok();
        let mut candidates = candidates.filter(has_devices).peekable();
        if candidates.peek().is_none() {
            return Some(ProtectionGap::NoHostDevice);
        }
        let grouped_vms = self.vms_in_hard_groups.get_or_init(|| {
            let hard_groups =
                state.affinity_groups.values().filter(|it| it.among_vms.is_hard() || it.with_hosts.is_hard());
            hard_groups.flat_map(|group| group.vms.iter().copied()).collect()
        });
        (!has_eligible_host(state, (id, vm), grouped_vms.contains(&id), candidates))
            .then_some(ProtectionGap::NoEligibleHost)
    }

    fn host_gaps(&self, host: HostId, method: FencingMethod) -> Vec<ProtectionGap> {
        let mut cache = self.host_gaps.borrow_mut();
        cache.entry((host, method)).or_insert_with(|| self.compute_host_gaps(host, method)).clone()
    }

    fn compute_host_gaps(&self, id: HostId, method: FencingMethod) -> Vec<ProtectionGap> {
        let state = self.state;
        let Some(host) = state.hosts.get(&id) else { return Vec::new() };
        let mut other_hosts = state.hosts.iter().filter(|(other, it)| **other != id && it.cluster == host.cluster);
        if !other_hosts.any(|(other, _)| state.accepts_guests(*other)) {
            return vec![ProtectionGap::NoOtherHost];
        }
        let mut gaps = Vec::new();
        if !self.voters.is_empty() && !keeps_quorum(state, self.voters, &[&self.disconnected[..], &[id]].concat()) {
            gaps.push(ProtectionGap::NoQuorum { host: host.name.clone() });
        }
        gaps.extend(disarmed_reason(state).map(|_| ProtectionGap::Disarmed));
        let lease_problem = match method {
            FencingMethod::LeaseOrPower => hardware_blocker(host).or_else(|| super::suspected_partition(state, id)),
            FencingMethod::Power => Some(reasons::POWER_RELEASE_NEEDS_DEVICE.to_owned()),
            FencingMethod::Eviction => return gaps,
        };
        let has_device = !working_devices(state, id).is_empty() && proxies(state, id).next().is_some();
        if let Some(why) = lease_problem.filter(|_| !has_device) {
            let device_advice = match state.fence_devices.contains(&id) {
                true => failing_devices_reason(state, id).unwrap_or_else(|| no_verified_device_reason(state, id)),
                false => reasons::ADD_FENCE_DEVICE.to_owned(),
            };
            gaps.push(ProtectionGap::NoFencing { host: host.name.clone(), why: format!("{why}; {device_advice}") });
        } else if !has_device && state.disarmed.is_empty() && state.suspended_watchdogs.contains(&id) {
            gaps.push(ProtectionGap::WatchdogSuspended { host: host.name.clone() });
        }
        gaps
    }
}

/// The start of the alarm for [`super::hosts_with_active_watchdog`]. `quorate site fencing disarm` waits until that
/// alarm is gone.
pub const WATCHDOG_ALARM_PREFIX: &str = "fencing is disarmed, but the watchdog can still reset";

/// What a site with this single voter cannot survive, and the next step.
pub fn single_voter_warning(voter: &str) -> String {
    reasons::single_voter(&voter)
}
