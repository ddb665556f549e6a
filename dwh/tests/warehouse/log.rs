//! A test log, produced by running real commands on a site of three hosts.

use hostd_api::event::EventView;
use statemachine::command::{Actor, Command, HostCandidate, HostFacts, ReportId, Request};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::fold::Decision;
use statemachine::state::{Capacity, Fingerprint, GuestStatus, RunStrategy, TokenPurpose, VmSpec};
use statemachine::{BootId, Fold, HostId, SiteId, VmId};
use uuid::Uuid;

const FIRST: HostId = HostId(1);

/// A site's log, as its event stream returns it.
#[derive(Default)]
pub(crate) struct Log {
    pub fold: Fold,
    pub now_ms: u64,
    pub batches: Vec<Vec<EventView>>,
    /// The fold after each batch.
    pub folds: Vec<Fold>,
    counter: u64,
}

pub(crate) fn site() -> SiteId {
    SiteId(Uuid::from_u128(7))
}

fn candidate(number: u8) -> HostCandidate {
    HostCandidate {
        name: format!("n{number}"),
        address: format!("192.0.2.{number}:7443"),
        public_key: Fingerprint([number; 32]),
        facts: HostFacts {
            boot: BootId(Uuid::from_u128(u128::from(number))),
            capacity: Capacity { cpu_threads: 4, memory_mib: 4096 },
            feature_level: FEATURE_LEVEL,
            version: "0.1.0".to_owned(),
            clock_runs_while_stopped: true,
            watchdog_timeout_ms: Some(10_000),
        },
    }
}

impl Log {
    /// Three hosts, the second of which runs `db`.
    pub(crate) fn new() -> Log {
        let mut log = Log { now_ms: 1_000_000, ..Log::default() };
        log.root(Command::SiteInit {
            site: site(),
            name: "berlin".to_owned(),
            ca: Fingerprint([9; 32]),
            first_host: candidate(1),
        });
        for number in 2..=3 {
            let secret_hash = [number; 32];
            let (purpose, note) = (TokenPurpose::Join, String::new());
            log.root(Command::TokenCreate { purpose, secret_hash, ttl_ms: 60_000, note });
            log.execute(Actor::JoiningHost, Command::HostJoin { secret_hash, candidate: candidate(number) });
        }
        for host in log.hosts() {
            let facts = log.fold.state.hosts.get(&host).expect("joined").facts.clone();
            let report = log.report(host);
            log.execute(Actor::Host(host), Command::ReportHost { report, facts });
        }
        let spec =
            VmSpec { vcpus: 1, memory_mib: 64, kernel: "/k".to_owned(), highly_available: true, ..VmSpec::default() };
        log.root(Command::VmDefine { name: "db".to_owned(), cluster: None, spec, run_strategy: RunStrategy::Manual });
        let host = Some(log.hosts()[1]);
        log.root(Command::VmStart { vm: log.vm(), host });
        log.report_vm_up();
        log
    }

    pub(crate) fn hosts(&self) -> Vec<HostId> {
        self.fold.state.hosts.iter().map(|(host, _)| *host).collect()
    }

    pub(crate) fn vm(&self) -> VmId {
        self.fold.state.vm_by_name("db").expect("defined").0
    }

    pub(crate) fn report(&mut self, host: HostId) -> ReportId {
        self.counter += 1;
        let boot = self.fold.state.hosts.get(&host).expect("joined").facts.boot;
        ReportId { host, boot, counter: self.counter }
    }

    pub(crate) fn report_vm_up(&mut self) {
        let vm = self.vm();
        let permit = self.fold.state.vms.get(&vm).and_then(|vm| vm.permit).expect("it runs");
        let report = self.report(permit.host);
        let status = GuestStatus::Up;
        self.execute(Actor::Host(permit.host), Command::ReportVmStatus { report, vm, epoch: permit.epoch, status });
    }

    pub(crate) fn root(&mut self, command: Command) {
        self.execute(Actor::Root(FIRST), command);
    }

    pub(crate) fn as_leader(&mut self, command: Command) {
        self.execute(Actor::LeaderTask(FIRST), command);
    }

    pub(crate) fn execute(&mut self, actor: Actor, command: Command) {
        let origin = match actor {
            Actor::Root(host) | Actor::Host(host) | Actor::LeaderTask(host) => host,
            Actor::Token(_) | Actor::TokenFrom(..) | Actor::User { .. } | Actor::JoiningHost => FIRST,
        };
        let request = Request { actor, origin, idempotency: None, command };
        match self.fold.decide(&request, self.now_ms) {
            Decision::Batch { batch, encoded, .. } => {
                self.fold.append(&batch, &encoded);
                self.batches.push(EventView::of_batch(site(), &batch));
                self.folds.push(self.fold.clone());
            }
            Decision::NoChange(_) => {}
            Decision::Rejected(why) => panic!("{why}"),
        }
    }
}
