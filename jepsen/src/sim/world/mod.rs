//! The main loop of a run: faults, network, hosts, clients and checker. After the faults end, the site must converge
//! (L1).

mod bootstrap;
mod failover;
mod host_devices;
mod inject;
mod scale;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use statemachine::HostId;
use statemachine::command::Command;

use self::bootstrap::secret_hash;
use self::inject::FaultEnd;
use crate::sim::checker::Checker;
use crate::sim::clients::Clients;
use crate::sim::coverage::CoveragePoint;
use crate::sim::equipment::HardwareProfile;
use crate::sim::faults::{self, PlannedFault};
use crate::sim::host::Host;
use crate::sim::migration_links::MigrationLinks;
use crate::sim::network::Network;
use crate::sim::power::FenceDevices;
use crate::sim::random::{SimRng, seed_product_rng};
use crate::sim::trace::Trace;
use crate::sim::{Options, Outcome, STEP_MS, panics};

/// Delay from the formation of the site to the first fault, and the duration of the fault phase.
const WARMUP_MS: u64 = 2_000;
const FAULT_PHASE_MS: u64 = 45_000;
/// L1: after the last fault has ended, everything is as desired within this time.
const CONVERGENCE_TIMEOUT_MS: u64 = 120_000;
/// Downtime of a machine whose disk failed.
const DISK_REPAIR_MS: u64 = 1_500;
/// Substrings of hostd's exit reason after a disk failure, and after a disk hang on the leader.
const POWER_LOSS_MESSAGE: &str = "the power is gone";
const DISK_HANG_MESSAGE: &str = "this leader's disk hangs";
/// Interval between convergence checks.
const CONVERGENCE_POLL_MS: u64 = 100;

pub struct World {
    seed: u64,
    now_ms: u64,
    hosts: BTreeMap<HostId, Host>,
    network: Network,
    migration_links: MigrationLinks,
    fence_devices: FenceDevices,
    checker: Checker,
    clients: Clients,
    rng: SimRng,
    trace: Trace,
    faults: Option<Vec<PlannedFault>>,
    fault_ends: Vec<(u64, FaultEnd)>,
    joins_started: u64,
    /// Candidate numbers of pending joins.
    joining: Vec<u64>,
    /// The pending joins that were rejected.
    rejected_joins: Arc<Mutex<Vec<u64>>>,
    host_being_removed: Option<HostId>,
    /// The last host that led, in which life.
    last_leader: Option<(HostId, u64)>,
    /// Of the hosts, in the order in which they join. Hosts beyond the list are ordinary servers.
    hardware_profiles: Vec<HardwareProfile>,
    /// How long a machine has been up when it joins.
    uptime_ms: u64,
    has_host_devices: bool,
}

impl World {
    pub fn new(seed: u64, options: &Options) -> World {
        seed_product_rng(seed);
        panics::install_hook();
        let trace = Trace::new(options.verbosity);
        let network = Network::new(seed, trace.clone());
        World {
            seed,
            now_ms: 0,
            hosts: BTreeMap::new(),
            migration_links: MigrationLinks::new(network.clone()),
            network,
            fence_devices: FenceDevices::default(),
            checker: Checker::default(),
            clients: Clients::default(),
            rng: SimRng::new(seed),
            trace,
            faults: options.faults.clone(),
            fault_ends: Vec::new(),
            joins_started: 0,
            joining: Vec::new(),
            rejected_joins: Arc::default(),
            host_being_removed: None,
            last_leader: None,
            hardware_profiles: Vec::new(),
            uptime_ms: 0,
            has_host_devices: false,
        }
    }

