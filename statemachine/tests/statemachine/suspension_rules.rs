//! Tests of suspend to disk: a suspended guest has no permit, and no guest resumes twice from one file (R1, R2, S2).

use statemachine::command::{Actor, Command, MachineChange, PlatformChange, VmChange, VmSpecChange};
use statemachine::ids::{HostId, MigrationId, VmId};
use statemachine::invariants;
use statemachine::rejection::Rejection;
use statemachine::state::{ExitReason, GuestStatus, RunStrategy, StopMode, SuspensionPhase};
use statemachine::view::VmStatus;

use crate::cluster::{Cluster, boot};

/// Three hosts, and a guest that is up on one of them.
struct Scenario {
    cluster: Cluster,
    vm: VmId,
    home: HostId,
}

impl Scenario {
    fn new(strategy: RunStrategy) -> Scenario {
        let mut cluster = Cluster::of(3);
        cluster.root(Cluster::define_on_disk("web", "/srv/web.raw", false)).expect("defined");
        let vm = cluster.vm("web");
        let change = VmChange { run_strategy: Some(strategy), ..VmChange::default() };
        cluster.root(Command::VmChange { vm, change }).expect("defined");
        cluster.start("web").expect("capacity");
        let home = cluster.permit("web").host;
        let mut scenario = Scenario { cluster, vm, home };
        scenario.report_status(GuestStatus::Up);
        scenario
    }

    /// A scenario whose guest is suspended.
    fn suspended(strategy: RunStrategy) -> Scenario {
        let mut scenario = Scenario::new(strategy);
        let suspension = scenario.suspend().expect("it is up");
        scenario.saved(suspension).expect("its own guest");
        scenario
    }

    fn at_home(&mut self, command: Command) -> Result<(), Rejection> {
        self.cluster.submit(Actor::Host(self.home), self.home, command).map(|_| ())
    }

    fn report_status(&mut self, status: GuestStatus) {
        let (report, vm, epoch) = (self.cluster.report(self.home), self.vm, self.cluster.permit("web").epoch);
        self.at_home(Command::ReportVmStatus { report, vm, epoch, status }).expect("its own guest");
    }

    fn report_exit(&mut self, reason: ExitReason) {
        let (report, vm, epoch) = (self.cluster.report(self.home), self.vm, self.cluster.permit("web").epoch);
        let detail = String::new();
        self.at_home(Command::ReportVmExited { report, vm, epoch, reason, detail }).expect("its own guest");
    }

    fn suspend(&mut self) -> Result<MigrationId, Rejection> {
        let command = Command::VmSuspend { vm: self.vm };
        self.cluster.root(command).map(|response| response.seq.into())
    }

    fn saved(&mut self, suspension: MigrationId) -> Result<(), Rejection> {
        let (report, vm) = (self.cluster.report(self.home), self.vm);
        self.at_home(Command::ReportVmSuspended { report, vm, suspension, bytes: 1 << 20 })
    }

    fn start(&mut self, host: Option<HostId>) -> Result<(), Rejection> {
        self.cluster.root(Command::VmStart { vm: self.vm, host }).map(|_| ())
    }

    fn stop(&mut self, mode: StopMode) -> Result<(), Rejection> {
        self.cluster.root(Command::VmStop { vm: self.vm, mode }).map(|_| ())
    }

    fn change_cdrom(&mut self, image: &str) -> Result<(), Rejection> {
        let machine = MachineChange::from_platform(PlatformChange {
            cdroms: Some(vec![image.to_owned()]),
            ..PlatformChange::default()
        });
        let spec = VmSpecChange { machine, ..VmSpecChange::default() };
        let change = VmChange { spec, ..VmChange::default() };
        self.cluster.root(Command::VmChange { vm: self.vm, change }).map(|_| ())
    }

    fn elsewhere(&self) -> HostId {
        (0..3).map(|index| self.cluster.host(index)).find(|host| *host != self.home).expect("three hosts")
    }

    fn phase(&self) -> Option<SuspensionPhase> {
        self.cluster.fold.state.suspensions.get(&self.vm).map(|suspension| suspension.phase.clone())
    }

    fn vms_at_home(&self) -> u32 {
        self.cluster.fold.state.hosts.get(&self.home).expect("a host").usage.vms
    }

    fn check(&self) {
        assert_eq!(invariants::check(&self.cluster.fold.state), []);
    }
}

