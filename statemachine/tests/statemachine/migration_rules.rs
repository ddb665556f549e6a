//! Tests of live migration: exactly one outcome for each id, and one host with the permit (R1, R2).

use statemachine::command::{Actor, Command};
use statemachine::ids::{Epoch, HostId, MigrationId, VmId};
use statemachine::invariants;
use statemachine::rejection::{Rejection, RejectionClass};
use statemachine::state::{
    ExitReason, GuestStatus, MigrationPhase, MigrationPolicy, MigrationProgress, RunStrategy, StopMode,
};
use statemachine::view::VmStatus;

use crate::cluster::{Cluster, boot};

/// Three hosts, and a guest that is up on one of them.
struct Scenario {
    cluster: Cluster,
    vm: VmId,
}

impl Scenario {
    fn new() -> Scenario {
        let mut cluster = Cluster::of(3);
        cluster.root(Cluster::define("web", 2, 512, RunStrategy::Always)).expect("defined");
        cluster.start("web").expect("capacity");
        let vm = cluster.vm("web");
        let mut scenario = Scenario { cluster, vm };
        scenario.report_status(GuestStatus::Up);
        scenario
    }

    fn source(&self) -> HostId {
        self.cluster.permit("web").host
    }

    /// A host that the guest is not on.
    fn other(&self, index: usize) -> HostId {
        let source = self.source();
        (0..3).map(|index| self.cluster.host(index)).filter(|host| *host != source).nth(index).expect("three hosts")
    }

    fn report_status(&mut self, status: GuestStatus) {
        let permit = self.cluster.permit("web");
        let report = self.cluster.report(permit.host);
        let command = Command::ReportVmStatus { report, vm: self.vm, epoch: permit.epoch, status };
        self.cluster.submit(Actor::Host(permit.host), permit.host, command).expect("its own guest");
    }

    fn migrate(&mut self, host: Option<HostId>) -> Result<MigrationId, Rejection> {
        let command = Command::VmMigrate { vm: self.vm, host };
        self.cluster.root(command).map(|response| response.seq.into())
    }

    fn loaded(&mut self, host: HostId, migration: MigrationId) -> Result<Epoch, Rejection> {
        let report = self.cluster.report(host);
        let command = Command::ReportMigrationLoaded { report, vm: self.vm, migration };
        self.cluster.submit(Actor::Host(host), host, command).map(|response| response.seq.into())
    }

    fn failed(&mut self, host: HostId, migration: MigrationId) -> Result<(), Rejection> {
        let report = self.cluster.report(host);
        let detail = "the stream broke".to_owned();
        let command = Command::ReportMigrationFailed { report, vm: self.vm, migration, detail };
        self.cluster.submit(Actor::Host(host), host, command).map(|_| ())
    }

    fn vms_on(&self, host: HostId) -> u32 {
        self.cluster.fold.state.hosts.get(&host).expect("a host").usage.vms
    }

    fn check(&self) {
        assert_eq!(invariants::check(&self.cluster.fold.state), []);
    }
}

#[test]
fn the_permit_moves_only_when_the_target_has_loaded_all_state() {
    let mut scenario = Scenario::new();
    let (source, before) = (scenario.source(), scenario.cluster.permit("web"));
    let target = scenario.other(1);
    let migration = scenario.migrate(Some(target)).expect("capacity");
    assert_eq!(scenario.cluster.permit("web"), before, "the source runs it");
    assert_eq!(scenario.cluster.status("web"), VmStatus::MigratingFrom);
    assert_eq!((scenario.vms_on(source), scenario.vms_on(target)), (1, 1), "allocated on both");
    scenario.check();

    let epoch = scenario.loaded(target, migration).expect("it holds everything");
    let permit = scenario.cluster.permit("web");
    assert_eq!((permit.host, permit.epoch, permit.boot), (target, epoch, boot(3)));
    assert!(permit.epoch > before.epoch, "R2: epochs rise");
    assert_eq!((scenario.vms_on(source), scenario.vms_on(target)), (0, 1));
    assert_eq!(scenario.cluster.status("web"), VmStatus::MigratingTo);
    scenario.check();

    // Late reports from the source change nothing.
    let report = scenario.cluster.report(source);
    let (vm, old) = (scenario.vm, before.epoch);
    let detail = String::new();
    let exited = Command::ReportVmExited { report, vm, epoch: old, reason: ExitReason::PoweredOff, detail };
    let late = scenario.cluster.submit(Actor::Host(source), source, exited).expect_err("its permit is over");
    assert_eq!(late.class(), RejectionClass::Stale);

    scenario.report_status(GuestStatus::Up);
    assert_eq!(scenario.cluster.status("web"), VmStatus::Up);
    assert!(scenario.cluster.fold.state.migrations.is_empty(), "it has arrived");
    scenario.check();
}

