//! Test fixture: a small site as a fold and a clock, with helpers that submit commands.

use pnet_base::MacAddr;
use statemachine::command::{Actor, Command, HostCandidate, HostFacts, IdempotencyKey, ReportId, Request};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::fold::{CommandResponse, Decision, Fold};
use statemachine::ids::{BootId, Epoch, HostId, SiteId, VmId};
use statemachine::planner;
use statemachine::rejection::Rejection;
use statemachine::state::{Capacity, Disk, ExitReason, Fingerprint, Nic, Permit, RunStrategy, TokenPurpose, VmSpec};
use statemachine::view::{self, VmStatus};
use uuid::Uuid;

pub(crate) struct Cluster {
    pub fold: Fold,
    pub clock_ms: u64,
    counter: u64,
    secrets: u8,
}

pub(crate) fn boot(number: u128) -> BootId {
    BootId(Uuid::from_u128(number))
}

type CommandResult = Result<CommandResponse, Rejection>;

impl Cluster {
    /// A site with `hosts` hosts, all of which have reported.
    pub(crate) fn of(hosts: u16) -> Cluster {
        let mut cluster = Cluster { fold: Fold::default(), clock_ms: 1_000_000, counter: 0, secrets: 100 };
        cluster.root(Cluster::init_command()).expect("a new site");
        for number in 2..=hosts {
            let secret_hash = cluster.token(TokenPurpose::Join, 60_000);
            let join = Command::HostJoin { secret_hash, candidate: Cluster::candidate(number) };
            cluster.submit(Actor::JoiningHost, HostId(1), join).expect("a fresh token");
        }
        for index in 0..usize::from(hosts) {
            let host = cluster.host(index);
            let facts = cluster.fold.state.hosts.get(&host).expect("joined").facts.clone();
            let report = cluster.report(host);
            cluster
                .submit(Actor::Host(host), host, Command::ReportHost { report, facts })
                .expect("the first report is accepted");
        }
        cluster
    }

    pub(crate) fn init_command() -> Command {
        Command::SiteInit {
            site: SiteId(Uuid::from_u128(7)),
            name: "test".to_owned(),
            ca: Fingerprint([9; 32]),
            first_host: Cluster::candidate(1),
        }
    }

    /// 4 CPU threads, 2048 MiB.
    pub(crate) fn candidate(number: u16) -> HostCandidate {
        HostCandidate {
            name: format!("host{number}"),
            address: format!("10.0.0.{number}:7443"),
            public_key: Fingerprint([number as u8; 32]),
            facts: HostFacts {
                boot: boot(u128::from(number)),
                capacity: Capacity { cpu_threads: 4, memory_mib: 2048 },
                feature_level: FEATURE_LEVEL,
                version: "0.1.0".to_owned(),
                clock_runs_while_stopped: true,
                watchdog_timeout_ms: None,
            },
        }
    }

    pub(crate) fn spec(vcpus: u32, memory_mib: u64) -> VmSpec {
        VmSpec {
            vcpus,
            memory_mib,
            kernel: "/srv/vmlinuz".to_owned(),
            cmdline: "console=ttyS0".to_owned(),
            ..VmSpec::default()
        }
    }

    pub(crate) fn definition(name: &str, spec: VmSpec, run_strategy: RunStrategy) -> Command {
        Command::VmDefine { name: name.to_owned(), cluster: None, spec, run_strategy }
    }

    pub(crate) fn define(name: &str, vcpus: u32, memory_mib: u64, run_strategy: RunStrategy) -> Command {
        Cluster::definition(name, Cluster::spec(vcpus, memory_mib), run_strategy)
    }

    pub(crate) fn define_ha(name: &str, vcpus: u32, memory_mib: u64) -> Command {
        let spec = VmSpec { highly_available: true, ..Cluster::spec(vcpus, memory_mib) };
        Cluster::definition(name, spec, RunStrategy::Manual)
    }

    pub(crate) fn define_on_disk(name: &str, path: &str, shareable: bool) -> Command {
        Cluster::define_with_disks(name, vec![Disk { shareable, ..Disk::raw("root", path) }])
    }

    pub(crate) fn define_with_disks(name: &str, disks: Vec<Disk>) -> Command {
        Cluster::define_with(name, disks, 0)
    }

    /// Defines a VM with `disks` and `nics` NICs.
    pub(crate) fn define_with(name: &str, disks: Vec<Disk>, nics: usize) -> Command {
        let nic = |number| Nic::new(&format!("n{number}"), "br0");
        let spec = VmSpec { disks, nics: (0..nics).map(nic).collect(), ..Cluster::spec(1, 64) };
        Cluster::definition(name, spec, RunStrategy::Manual)
    }

    /// Defines a VM with one NIC, whose MAC address is `mac` or generated.
    pub(crate) fn define_with_nic(name: &str, mac: Option<MacAddr>) -> Command {
        Cluster::define_on_network(name, Nic { mac, ..Nic::new("lan", "br0") })
    }

    pub(crate) fn define_on_bridge(name: &str, bridge: &str) -> Command {
        Cluster::define_on_network(name, Nic::new("lan", bridge))
    }