#[test]
fn a_suspended_guest_has_no_permit_and_resumes_where_its_file_is() {
    let mut scenario = Scenario::new(RunStrategy::Always);
    let before = scenario.cluster.permit("web");
    let suspension = scenario.suspend().expect("it is up");
    assert_eq!(scenario.cluster.permit("web"), before, "it keeps its permit until the log records the outcome");
    assert_eq!(scenario.cluster.status("web"), VmStatus::SavingState);
    scenario.check();

    scenario.saved(suspension).expect("its own guest");
    assert_eq!(scenario.cluster.status("web"), VmStatus::Suspended);
    assert_eq!(scenario.vms_at_home(), 0, "it has no resources allocated");
    assert!(matches!(scenario.saved(suspension), Err(Rejection::StaleMigration { .. })), "a repeated report is stale");
    scenario.cluster.run_duties();
    assert_eq!(
        scenario.cluster.status("web"),
        VmStatus::Suspended,
        "it is not resumed automatically, although its run strategy was always"
    );
    scenario.check();

    let elsewhere = scenario.elsewhere();
    let error = scenario.start(Some(elsewhere)).expect_err("its file is not there").to_string();
    assert!(error.contains("resumes only there"), "{error}");
    scenario.start(None).expect("capacity");
    let permit = scenario.cluster.permit("web");
    assert_eq!(permit.host, scenario.home);
    assert!(permit.epoch > before.epoch);
    assert_eq!(scenario.cluster.status("web"), VmStatus::RestoringState);
    scenario.check();

    scenario.report_status(GuestStatus::Up);
    assert_eq!((scenario.cluster.status("web"), scenario.phase()), (VmStatus::Up, None));
    scenario.check();
}

/// A guest resumes only if its medium is available, so the medium can be changed while it is suspended, but not while
/// it is saving or resuming.
#[test]
fn a_suspended_guest_resumes_with_the_media_that_its_definition_names_by_then() {
    let mut scenario = Scenario::new(RunStrategy::Manual);
    scenario.change_cdrom("/a.iso").expect("its drive comes with the next start");
    scenario.report_exit(ExitReason::GuestPoweredOff);
    scenario.start(None).expect("capacity");
    scenario.home = scenario.cluster.permit("web").host;
    scenario.report_status(GuestStatus::Up);
    scenario.change_cdrom("/b.iso").expect("it runs");
    let suspension = scenario.suspend().expect("it is up");
    scenario.change_cdrom("/a.iso").expect_err("it is being suspended");
    scenario.saved(suspension).expect("its own guest");

    scenario.change_cdrom("/a.iso").expect("it is suspended");
    scenario.check();
    scenario.start(None).expect("capacity");
    let known = scenario.cluster.fold.state.vms.get(&scenario.vm).expect("defined");
    assert_eq!(known.granted_spec.as_ref().expect("it has a permit").cdroms, ["/a.iso"]);
    scenario.change_cdrom("/b.iso").expect_err("it is resuming");
    scenario.check();
}

#[test]
fn a_file_is_used_again_only_when_nothing_ran_from_it() {
    let mut scenario = Scenario::suspended(RunStrategy::Manual);
    scenario.start(None).expect("capacity");
    scenario.report_exit(ExitReason::StartFailed);
    assert_eq!(
        scenario.cluster.status("web"),
        VmStatus::Suspended,
        "the host could not; the file is as good as before"
    );
    scenario.check();

    for reason in [ExitReason::Lost, ExitReason::GuestFault, ExitReason::PoweredOff] {
        let mut scenario = Scenario::suspended(RunStrategy::Manual);
        scenario.start(None).expect("capacity");
        scenario.report_exit(reason);
        assert_eq!((scenario.cluster.status("web"), scenario.phase()), (VmStatus::Down, None), "{reason:?}");
        scenario.check();
    }

    let mut scenario = Scenario::suspended(RunStrategy::Manual);
    scenario.start(None).expect("capacity");
    let home = scenario.home;
    scenario.cluster.reboot(home, boot(77)).expect("it is back");
    assert_eq!(scenario.phase(), None, "whether it ran is not known");
    scenario.check();
}

#[test]
fn a_host_that_comes_back_without_the_guest_that_it_saved_has_no_file_of_it() {
    let mut scenario = Scenario::new(RunStrategy::Manual);
    let suspension = scenario.suspend().expect("it is up");
    let home = scenario.home;
    scenario.cluster.reboot(home, boot(77)).expect("it is back");
    assert_eq!(scenario.phase(), None);
    assert!(scenario.saved(suspension).is_err());
    scenario.check();
}

#[test]
fn a_suspended_guest_keeps_its_host_and_its_disks() {
    let mut scenario = Scenario::suspended(RunStrategy::Manual);
    scenario
        .cluster
        .root(Cluster::define_on_disk("thief", "/srv/web.raw", false))
        .expect("a definition may name the disk");
    let error = scenario.cluster.start("thief").expect_err("the suspended guest holds the disk");
    assert!(matches!(error, Rejection::DiskInUse { .. }), "{error}");

    let home = scenario.home;
    scenario.cluster.root(Command::HostMaintenance { host: home }).expect("a host");
    let error = scenario.cluster.root(Command::HostRemove { host: home }).expect_err("the file would go with it");
    assert!(error.to_string().contains("web is suspended on it"), "{error}");
    scenario.check();
}

