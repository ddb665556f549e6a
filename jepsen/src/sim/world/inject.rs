//! Injects faults and ends them.

use statemachine::HostId;
use statemachine::command::Command;
use statemachine::state::PowerAction;

use super::World;
use crate::sim::coverage::CoveragePoint;
use crate::sim::faults::{Fault, OutageKind};
use crate::sim::host::Host;
use crate::sim::network::Network;

/// Three more than the Raft group's maximum size.
const MAX_HOSTS: usize = 10;
/// Longer than the leader takes to power a host on again.
const FENCED_POWER_ON_DELAY_MS: u64 = 60_000;
/// A leader whose disk hung exits within this time, if at all.
const HANG_GRACE_MS: u64 = 1_000;

/// The scheduled end of a fault.
pub(super) enum FaultEnd {
    PowerOn(HostId),
    StartHostd(HostId),
    KillHostd { host: HostId, for_ms: u64 },
    Resume(HostId),
    DiskResumes(HostId),
    HealLinks(Vec<(HostId, HostId)>),
    ClearDelay(HostId),
    ClearPacketLoss,
}

impl World {
    /// Ends the faults that are due, or all of them.
    pub(super) fn end_due_faults(&mut self, end_all: bool) {
        let now_ms = self.now_ms;
        let due: Vec<_> = self.fault_ends.extract_if(.., |(at, _)| end_all || *at <= now_ms).collect();
        for (_, end) in due {
            match end {
                FaultEnd::PowerOn(id) => self.on_host(id, |host, network| {
                    if !host.is_powered {
                        host.power_on(network, now_ms);
                    }
                }),
                FaultEnd::StartHostd(id) => self.on_host(id, |host, network| {
                    if host.is_powered && host.process.is_none() {
                        host.start(network, now_ms, None);
                    }
                }),
                FaultEnd::KillHostd { host, for_ms } => self.kill_hostd(host, for_ms),
                FaultEnd::Resume(id) => self.on_host(id, |host, _| host.resume()),
                FaultEnd::DiskResumes(id) => self.on_host(id, |host, _| host.hardware.disk.set_stalled(false)),
                FaultEnd::HealLinks(links) => links.into_iter().for_each(|(from, to)| self.network.heal(from, to)),
                FaultEnd::ClearDelay(id) => self.network.set_extra_delay(id, 0),
                FaultEnd::ClearPacketLoss => self.network.set_loss_one_in(0),
            }
        }
    }

    fn on_host(&mut self, id: HostId, action: impl FnOnce(&mut Host, &Network)) {
        let is_removed = self.checker.fold.state.removed_hosts.contains(&id);
        if let Some(host) = self.hosts.get_mut(&id).filter(|_| !is_removed) {
            action(host, &self.network);
        }
    }

    /// The nth host by age, of those that there are.
    fn nth_host(&self, number: usize) -> Option<HostId> {
        let ids: Vec<HostId> = self.hosts.keys().copied().collect();
        ids.get(number % ids.len().max(1)).copied()
    }

    fn schedule_end(&mut self, for_ms: u64, end: FaultEnd) {
        self.fault_ends.push((self.now_ms + for_ms, end));
    }

