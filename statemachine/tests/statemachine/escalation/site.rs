//! A site with two clusters, a template and a pool, whose hosts finish all work at once.

use statemachine::command::{
    Actor, CloneSource, Command, DiskOrigin, DomainChange, NewDisk, StorageCommand, StorageReport, UserChange,
    VmChange, VmSpecChange,
};
use statemachine::fold::CommandResponse;
use statemachine::ids::{ClusterId, DataCenterId, DomainId, HostId, TokenId, VmId};
use statemachine::state::{
    Desired, Devices, Disk, ExitReason, Fingerprint, GuestStatus, Principal, RunStrategy, Scope, Sealed, UserRole,
    VmSpec,
};
use statemachine::storage::{DomainPhase, DomainPlace, GIB, MIB, Outcome, VmPool, background_tasks};
use statemachine::{Rejection, State, planner};
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::samples::users::account;

pub(crate) const DEFAULT: ClusterId = ClusterId(1);
pub(crate) const OTHER: ClusterId = ClusterId(9);
/// The size of the disks of the other cluster.
pub(crate) const SECRET_BYTES: u64 = GIB;
pub(crate) const NAS: DomainId = DomainId(Uuid::from_u128(1));
pub(crate) const SAN: DomainId = DomainId(Uuid::from_u128(3));

pub(crate) struct Site {
    pub cluster: Cluster,
}

pub(crate) fn new_disk(name: &str, bytes: u64, from: DiskOrigin) -> Command {
    let bytes = (from == DiskOrigin::Blank).then_some(bytes);
    let disk = NewDisk { name: name.to_owned(), bytes, delete_with_vm: true, ..NewDisk::default() };
    StorageCommand::DiskCreate { disk, from }.into()
}

pub(crate) fn blank_disk(name: &str, bytes: u64, domain: DomainId) -> Command {
    let disk = NewDisk { name: name.to_owned(), bytes: Some(bytes), domain: Some(domain), ..NewDisk::default() };
    StorageCommand::DiskCreate { disk, from: DiskOrigin::Blank }.into()
}

pub(crate) fn set_phase(domain: DomainId, phase: DomainPhase) -> Command {
    StorageCommand::DomainChange { domain, change: DomainChange { phase: Some(phase), ..DomainChange::default() } }
        .into()
}

pub(crate) fn define(name: &str, cluster: ClusterId, disk: &str) -> Command {
    let spec = VmSpec { disks: vec![Disk::raw("root", &format!("disk:{disk}"))], ..Cluster::spec(1, 64) };
    Command::VmDefine { name: name.to_owned(), cluster: Some(cluster), spec, run_strategy: RunStrategy::Manual }
}

pub(crate) fn define_diskless(name: &str, cluster: ClusterId) -> Command {
    let spec = VmSpec { disks: Vec::new(), ..Cluster::spec(1, 64) };
    Command::VmDefine { name: name.to_owned(), cluster: Some(cluster), spec, run_strategy: RunStrategy::Manual }
}

pub(crate) fn change(vm: VmId, spec: VmSpecChange) -> Command {
    Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } }
}

pub(crate) fn plug(disk: &str, read_only: bool) -> VmSpecChange {
    let disks = vec![Disk { read_only, ..Disk::raw("extra", &format!("disk:{disk}")) }];
    VmSpecChange { plug: Devices { disks, ..Devices::default() }, ..VmSpecChange::default() }
}

pub(crate) fn unplug() -> VmSpecChange {
    VmSpecChange { unplug: vec!["extra".to_owned()], ..VmSpecChange::default() }
}

pub(crate) fn set_ha(highly_available: bool) -> VmSpecChange {
    VmSpecChange { highly_available: Some(highly_available), ..VmSpecChange::default() }
}

pub(crate) fn snapshot(vm: VmId, name: &str) -> Command {
    StorageCommand::SnapshotCreate { vm, name: Some(name.to_owned()), note: String::new(), memory: false }.into()
}

