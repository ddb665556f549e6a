//! Seeded sequences of load changes, failures and operator commands. The oracle reads the plain state and the simulated
//! power supplies, and calls nothing in `power_saving`.

use std::collections::BTreeSet;

use statemachine::command::{Command, PowerSavingCommand};
use statemachine::state::{AdministrativeState, Host, Liveness, PowerAction, PowerSavingPhase};
use statemachine::{HostId, State, scheduler};

use super::pin;
use super::site::Site;

const SEEDS: u64 = 10;
const STEPS: usize = 50;
const VMS: usize = 8;

struct Run {
    site: Site,
    random: u64,
    /// The hosts that an operator has put into maintenance or powered off, and not activated since.
    held: BTreeSet<HostId>,
    pinned: HostId,
    power_offs: usize,
    power_ons: usize,
}

fn is_idle(host: &Host) -> bool {
    (host.administrative, host.liveness, host.usage.vms) == (AdministrativeState::Active, Liveness::Alive, 0)
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut site = Site::of(9, 1);
        site.voters = vec![site.hosts[0], site.hosts[1], site.hosts[2 + seed as usize % 7]];
        for index in 0..VMS {
            site.define(&format!("vm{index}"), 600 + 150 * index as u64, index.is_multiple_of(3));
        }
        let pinned = site.hosts[3 + seed as usize % 5];
        pin(&mut site, "vm1", pinned);
        Run { site, random: seed, held: BTreeSet::new(), pinned, power_offs: 0, power_ons: 0 }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    fn step(&mut self) {
        let (choice, index, vm, number) = (self.below(20), 1 + self.below(8), self.below(VMS), self.below(4));
        let (site, vm) = (&mut self.site, format!("vm{vm}"));
        let host = site.hosts[index];
        match choice {
            0..=5 => drop(site.cluster.start(&vm)),
            6..=9 => site.stop(&vm),
            10 => site.set(None, Some(number as u16)),
            11 => site.set(Some(number > 0), None),
            12 => self.held.extend(site.cluster.root(Command::HostMaintenance { host }).ok().map(|_| host)),
            13 if site.state().power_saving_hosts.contains(&host) => {
                let off = Command::HostPower { host, action: PowerAction::Off, proxy_host: None };
                self.held.extend(site.cluster.root(off).ok().map(|_| host));
                // The operator waits for the result.
                site.run_minutes(2);
            }
            14 | 15 => {
                let is_accepted = site.cluster.root(Command::HostActivate { host }).is_ok();
                self.held.retain(|held| *held != host || !is_accepted);
            }
            16 if number == 0 => drop(site.broken_devices.insert(host)),
            17 if number == 0 => site.crash(host),
            18 => {
                site.broken_devices.clear();
                // The power button.
                site.unpowered.remove(&host);
            }
            _ => {}
        }
        let minutes = [0, 1, 3, 25][self.below(4)];
        self.run_minutes(minutes);
    }

    /// Returns the number of commands that power saving submitted.
    fn run_minutes(&mut self, minutes: usize) -> usize {
        self.site.run_minutes(minutes);
        let accepted = std::mem::take(&mut self.site.accepted);
        for (command, before) in &accepted {
            match *command {
                PowerSavingCommand::PowerOff { host } => {
                    self.check_power_off(before, host);
                    self.power_offs += 1;
                }
                PowerSavingCommand::PowerOn { host, .. } | PowerSavingCommand::Activate { host } => {
                    assert!(!self.held.contains(&host), "{command:?} for a host of the operator");
                    self.power_ons += 1;
                }
                PowerSavingCommand::Set { .. } | PowerSavingCommand::Fail { .. } => {}
            }
        }
        accepted.len()
    }

    fn check_power_off(&self, before: &State, host: HostId) {
        let (site, cluster) = (&self.site, self.site.cluster_id());
        let mut after = before.clone();
        after.hosts.update(&host, |it| it.liveness = Liveness::Unreachable);
        let runs = |host: &HostId| after.hosts.get(host).is_some_and(|it| it.liveness != Liveness::Unreachable);
        let settings = before.power_saving_of(cluster);
        assert!(settings.power_off_idle_hosts);
        assert!(before.hosts.get(&host).is_some_and(is_idle));
        assert!(site.voters.iter().all(runs), "the site has less than its full fault tolerance");
        assert!(!site.hosts[..3].contains(&host) && host != self.pinned);
        assert!(after.data_centers.values().all(|it| it.spm.is_none_or(|spm| spm.host != host)));
        assert!(after.hosts.values().filter(|it| is_idle(it)).count() >= usize::from(settings.hosts_in_reserve));
        let shortage = |state: &State| scheduler::failover_shortage(state, cluster).map_or(0, |it| it.total_unplaced);
        assert!(shortage(&after) <= shortage(before));
    }

    /// Without further input, the site comes to rest with its demand met.
    fn check_convergence(&mut self) {
        self.run_minutes(180);
        assert_eq!(self.run_minutes(45), 0, "hosts are switched without a cause");
        let (state, settings) = (self.site.state(), self.site.state().power_saving_of(self.site.cluster_id()));
        let is_off = |host: &&HostId| state.power_saving_phase(**host) == Some(PowerSavingPhase::Off);
        let off: Vec<&HostId> = self.site.hosts.iter().filter(is_off).collect();
        if off.is_empty() {
            return;
        }
        assert!(off.iter().all(|host| self.site.unpowered.contains(*host)));
        assert!(settings.power_off_idle_hosts);
        assert!(state.hosts.values().filter(|it| is_idle(it)).count() >= usize::from(settings.hosts_in_reserve));
        assert!(
            state.vms.values().all(|vm| !vm.awaits_placement() || vm.name == "vm1"),
            "a VM waits while a host is off"
        );
    }
}

#[test]
fn random_sequences_keep_the_safety_rules_and_come_to_rest() {
    let (mut power_offs, mut power_ons) = (0, 0);
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        for _ in 0..STEPS {
            run.step();
        }
        run.check_convergence();
        (power_offs, power_ons) = (power_offs + run.power_offs, power_ons + run.power_ons);
    }
    assert!(power_offs >= SEEDS as usize && power_ons >= SEEDS as usize, "{power_offs} off, {power_ons} on");
}