    pub(super) fn inject(&mut self, fault: &Fault) {
        match *fault {
            Fault::PowerCut { host, duration_ms, seed } => {
                if let Some(id) = self.nth_host(host) {
                    self.cut_power(id, duration_ms, seed);
                }
            }
            Fault::AllPowerCut { duration_ms, seed } => {
                for id in self.hosts.keys().copied().collect::<Vec<_>>() {
                    let jitter_ms = self.rng.next_below(500);
                    self.cut_power(id, duration_ms + jitter_ms, seed ^ id.0);
                }
            }
            Fault::RestartLeader { duration_ms } => {
                if let Some(id) = self.leader() {
                    self.cut_power(id, duration_ms, self.now_ms);
                }
            }
            Fault::KillHostd { host, duration_ms } => {
                if let Some(id) = self.nth_host(host) {
                    self.kill_hostd(id, duration_ms);
                }
            }
            Fault::GuestsExit { host, kind, guest_selector, kill_after_ms, duration_ms } => {
                let Some(id) = self.nth_host(host) else { return };
                self.on_host(id, |host, _| host.hardware.machine().exit_guests(kind, guest_selector));
                self.schedule_end(kill_after_ms, FaultEnd::KillHostd { host: id, for_ms: duration_ms });
            }
            Fault::PauseHost { host, duration_ms } => {
                let Some(id) = self.nth_host(host) else { return };
                self.checker.coverage.add(CoveragePoint::Pauses, 1);
                self.on_host(id, |host, _| host.pause());
                self.schedule_end(duration_ms, FaultEnd::Resume(id));
            }
            Fault::Isolate { host, duration_ms } => {
                let Some(id) = self.nth_host(host) else { return };
                self.cut_links(duration_ms, |from, to| from == id || to == id);
            }
            Fault::MuteLeader { duration_ms } => {
                let Some(id) = self.leader() else { return };
                self.cut_links(duration_ms, |from, _| from == id);
            }
            Fault::GuestsExitWithInboundCut { host, kind, guest_selector, duration_ms } => {
                let Some(id) = self.nth_host(host) else { return };
                self.cut_links(duration_ms, |_, to| to == id);
                self.on_host(id, |host, _| host.hardware.machine().exit_guests(kind, guest_selector));
            }
            Fault::OneWayPartition { from, to, duration_ms } => {
                let (Some(from), Some(to)) = (self.nth_host(from), self.nth_host(to)) else { return };
                self.cut_links(duration_ms, |a, b| a == from && b == to);
            }
            Fault::RingPartition { duration_ms } => {
                let ids: Vec<HostId> = self.hosts.keys().copied().collect();
                let ring_index = |id| ids.iter().position(|other| *other == id).unwrap_or(0);
                let count = ids.len();
                self.cut_links(duration_ms, |from, to| {
                    let distance = ring_index(from).abs_diff(ring_index(to));
                    distance.min(count - distance) > 1
                });
            }
            Fault::SplitPartition { split_index, duration_ms } => {
                let ids: Vec<HostId> = self.hosts.keys().copied().collect();
                let left: Vec<HostId> = ids.into_iter().take(split_index).collect();
                self.cut_links(duration_ms, |from, to| left.contains(&from) != left.contains(&to));
            }
            Fault::NetworkDelay { host, extra_ms, duration_ms } => {
                let Some(id) = self.nth_host(host) else { return };
                self.network.set_extra_delay(id, extra_ms);
                self.schedule_end(duration_ms, FaultEnd::ClearDelay(id));
            }
            Fault::PacketLoss { one_in, duration_ms } => {
                self.network.set_loss_one_in(one_in);
                self.schedule_end(duration_ms, FaultEnd::ClearPacketLoss);
            }
            Fault::WallClockJump { host, offset_ms } => {
                if let Some(id) = self.nth_host(host) {
                    self.on_host(id, |host, _| host.clock.wall_offset_ms += offset_ms);
                }
            }
            Fault::LongOutage { host, kind, duration_ms } => self.inject(&match kind {
                OutageKind::CutOff => Fault::Isolate { host, duration_ms },
                OutageKind::Stopped => Fault::PauseHost { host, duration_ms },
                OutageKind::PoweredOff => Fault::PowerCut { host, duration_ms, seed: duration_ms },
                OutageKind::WithoutHostd => Fault::KillHostd { host, duration_ms },
            }),
            Fault::DiskFails { host, after_changes } => {
                let Some(id) = self.nth_host(host) else { return };
                self.on_host(id, |host, _| {
                    host.is_disk_failing = true;
                    host.hardware.disk.fail_after(after_changes);
                });
            }
            Fault::DiskHangs { host, duration_ms } => {
                let Some(id) = self.nth_host(host) else { return };
                let runs = self.hosts.get(&id).is_some_and(Host::is_running);
                self.checker.coverage.add(CoveragePoint::DiskHangs, u64::from(runs));
                let excused_until_ms = self.now_ms + duration_ms + HANG_GRACE_MS;
                self.on_host(id, |host, _| {
                    host.exit_allowed_until_ms = excused_until_ms;
                    host.hardware.disk.set_stalled(true);
                });
                self.schedule_end(duration_ms, FaultEnd::DiskResumes(id));
            }
            Fault::TransferLeadership { to } => self.transfer_leadership(to),
            Fault::Join if self.hosts.len() + self.joining.len() < MAX_HOSTS => self.begin_join(),
            Fault::Join => {}
            Fault::Remove { host } => self.begin_removal(host),
        }
    }

