//! A site with simulated fence devices and power supplies, whose leader follows the planners.

use std::collections::BTreeSet;
use std::time::Duration;

use statemachine::command::{Actor, ClusterSchedulingChange, Command, PowerSavingCommand};
use statemachine::state::{
    ExitReason, Liveness, PolicyName, PowerAction, PowerOutcome, RunStrategy, StopMode, WakeReason,
};
use statemachine::{ClusterId, HostId, State, invariants, planner, power_saving};

use crate::cluster::{Cluster, boot};
use crate::samples;

const TICK: Duration = Duration::from_secs(60);

pub(crate) struct Site {
    pub cluster: Cluster,
    pub hosts: Vec<HostId>,
    pub voters: Vec<HostId>,
    /// The machines without power. Only the fence devices and the test change this.
    pub unpowered: BTreeSet<HostId>,
    /// The hosts whose fence devices return errors for every order.
    pub broken_devices: BTreeSet<HostId>,
    /// The hosts that get power, but do not boot.
    pub unbootable: BTreeSet<HostId>,
    /// The accepted commands of power saving, each with the state before it.
    pub accepted: Vec<(PowerSavingCommand, State)>,
    /// The due commands, and for how long they have been due.
    waiting: Vec<(Duration, Command, Duration)>,
    boots: u128,
}

impl Site {
    /// Each host has 2048 MiB and a verified fence device. The first three are the voters and the history hosts.
    pub(crate) fn of(count: u16, reserve: u16) -> Site {
        let mut cluster = Cluster::of(count);
        let hosts: Vec<HostId> = (0..usize::from(count)).map(|index| cluster.host(index)).collect();
        for &host in &hosts {
            let mut device = samples::fence_device();
            device.options.insert("plug".to_owned(), host.to_string());
            cluster.root(Command::FenceDeviceSet { host, device: device.clone().into() }).expect("a new device");
            let check = Command::FenceDeviceCheck { host, device: device.into(), power: PowerAction::On };
            cluster.duty(check).expect("a current result");
        }
        cluster.run_duties();
        let mut site = Site {
            cluster,
            voters: hosts[..3].to_vec(),
            hosts,
            unpowered: BTreeSet::new(),
            broken_devices: BTreeSet::new(),
            unbootable: BTreeSet::new(),
            accepted: Vec::new(),
            waiting: Vec::new(),
            boots: 1000,
        };
        site.set_policy(PolicyName::PowerSaving);
        site.set(Some(true), Some(reserve));
        site
    }

    pub(crate) fn state(&self) -> &State {
        &self.cluster.fold.state
    }

    pub(crate) fn cluster_id(&self) -> ClusterId {
        *self.state().clusters.iter().next().expect("the default cluster").0
    }

    pub(crate) fn set_policy(&mut self, policy: PolicyName) {
        let change = ClusterSchedulingChange { policy: Some(policy), ..Default::default() };
        let command = Command::ClusterSchedule { cluster: self.cluster_id(), change };
        self.cluster.root(command).expect("a valid policy");
    }

    pub(crate) fn set(&mut self, power_off_idle_hosts: Option<bool>, hosts_in_reserve: Option<u16>) {
        let command = PowerSavingCommand::Set { cluster: self.cluster_id(), power_off_idle_hosts, hosts_in_reserve };
        self.cluster.root(command.into()).expect("valid settings");
    }

    pub(crate) fn define(&mut self, name: &str, memory_mib: u64, is_ha: bool) {
        let plain = Cluster::define(name, 1, memory_mib, RunStrategy::Manual);
        self.cluster.root(if is_ha { Cluster::define_ha(name, 1, memory_mib) } else { plain }).expect("a new name");
    }

    /// Starts a VM that takes most of the host with this index.
    pub(crate) fn fill(&mut self, index: usize, is_ha: bool) {
        let name = format!("vm{index}");
        self.define(&name, 1500, is_ha);
        let start = Command::VmStart { vm: self.cluster.vm(&name), host: Some(self.hosts[index]) };
        self.cluster.root(start).expect("the host is empty");
    }