pub(crate) fn restore(site: &Site, vm: &str, name: &str) -> Command {
    let vm = site.cluster.vm(vm);
    let snapshots = site.cluster.fold.state.snapshots_of(vm);
    let snapshot = snapshots.iter().find(|(_, snapshot)| snapshot.name == name).expect("the snapshot exists").0;
    StorageCommand::SnapshotRestore { vm, snapshot, preview: false, memory: false }.into()
}

pub(crate) fn clone_vm(name: &str, from: CloneSource, change: VmSpecChange) -> Command {
    StorageCommand::VmClone { name: name.to_owned(), from, full: false, domain: None, change: Box::new(change) }.into()
}

pub(crate) fn take() -> Command {
    StorageCommand::PoolAllocateVm { name: "lab".to_owned() }.into()
}

impl Site {
    /// The default cluster has `web`, `db` and the stateless pool `lab` of two VMs. `web` has the snapshots `ha`, in which
    /// it is highly available, and `plain`. The other cluster has `payroll`, from which the disk `archive` was detached.
    pub(crate) fn new() -> Site {
        let mut site = Site { cluster: Cluster::of(3) };
        assert_eq!(crate::inventory_rules::create_cluster(&mut site.cluster, "Other"), OTHER);
        let host = site.cluster.host(1);
        site.cluster.duty(Command::SpmGrant { data_center: DataCenterId(1), host }).expect("the host is up");
        site.add_domain(NAS, "nas");
        for (name, cluster, bytes) in [("web", DEFAULT, MIB), ("db", DEFAULT, MIB), ("payroll", OTHER, SECRET_BYTES)] {
            site.set_up(new_disk(name, bytes, DiskOrigin::Blank));
            site.set_up(define(name, cluster, name));
        }
        let [web, db, payroll] = ["web", "db", "payroll"].map(|name| site.cluster.vm(name));
        let (name, from) = ("base".to_owned(), CloneSource::Vm(db));
        for command in [
            new_disk("archive", SECRET_BYTES, DiskOrigin::Blank),
            change(payroll, plug("archive", false)),
            change(payroll, unplug()),
            snapshot(payroll, "plain"),
            change(web, set_ha(true)),
            snapshot(web, "ha"),
            change(web, set_ha(false)),
            snapshot(web, "plain"),
            StorageCommand::TemplateCreate { name, note: String::new(), from, domain: None, seal: false }.into(),
        ] {
            site.set_up(command);
        }
        let pool = VmPool { template: site.state().versions_of("base")[0].0, size: 2, prestarted: 0, stateless: true };
        site.set_up(StorageCommand::PoolSet { name: "lab".to_owned(), pool }.into());
        site
    }

    /// Adds two versions of the template `spare`, the template `secret` with the other cluster's data, and the domain
    /// `san`. It holds the unattached disk `scratch`, and the disk of the other cluster's VM `ledger`.
    pub(crate) fn with_storage() -> Site {
        let mut site = Site::new();
        site.set_up(new_disk("seed", 3 * MIB, DiskOrigin::Blank));
        site.set_up(define("seed", DEFAULT, "seed"));
        for (name, vm) in [("spare", "seed"), ("spare", "seed"), ("secret", "payroll")] {
            let (name, from) = (name.to_owned(), CloneSource::Vm(site.cluster.vm(vm)));
            site.set_up(
                StorageCommand::TemplateCreate { name, note: String::new(), from, domain: None, seal: false }.into(),
            );
        }
        site.add_domain(SAN, "san");
        site.set_up(blank_disk("scratch", MIB, SAN));
        site.set_up(blank_disk("ledger", SECRET_BYTES, SAN));
        site.set_up(define("ledger", OTHER, "ledger"));
        site
    }