    fn kill_hostd(&mut self, id: HostId, for_ms: u64) {
        self.checker.coverage.add(CoveragePoint::HostdKills, 1);
        self.on_host(id, |host, network| host.kill(network));
        self.schedule_end(for_ms, FaultEnd::StartHostd(id));
    }

    pub(super) fn cut_power(&mut self, id: HostId, for_ms: u64, seed: u64) {
        self.checker.coverage.add(CoveragePoint::PowerCuts, 1);
        let mut lost_writes = 0;
        self.on_host(id, |host, network| lost_writes = host.cut_power(network, seed));
        self.checker.coverage.add(CoveragePoint::UnsyncedWritesLost, lost_writes);
        self.schedule_end(for_ms, FaultEnd::PowerOn(id));
    }

    /// Applies the fence devices' actions. A host that they leave off is powered on later.
    pub(super) fn switch_power(&mut self) {
        for (id, action) in self.fence_devices.take_due_actions(self.now_ms) {
            self.trace.note(self.now_ms, format_args!("host {id} is switched {action:?}"));
            match action {
                PowerAction::Off if self.hosts.get(&id).is_some_and(|host| host.is_powered) => {
                    self.checker.coverage.add(CoveragePoint::PowerFences, 1);
                    self.cut_power(id, FENCED_POWER_ON_DELAY_MS, self.now_ms);
                }
                PowerAction::Off => {}
                PowerAction::On => self.schedule_end(0, FaultEnd::PowerOn(id)),
            }
        }
    }

    fn cut_links(&mut self, for_ms: u64, is_cut: impl Fn(HostId, HostId) -> bool) {
        self.checker.coverage.add(CoveragePoint::Partitions, 1);
        let ids: Vec<HostId> = self.hosts.keys().copied().collect();
        let pairs = ids.iter().flat_map(|from| ids.iter().map(|to| (*from, *to)));
        let links: Vec<_> = pairs.filter(|(from, to)| from != to && is_cut(*from, *to)).collect();
        links.iter().for_each(|(from, to)| self.network.cut(*from, *to));
        self.schedule_end(for_ms, FaultEnd::HealLinks(links));
    }

    fn transfer_leadership(&mut self, to: usize) {
        let (Some(from), Some(to)) = (self.leader(), self.nth_host(to)) else { return };
        let Some((host, hostd)) = self.hosts.get(&from).and_then(|host| Some((host, host.hostd()?))) else { return };
        host.spawn(async move { drop(hostd.node.transfer_leader(to).await) });
    }

    /// Maintenance first; the rest follows when no guest is left there.
    fn begin_removal(&mut self, host: usize) {
        let can_remove = self.hosts.len() > 3 && self.host_being_removed.is_none();
        let Some(id) = self.nth_host(host).filter(|_| can_remove) else { return };
        self.host_being_removed = Some(id);
        self.clients.submit(Command::HostMaintenance { host: id }, self.now_ms);
        let vms_on_host: Vec<_> = self.checker.fold.state.permits_on(id).map(|(vm, _, _)| vm).collect();
        for vm in vms_on_host {
            let stop = Command::VmStop { vm, mode: statemachine::state::StopMode::PowerOff };
            self.clients.submit(stop, self.now_ms);
        }
    }

    pub(super) fn remove_in_maintenance(&mut self) {
        let Some(id) = self.host_being_removed else { return };
        if self.checker.fold.state.removed_hosts.contains(&id) {
            self.host_being_removed = None;
            self.drop_removed_host(id);
            return;
        }
        let is_empty = self.checker.fold.state.permits_on(id).next().is_none();
        if is_empty && self.now_ms.is_multiple_of(1_000) {
            self.clients.submit(Command::HostRemove { host: id }, self.now_ms);
        }
    }
}