    pub(crate) fn stop(&mut self, name: &str) {
        let vm = self.cluster.vm(name);
        self.cluster.root(Command::VmStop { vm, mode: StopMode::PowerOff }).expect("a VM can always be stopped");
        if self.state().vms.get(&vm).is_some_and(|it| it.permit.is_some()) {
            self.cluster.exit(name, ExitReason::PoweredOff);
        }
    }

    /// The host loses power, and an operator confirms that.
    pub(crate) fn crash(&mut self, host: HostId) {
        self.unpowered.insert(host);
        self.cluster.duty(Command::HostLost { host }).expect("a known host");
        self.cluster.root(Command::HostConfirmOff { host }).expect("it is unreachable");
    }

    /// The indices of the machines without power.
    pub(crate) fn off(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|index| self.unpowered.contains(&self.hosts[*index])).collect()
    }

    pub(crate) fn wake_reasons(&self) -> Vec<WakeReason> {
        let reason = |(command, _): &(PowerSavingCommand, State)| match command {
            PowerSavingCommand::PowerOn { reason, .. } => Some(*reason),
            _ => None,
        };
        self.accepted.iter().filter_map(reason).collect()
    }

    pub(crate) fn run_minutes(&mut self, minutes: usize) {
        for _ in 0..minutes {
            self.follow_power();
            self.execute_orders();
            for command in planner::pending_commands(self.state(), self.hosts[0]) {
                // A VM may fit nowhere.
                let _ = self.cluster.duty(command);
            }
            self.save_power();
        }
        assert!(invariants::check(self.state()).is_empty(), "{:?}", invariants::check(self.state()));
    }

    /// The log learns of a change of power one tick late.
    fn follow_power(&mut self) {
        for host in self.hosts.clone() {
            let is_listed_up = self.state().hosts.get(&host).is_some_and(|it| it.liveness != Liveness::Unreachable);
            if self.unpowered.contains(&host) && is_listed_up {
                self.cluster.duty(Command::HostSuspect { host }).expect("a known host");
                self.cluster.duty(Command::HostLost { host }).expect("a known host");
            } else if !self.unpowered.contains(&host) && !is_listed_up && !self.unbootable.contains(&host) {
                self.boots += 1;
                self.cluster.reboot(host, boot(self.boots)).expect("a new boot");
            }
        }
    }

    fn execute_orders(&mut self) {
        for (host, order) in self.state().power_orders.to_entries() {
            if order.outcome.is_some() || self.unpowered.contains(&order.proxy_host) {
                continue;
            }
            let mut outcome = PowerOutcome::Done;
            if self.broken_devices.contains(&host) {
                outcome = PowerOutcome::Failed("no route to the BMC".to_owned());
            } else if order.action == PowerAction::On {
                self.unpowered.remove(&host);
            } else if self.unpowered.insert(host) {
                assert_eq!(self.state().permits_on(host).count(), 0, "host {host} lost power with guests");
            }
            let report = Command::ReportPower { proxy_host: order.proxy_host, host, request_seq: order.at, outcome };
            self.cluster.submit(Actor::Host(order.proxy_host), order.proxy_host, report).expect("a current order");
        }
    }

    fn save_power(&mut self) {
        let before = std::mem::take(&mut self.waiting);
        for (delay, command) in power_saving::pending_commands(self.state(), &self.voters, self.cluster.clock_ms) {
            let known = before.iter().find(|it| (it.0, &it.1) == (delay, &command));
            let elapsed = known.map_or(Duration::ZERO, |it| it.2 + TICK);
            if elapsed < delay {
                self.waiting.push((delay, command, elapsed));
                continue;
            }
            let state = self.state().clone();
            if let (Ok(_), Command::PowerSaving(command)) = (self.cluster.duty(command.clone()), command) {
                self.accepted.push((*command, state));
            }
        }
    }
}