#[test]
fn a_guest_is_migrated_automatically_once_off_a_host_that_shuts_down() {
    let mut scenario = Scenario::new();
    let (source, vm) = (scenario.source(), scenario.vm);
    let away = || Command::VmMigrate { vm, host: None };
    let error = scenario.cluster.duty(away()).unwrap_err().to_string();
    assert!(error.contains("no reason to migrate it automatically"), "{error}");

    let boot = scenario.cluster.permit("web").boot;
    let shuts_down = Command::HostShutDown { host: source, boot };
    scenario.cluster.submit(Actor::Host(source), source, shuts_down).expect("its own end");
    let migration = MigrationId::from(scenario.cluster.duty(away()).expect("capacity").seq);
    let target = scenario.cluster.fold.state.active_migration(vm).expect("migrating").to;
    scenario.loaded(target, migration).expect("it holds everything");
    scenario.report_status(GuestStatus::Up);
    // The host that is shutting down has not seen the commit yet.
    let error = scenario.cluster.duty(away()).unwrap_err().to_string();
    assert!(error.contains("no reason to migrate it automatically"), "{error}");

    let policy = MigrationPolicy { automatic: Some(false), ..MigrationPolicy::default() };
    let cluster = scenario.cluster.fold.state.vms.get(&vm).expect("defined").cluster;
    scenario.cluster.root(Command::ClusterMigrationPolicy { cluster, policy }).expect("a policy");
    scenario.cluster.root(Command::HostMaintenance { host: target }).unwrap();
    let error = scenario.cluster.duty(away()).unwrap_err().to_string();
    assert!(error.contains("quorate vm migrate web"), "{error}");
    scenario.check();
}

#[test]
fn an_id_has_one_outcome() {
    let mut scenario = Scenario::new();
    let (source, target) = (scenario.source(), scenario.other(0));
    let first = scenario.migrate(Some(target)).expect("capacity");
    scenario.failed(source, first).expect("its own migration");
    let before = scenario.cluster.permit("web");
    let late = scenario.loaded(target, first).expect_err("aborted");
    assert!(matches!(late, Rejection::StaleMigration { .. }), "{late}");
    assert_eq!((scenario.cluster.permit("web"), scenario.vms_on(target)), (before, 0));
    assert_eq!(scenario.cluster.status("web"), VmStatus::Up);

    let second = scenario.migrate(Some(target)).expect("capacity");
    assert!(second > first);
    assert!(scenario.loaded(target, first).is_err(), "the report is about another attempt");
    scenario.loaded(target, second).expect("it holds everything");
    assert!(scenario.failed(source, second).is_err(), "committed");
    let vm = scenario.vm;
    assert!(scenario.cluster.root(Command::VmCancelMigration { vm }).is_err(), "it has arrived");
    scenario.check();
}

#[test]
fn only_the_target_boot_that_prepared_can_commit() {
    let mut scenario = Scenario::new();
    let (source, target, third) = (scenario.source(), scenario.other(0), scenario.other(1));
    let migration = scenario.migrate(Some(target)).expect("capacity");
    for host in [source, third] {
        let error = scenario.loaded(host, migration).expect_err("not its migration");
        assert_eq!(error.code(), "host-state");
    }
    scenario.cluster.reboot(target, boot(77)).expect("it is back");
    assert!(scenario.cluster.fold.state.migrations.is_empty(), "what it held is gone");
    assert!(scenario.loaded(target, migration).is_err());
    assert_eq!((scenario.source(), scenario.vms_on(target)), (source, 0));
    scenario.check();
}

#[test]
fn a_suspected_target_cannot_commit_and_an_unreachable_or_draining_one_aborts() {
    let mut scenario = Scenario::new();
    let (source, target) = (scenario.source(), scenario.other(0));
    let migration = scenario.migrate(Some(target)).expect("capacity");
    scenario.cluster.duty(Command::HostSuspect { host: target }).expect("silent");
    assert_eq!(scenario.loaded(target, migration).expect_err("suspected").code(), "host-state");
    scenario.cluster.duty(Command::HostRecover { host: target }).expect("heard");
    scenario.cluster.root(Command::HostMaintenance { host: target }).expect("accepted");
    assert!(scenario.cluster.fold.state.migrations.is_empty(), "the guest would stay paused forever");
    assert_eq!(scenario.loaded(target, migration).expect_err("draining").code(), "stale-migration");
    assert_eq!((scenario.source(), scenario.vms_on(target)), (source, 0));
    scenario.cluster.root(Command::HostActivate { host: target }).expect("accepted");
    scenario.migrate(Some(target)).expect("capacity");
    scenario.cluster.duty(Command::HostLost { host: target }).expect("silent");
    assert!(scenario.cluster.fold.state.migrations.is_empty());
    assert_eq!((scenario.source(), scenario.vms_on(target)), (source, 0));
    scenario.check();
}