    pub fn run(mut self) -> Outcome {
        let size = [3, 3, 4, 5, 7][self.rng.next_below(5) as usize];
        // The Raft group has at most seven members; the other hosts pull.
        let has_non_raft_hosts = self.seed % 5 == 4;
        let size = if has_non_raft_hosts { 9 } else { size };
        self.form_site(size);
        self.vary_voter_settings();
        self.install_fence_devices();
        // No seed of the corpus or of the mutants is among these.
        if self.seed.is_multiple_of(24) {
            self.start_guests_with_devices();
        }
        // Generate the plan even if it is overridden, so that later random draws are the same.
        let (from_ms, until_ms) = (self.now_ms + WARMUP_MS, self.now_ms + WARMUP_MS + FAULT_PHASE_MS);
        let has_fence_devices = self.seed % 4 == 2;
        let generated_faults = faults::plan(&mut self.rng, size, from_ms, until_ms, has_fence_devices);
        let planned_faults = self.faults.take().unwrap_or(generated_faults);
        self.clients.generates_commands = true;
        // Other seeds keep the random draws that they had before migration was added.
        self.clients.generates_migrations = self.seed % 3 == 1;
        self.clients.generates_suspensions = self.seed % 6 == 5;
        let until_ms = planned_faults.iter().map(PlannedFault::lasts_until_ms).fold(until_ms, u64::max);
        self.run_faults(&planned_faults, until_ms);
        self.converge();
        let mut coverage = self.checker.coverage.clone();
        coverage.add(CoveragePoint::LateResponses, self.network.late_responses());
        self.trace.note(self.now_ms, format_args!("digest {:?}", self.checker.fold.state.digest()));
        Outcome {
            seed: self.seed,
            violation: self.checker.violation.take(),
            trace_hash: self.trace.hash(),
            simulated_ms: self.now_ms,
            coverage,
            faults: planned_faults,
            messages: self.network.delivered(),
            batches: self.checker.fold.head.seq.0,
        }
    }

    fn has_violation(&self) -> bool {
        self.checker.violation.is_some()
    }

    fn step(&mut self) {
        self.now_ms += STEP_MS;
        self.network.deliver(self.now_ms);
        self.switch_power();
        let mut run_order: Vec<HostId> = self.hosts.keys().copied().collect();
        self.rng.shuffle(&mut run_order);
        for id in run_order {
            if let Some(host) = self.hosts.get_mut(&id) {
                host.run(self.now_ms);
            }
        }
        if let Some(panic) = panics::take() {
            self.checker.on_panic(&panic);
        }
        // Check before reaping, so that a host's last step counts.
        self.checker.check_all(&self.hosts, &self.network, self.now_ms);
        self.reap_exited_hostds();
        self.clients.step(&self.hosts, &mut self.checker, &mut self.rng, &self.trace, self.now_ms);
        self.track_leader();
        self.advance_joins();
        self.report_host_devices();
    }

    /// Reaps hostd processes that have exited, and schedules their restart as the service manager would.
    fn reap_exited_hostds(&mut self) {
        let ended = self.hosts.values().filter_map(|host| Some((host.id, host.process.as_ref()?.fatal_exit.reason()?)));
        for (id, why) in ended.collect::<Vec<_>>() {
            self.trace.note(self.now_ms, format_args!("host {id} ended: {why}"));
            if self.checker.fold.state.removed_hosts.contains(&id) {
                self.drop_removed_host(id);
                continue;
            }
            if why.contains(POWER_LOSS_MESSAGE) && self.hosts.get(&id).is_some_and(|host| host.is_disk_failing) {
                self.checker.coverage.add(CoveragePoint::DiskFailures, 1);
                self.cut_power(id, DISK_REPAIR_MS, self.now_ms);
                continue;
            }
            let is_disk_hung = self.hosts.get(&id).is_some_and(|host| self.now_ms <= host.exit_allowed_until_ms);
            if !(is_disk_hung && why.contains(DISK_HANG_MESSAGE)) {
                self.checker.on_hostd_failure(id, &why);
            }
            if let Some(host) = self.hosts.get_mut(&id) {
                host.kill(&self.network);
            }
            self.fault_ends.push((self.now_ms + 1_000, FaultEnd::StartHostd(id)));
        }
    }