    fn define_on_network(name: &str, nic: Nic) -> Command {
        let spec = VmSpec { nics: vec![nic], ..Cluster::spec(1, 64) };
        Cluster::definition(name, spec, RunStrategy::Manual)
    }

    pub(crate) fn request(&self, actor: Actor, origin: HostId, command: Command) -> Request {
        Request { actor, origin, idempotency: None, command }
    }

    pub(crate) fn submit(&mut self, actor: Actor, origin: HostId, command: Command) -> CommandResult {
        let request = self.request(actor, origin, command);
        self.submit_request(&request)
    }

    pub(crate) fn root(&mut self, command: Command) -> CommandResult {
        self.submit(Actor::Root(HostId(1)), HostId(1), command)
    }

    pub(crate) fn duty(&mut self, command: Command) -> CommandResult {
        let leader = self.host(0);
        self.submit(Actor::LeaderTask(leader), leader, command)
    }

    pub(crate) fn keyed(&mut self, key: &str, body: u8, command: Command) -> CommandResult {
        let mut request = self.request(Actor::Root(HostId(1)), HostId(1), command);
        request.idempotency = Some(IdempotencyKey { key: key.to_owned(), body_hash: [body; 32] });
        self.submit_request(&request)
    }

    pub(crate) fn submit_request(&mut self, request: &Request) -> CommandResult {
        self.clock_ms += 1;
        match self.fold.decide(request, self.clock_ms) {
            Decision::Batch { batch, encoded, response: result } => {
                self.fold.append(&batch, &encoded);
                Ok(result)
            }
            Decision::NoChange(result) => Ok(result),
            Decision::Rejected(rejection) => Err(rejection),
        }
    }

    /// Creates a token and returns the hash of its secret.
    pub(crate) fn token(&mut self, purpose: TokenPurpose, ttl_ms: u64) -> [u8; 32] {
        self.secrets += 1;
        let secret_hash = [self.secrets; 32];
        self.root(Command::TokenCreate { purpose, secret_hash, ttl_ms, note: String::new() }).expect("a token");
        secret_hash
    }

    /// Joins a new host with a fresh token.
    pub(crate) fn join(&mut self, number: u16) -> HostId {
        let secret_hash = self.token(TokenPurpose::Join, 60_000);
        let join = Command::HostJoin { secret_hash, candidate: Cluster::candidate(number) };
        let by = self.host(0);
        let joined = self.submit(Actor::JoiningHost, by, join).expect("a fresh token");
        match joined.created {
            Some(statemachine::state::Created::Host(host)) => host,
            other => panic!("a join creates a host, not {other:?}"),
        }
    }

    pub(crate) fn host(&self, index: usize) -> HostId {
        *self.fold.state.hosts.iter().nth(index).expect("the host exists").0
    }

    pub(crate) fn vm(&self, name: &str) -> VmId {
        self.fold.state.vm_by_name(name).expect("defined").0
    }

    pub(crate) fn report(&mut self, host: HostId) -> ReportId {
        self.counter += 1;
        let boot = self.fold.state.hosts.get(&host).map_or(boot(0), |host| host.facts.boot);
        ReportId { host, boot, counter: self.counter }
    }

    pub(crate) fn grow(&mut self, host: HostId, memory_mib: u64) {
        let mut facts = self.fold.state.hosts.get(&host).expect("joined").facts.clone();
        facts.capacity.memory_mib = memory_mib;
        let report = self.report(host);
        self.submit(Actor::Host(host), host, Command::ReportHost { report, facts }).expect("changed facts");
    }

    pub(crate) fn reboot(&mut self, host: HostId, boot: BootId) -> CommandResult {
        let mut facts = self.fold.state.hosts.get(&host).expect("joined").facts.clone();
        facts.boot = boot;
        let report = ReportId { boot, ..self.report(host) };
        self.submit(Actor::Host(host), host, Command::ReportHost { report, facts })
    }

    pub(crate) fn start(&mut self, name: &str) -> CommandResult {
        let vm = self.vm(name);
        self.root(Command::VmStart { vm, host: None })
    }

    pub(crate) fn exit(&mut self, name: &str, reason: ExitReason) {
        let (vm, permit) = (self.vm(name), self.permit(name));
        let report = self.report(permit.host);
        let exited = Command::ReportVmExited { report, vm, epoch: permit.epoch, reason, detail: String::new() };
        self.submit(Actor::Host(permit.host), permit.host, exited).expect("the host runs the guest");
    }

    pub(crate) fn permit(&self, name: &str) -> Permit {
        self.fold.state.vm_by_name(name).and_then(|(_, vm)| vm.permit).expect("it holds a permit")
    }

    pub(crate) fn last_epoch(&self, name: &str) -> Epoch {
        let (_, vm) = self.fold.state.vm_by_name(name).expect("defined");
        vm.last_exit.as_ref().expect("it ran before").epoch
    }

    pub(crate) fn status(&self, name: &str) -> VmStatus {
        let (id, vm) = self.fold.state.vm_by_name(name).expect("defined");
        view::vm_status(&self.fold.state, id, vm)
    }

    /// Runs one round of the leader's planner.
    pub(crate) fn run_duties(&mut self) {
        for command in planner::pending_commands(&self.fold.state, self.host(0)) {
            self.duty(command).expect("a planned command is accepted");
        }
    }
}