#[test]
fn only_a_power_off_discards_the_saved_memory() {
    let mut scenario = Scenario::suspended(RunStrategy::Manual);
    let error = scenario.stop(StopMode::Shutdown).expect_err("a suspended guest cannot shut down").to_string();
    assert!(error.contains("quorate vm start web") && error.contains("--power-off"), "{error}");
    scenario.stop(StopMode::PowerOff).expect("meant");
    assert_eq!((scenario.cluster.status("web"), scenario.phase()), (VmStatus::Down, None));
    scenario.start(None).expect("a cold start");
    assert_eq!(scenario.phase(), None);
    scenario.check();

    let mut scenario = Scenario::new(RunStrategy::Manual);
    let suspension = scenario.suspend().expect("it is up");
    scenario.stop(StopMode::Shutdown).expect("it resumes in order to shut down");
    assert_eq!((scenario.cluster.status("web"), scenario.phase()), (VmStatus::PoweringDown, None));
    assert!(scenario.saved(suspension).is_err(), "too late");
    scenario.check();
}

#[test]
fn a_failed_resume_is_retried_until_the_vm_is_stopped() {
    let mut scenario = Scenario::suspended(RunStrategy::Always);
    scenario.start(None).expect("capacity");
    scenario.report_exit(ExitReason::StartFailed);
    assert_eq!(scenario.cluster.status("web"), VmStatus::WaitForLaunch, "it is to run always, since it was started");
    scenario.cluster.run_duties();
    assert_eq!(scenario.cluster.status("web"), VmStatus::RestoringState);
    let error = scenario.stop(StopMode::Shutdown).expect_err("a resuming guest cannot shut down").to_string();
    assert!(error.contains("resuming"), "{error}");
    scenario.report_exit(ExitReason::StartFailed);
    scenario.stop(StopMode::Shutdown).expect("it stays suspended");
    scenario.cluster.run_duties();
    assert_eq!(scenario.cluster.status("web"), VmStatus::Suspended, "what it was is kept");
    scenario.check();
}

#[test]
fn nothing_changes_about_a_guest_that_is_being_suspended() {
    let mut scenario = Scenario::new(RunStrategy::Manual);
    scenario.suspend().expect("it is up");
    let vm = scenario.vm;
    let meanwhile =
        [Command::VmMigrate { vm, host: None }, Command::VmReset { vm }, Command::VmPause { vm, paused: true }];
    for command in meanwhile {
        let error = scenario.cluster.root(command.clone()).expect_err("not now").to_string();
        assert!(error.contains("being suspended"), "{command:?}: {error}");
    }
    let (report, suspension) =
        (scenario.cluster.report(scenario.home), scenario.cluster.fold.state.suspensions.get(&vm));
    let suspension = suspension.expect("under way").id;
    let detail = "no space".to_owned();
    scenario.at_home(Command::ReportSuspensionFailed { report, vm, suspension, detail }).expect("its own guest");
    assert_eq!((scenario.cluster.status("web"), scenario.phase()), (VmStatus::Up, None), "it keeps running");
    scenario.check();
}

#[test]
fn only_a_guest_that_is_up_is_suspended() {
    let mut scenario = Scenario::new(RunStrategy::Manual);
    scenario.report_status(GuestStatus::PausedIo);
    assert!(scenario.suspend().is_err(), "an error holds it");
    scenario.report_status(GuestStatus::Up);
    let elsewhere = scenario.elsewhere();
    scenario.cluster.root(Command::VmMigrate { vm: scenario.vm, host: Some(elsewhere) }).expect("capacity");
    let error = scenario.suspend().expect_err("it is on its way").to_string();
    assert!(error.contains("cancel-migration"), "{error}");
    let mut scenario = Scenario::suspended(RunStrategy::Manual);
    scenario.suspend().expect("it does already");
    assert_eq!(scenario.cluster.status("web"), VmStatus::Suspended);
    scenario.check();
}

#[test]
fn a_suspended_vm_is_deleted_only_after_its_memory_is_discarded() {
    let mut scenario = Scenario::suspended(RunStrategy::Manual);
    let delete = Command::VmDelete { vm: scenario.vm };
    let error = scenario.cluster.root(delete.clone()).expect_err("it has saved memory").to_string();
    assert!(error.contains("it is suspended"), "{error}");
    scenario.stop(StopMode::PowerOff).expect("a power-off discards the memory");
    scenario.cluster.root(delete).expect("it is stopped");
}