    fn track_leader(&mut self) {
        let leader = self.leader();
        let Some(id) = leader else { return };
        let incarnation = self.hosts.get(&id).map_or(0, |host| host.process_starts);
        if let Some((previous_leader, previous_incarnation)) = self.last_leader
            && previous_leader == id
            && previous_incarnation != incarnation
        {
            self.checker.coverage.add(CoveragePoint::RestoredLeaders, 1);
        }
        self.last_leader = Some((id, incarnation));
    }

    fn leader(&self) -> Option<HostId> {
        let is_ready_leader =
            |host: &&Host| host.hostd().is_some_and(|it| it.node.leadership().borrow().ready_session().is_some());
        self.hosts.values().find(is_ready_leader).map(|host| host.id)
    }

    /// Traces every host's status, to help debug a run that did not converge.
    fn trace_host_status(&self) {
        for host in self.hosts.values() {
            let Some(hostd) = host.hostd() else {
                self.trace.note(self.now_ms, format_args!("host {} has not started", host.id));
                continue;
            };
            self.trace.note(self.now_ms, format_args!("{:?} {:?}", hostd.node.status(), hostd.node.membership()));
        }
    }

    fn run_faults(&mut self, planned: &[PlannedFault], until_ms: u64) {
        let mut next_index = 0;
        while self.now_ms < until_ms && !self.has_violation() {
            while let Some(due) = planned.get(next_index).filter(|due| due.at_ms <= self.now_ms) {
                next_index += 1;
                self.trace.note(self.now_ms, format_args!("fault {:?}", due.fault));
                self.inject(&due.fault.clone());
            }
            self.end_due_faults(false);
            self.remove_in_maintenance();
            self.step();
        }
    }

    fn drop_removed_host(&mut self, id: HostId) {
        if let Some(mut host) = self.hosts.remove(&id) {
            host.kill(&self.network);
        }
    }

    /// Ends all faults and waits for the site to converge.
    fn converge(&mut self) {
        if self.has_violation() {
            return;
        }
        self.trace.note(self.now_ms, "the faults end");
        self.clients.generates_commands = false;
        // Reactivate a host whose removal is incomplete.
        if let Some(id) = self.host_being_removed.take() {
            if self.checker.fold.state.removed_hosts.contains(&id) {
                self.drop_removed_host(id);
            } else {
                self.clients.submit(Command::HostActivate { host: id }, self.now_ms);
            }
        }
        self.end_due_faults(true);
        for host in self.hosts.values_mut().filter(|host| host.is_disk_failing) {
            host.hardware.disk.clear_failure();
            host.is_disk_failing = false;
        }
        let deadline_ms = self.now_ms + CONVERGENCE_TIMEOUT_MS;
        loop {
            self.end_due_faults(false);
            self.step();
            if self.has_violation() {
                return;
            }
            if !self.now_ms.is_multiple_of(CONVERGENCE_POLL_MS) {
                continue;
            }
            for id in self.checker.fold.state.removed_hosts.iter().map(|(id, _)| *id).collect::<Vec<_>>() {
                self.drop_removed_host(id);
            }
            if self.clients.is_idle() {
                // A candidate whose token was never created cannot join.
                let tokens = &self.checker.fold.state.tokens;
                self.joining.retain(|number| tokens.values().any(|token| token.secret_hash == secret_hash(*number)));
            }
            let convergence = if self.clients.is_idle() && self.joining.is_empty() {
                self.checker.check_converged(&self.hosts)
            } else {
                Err("clients wait".to_owned())
            };
            match convergence {
                Ok(()) => return,
                Err(why) if self.now_ms > deadline_ms => {
                    self.trace_host_status();
                    return self.checker.report_timeout(&why);
                }
                Err(_) => {}
            }
        }
    }
}