#[test]
fn an_unreachable_source_does_not_block_the_commit() {
    let mut scenario = Scenario::new();
    let (source, target) = (scenario.source(), scenario.other(0));
    let migration = scenario.migrate(Some(target)).expect("capacity");
    scenario.cluster.duty(Command::HostSuspect { host: source }).expect("silent");
    scenario.cluster.duty(Command::HostLost { host: source }).expect("silent");
    scenario.loaded(target, migration).expect("the target has all state, and the source is paused");
    assert_eq!(scenario.source(), target);
    scenario.check();
}

#[test]
fn the_end_of_the_guest_or_of_its_host_ends_the_migration() {
    let mut scenario = Scenario::new();
    let (source, target) = (scenario.source(), scenario.other(0));
    let migration = scenario.migrate(Some(target)).expect("capacity");
    scenario.cluster.exit("web", ExitReason::GuestPoweredOff);
    assert!(scenario.loaded(target, migration).is_err(), "R2: its permit is released");
    assert_eq!((scenario.vms_on(source), scenario.vms_on(target)), (0, 0));
    scenario.check();

    let mut scenario = Scenario::new();
    let (source, target) = (scenario.source(), scenario.other(0));
    let migration = scenario.migrate(Some(target)).expect("capacity");
    scenario.cluster.reboot(source, boot(88)).expect("it is back");
    assert!(scenario.loaded(target, migration).is_err());
    assert_eq!((scenario.vms_on(source), scenario.vms_on(target)), (0, 0));
    scenario.check();
}

#[test]
fn stopping_and_cancelling_end_it_and_resetting_waits() {
    let mut scenario = Scenario::new();
    let (vm, target) = (scenario.vm, scenario.other(0));
    scenario.migrate(Some(target)).expect("capacity");
    assert!(scenario.cluster.root(Command::VmReset { vm }).is_err());
    scenario.cluster.root(Command::VmCancelMigration { vm }).expect("under way");
    assert_eq!((scenario.cluster.status("web"), scenario.vms_on(target)), (VmStatus::Up, 0));
    scenario.migrate(Some(target)).expect("capacity");
    scenario.cluster.root(Command::VmStop { vm, mode: StopMode::Shutdown }).expect("it runs");
    assert!(scenario.cluster.fold.state.migrations.is_empty());
    assert!(scenario.migrate(Some(target)).is_err(), "it is powering down");
    scenario.check();
}

#[test]
fn a_target_lost_after_the_commit_is_a_start_from_disk() {
    let mut scenario = Scenario::new();
    let target = scenario.other(0);
    let migration = scenario.migrate(Some(target)).expect("capacity");
    let epoch = scenario.loaded(target, migration).expect("it holds everything");
    let phase = scenario.cluster.fold.state.migrations.get(&scenario.vm).map(|migration| migration.phase);
    assert_eq!(phase, Some(MigrationPhase::Committed { epoch }));
    scenario.cluster.reboot(target, boot(99)).expect("it is back");
    assert!(scenario.cluster.fold.state.migrations.is_empty());
    assert_eq!(scenario.cluster.status("web"), VmStatus::WaitForLaunch);
    scenario.cluster.run_duties();
    assert!(scenario.cluster.permit("web").epoch > epoch);
    scenario.check();
}

#[test]
fn a_migration_needs_a_running_guest_and_one_other_target() {
    let mut scenario = Scenario::new();
    let source = scenario.source();
    let error = scenario.migrate(Some(source)).expect_err("it is there");
    assert!(error.to_string().contains("the guest already runs there"), "{error}");
    scenario.migrate(None).expect("the scheduler chooses");
    let head = scenario.cluster.fold.head;
    scenario.migrate(None).expect("a repeated request");
    assert_eq!(scenario.cluster.fold.head, head);
    let target = scenario.cluster.fold.state.migrations.get(&scenario.vm).expect("under way").to;
    let third = (0..3).map(|index| scenario.cluster.host(index)).find(|host| ![source, target].contains(host));
    assert_eq!(scenario.migrate(third).expect_err("a different target").code(), "vm-state");

    // A guest that is paused on an error, or is not up yet, cannot be migrated.
    for status in [GuestStatus::PausedIo, GuestStatus::PoweringUp, GuestStatus::PausedLease] {
        let mut scenario = Scenario::new();
        scenario.report_status(status);
        assert_eq!(scenario.migrate(None).expect_err("not up").code(), "vm-state");
    }
}