    pub(crate) fn add_domain(&mut self, domain: DomainId, name: &str) {
        let location = DomainPlace::Shared { path: format!("/srv/{name}") };
        let add = StorageCommand::DomainAdd { domain, name: name.to_owned(), location, secret: None, generation: 1 };
        self.cluster.root(add.into()).expect("a new domain");
        self.set_up(StorageCommand::DomainImportRecords { domain, items: Vec::new() }.into());
    }

    pub(crate) fn state(&self) -> State {
        self.cluster.fold.state.clone()
    }

    /// Creates a local user with one role, and returns them as the actor of their token.
    pub(crate) fn user(&mut self, name: &str, role: UserRole, scope: Scope) -> Actor {
        let (user, secret_hash) = (account(name), Fingerprint::compute(name.as_bytes()).0);
        let change = UserChange { password: Some(Sealed::default()), ..UserChange::default() };
        for command in [
            Command::UserSet { user: user.clone(), change },
            Command::RoleSet { principal: Principal::User(user.clone()), scope, role: Some(role) },
            Command::UserTokenCreate { user: user.clone(), secret_hash, ttl_ms: 3_600_000, note: String::new() },
        ] {
            self.cluster.root(command).expect("root manages users");
        }
        Actor::User { name: user, token: Some(TokenId(self.cluster.fold.head.seq.0)), address: None }
    }

    #[track_caller]
    pub(crate) fn set_up(&mut self, command: Command) {
        self.root(command).expect("a valid command of root");
    }

    pub(crate) fn root(&mut self, command: Command) -> Result<CommandResponse, Rejection> {
        self.submit(&Actor::Root(HostId(1)), command)
    }

    /// Submits a command, and runs all resulting work to completion.
    pub(crate) fn submit(&mut self, actor: &Actor, command: Command) -> Result<CommandResponse, Rejection> {
        let result = self.cluster.submit(actor.clone(), HostId(1), command)?;
        for _ in 0..100 {
            let before = self.cluster.fold.head.seq;
            self.run_duties();
            self.run_guests();
            self.run_jobs();
            if self.cluster.fold.head.seq == before {
                return Ok(result);
            }
        }
        panic!("the site does not become idle: {:?}", self.state().jobs.values().collect::<Vec<_>>());
    }

    /// Runs leader tasks and guests, and leaves the jobs that they create unfinished.
    pub(crate) fn run_without_jobs(&mut self) {
        for _ in 0..10 {
            self.run_duties();
            self.run_guests();
        }
    }

    fn run_duties(&mut self) {
        let state = self.state();
        for command in planner::pending_commands(&state, HostId(1))
            .into_iter()
            .chain(background_tasks::pending_commands(&state, self.cluster.clock_ms))
        {
            let _ = self.cluster.duty(command);
        }
    }

    fn run_guests(&mut self) {
        let state = self.state();
        for (id, vm) in state.vms.iter() {
            let Some(permit) = vm.permit else { continue };
            if vm.desired != Desired::Running {
                self.cluster.exit(&vm.name, ExitReason::GuestPoweredOff);
            } else if vm.observed.is_none() {
                let report = self.cluster.report(permit.host);
                let up = Command::ReportVmStatus { report, vm: *id, epoch: permit.epoch, status: GuestStatus::Up };
                self.cluster.submit(Actor::Host(permit.host), permit.host, up).expect("the host runs the guest");
            }
        }
    }

    fn run_jobs(&mut self) {
        let state = self.state();
        for (id, job) in state.jobs.iter() {
            if let Some(host) = state.worker_host(job) {
                self.report(host, StorageReport::RequestAttempt { job: *id });
            }
        }
        let state = self.state();
        for (token, attempt) in state.attempts.iter() {
            let outcome = Outcome::Done { sizes: Default::default(), frozen: false };
            self.report(attempt.host, StorageReport::Ended { attempt_id: *token, outcome });
        }
    }

    fn report(&mut self, host: HostId, report: StorageReport) {
        let _ = self.cluster.submit(Actor::Host(host), host, StorageCommand::Report { host, report }.into());
    }
}