/// A cluster with three running guests on each host.
fn cluster_with_guests(hosts: usize) -> (Cluster, Vec<VmId>) {
    let mut cluster = Cluster::of(hosts as u16);
    let mut vms = Vec::new();
    for number in 0..3 * hosts {
        let name = format!("vm{number}");
        cluster.root(Cluster::define(&name, 1, 64, RunStrategy::Manual)).expect("defined");
        let (vm, host) = (cluster.vm(&name), cluster.host(number / 3));
        cluster.root(Command::VmStart { vm, host: Some(host) }).expect("capacity");
        let permit = cluster.permit(&name);
        let report = cluster.report(host);
        let up = Command::ReportVmStatus { report, vm, epoch: permit.epoch, status: GuestStatus::Up };
        cluster.submit(Actor::Host(host), host, up).expect("its own guest");
        vms.push(vm);
    }
    (cluster, vms)
}

#[test]
fn a_host_has_two_outgoing_and_two_incoming_migrations() {
    let (mut cluster, vms) = cluster_with_guests(4);
    let mut migrate = |vm: usize, to: usize| {
        let host = Some(cluster.host(to));
        cluster.root(Command::VmMigrate { vm: vms[vm], host })
    };
    migrate(0, 3).expect("first out of host 0");
    migrate(1, 3).expect("second out of host 0");
    assert_eq!(migrate(2, 2).expect_err("third out of host 0").code(), "migration-limit");
    let full = migrate(3, 3).expect_err("third into host 3");
    assert!(full.to_string().contains("2 guests are already migrating to it"), "{full}");
}

#[test]
fn a_cluster_has_five_migrations_or_one_for_each_host() {
    for (hosts, limit) in [(3, 5), (5, 5), (6, 6), (20, 20)] {
        let (mut cluster, vms) = cluster_with_guests(hosts);
        let mut started = 0;
        // Two guests of each host, to the next host, are within the limits of the hosts.
        for (number, vm) in vms.into_iter().enumerate().filter(|(number, _)| number % 3 < 2) {
            let host = Some(cluster.host((number / 3 + 1) % hosts));
            match cluster.root(Command::VmMigrate { vm, host }) {
                Ok(_) => started += 1,
                Err(error) => assert!(error.to_string().contains("cluster Default"), "{error}"),
            }
        }
        assert_eq!(started, limit, "with {hosts} hosts");
    }
}

#[test]
fn only_valid_progress_from_the_source_is_recorded() {
    let mut scenario = Scenario::new();
    let (vm, source, target) = (scenario.vm, scenario.source(), scenario.other(0));
    let migration = scenario.migrate(Some(target)).expect("capacity");
    let mut send_progress = |host: HostId, progress| {
        let report = scenario.cluster.report(host);
        let command = Command::ReportMigrationProgress { report, vm, migration, progress };
        scenario.cluster.submit(Actor::Host(host), host, command).map_err(|error| error.class())
    };
    let progress = MigrationProgress { round: 2, sent_bytes: 1 << 30, ..MigrationProgress::default() };
    send_progress(source, progress).expect("news");
    assert_eq!(send_progress(target, progress), Err(RejectionClass::Stale));
    let nonsense = MigrationProgress { throttle_percent: 101, ..progress };
    assert_eq!(send_progress(source, nonsense), Err(RejectionClass::Invalid));
    let known = scenario.cluster.fold.state.migrations.get(&vm).expect("under way").progress;
    assert_eq!(known, Some(progress));
}

#[test]
fn a_site_recovery_aborts_migrations() {
    let mut scenario = Scenario::new();
    let survivor = scenario.source();
    scenario.migrate(None).expect("capacity");
    let ca = statemachine::state::Fingerprint([4; 32]);
    let recover = Command::SiteRecover { generation: 1, ca };
    scenario.cluster.submit(Actor::LeaderTask(survivor), survivor, recover).expect("the last host");
    assert!(scenario.cluster.fold.state.migrations.is_empty());
    assert_eq!((scenario.source(), scenario.vms_on(survivor)), (survivor, 1));
    scenario.check();
}
