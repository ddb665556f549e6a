//! Live migration of a VM whose disk is on local storage.

use statemachine::command::{Actor, CloneSource, Command, StorageCommand, StorageReport, VmChange, VmSpecChange};
use statemachine::ids::{HostId, MigrationId, Seq, VmId};
use statemachine::state::{Disk, ExitReason, MigrationPolicy};
use statemachine::storage::{DomainId, DomainPlace, JobId, MIB, MirrorPhase, Outcome, VolumeId};
use uuid::Uuid;

use super::Checked;
use super::rules::{assert_rejected, snapshot};
use super::site::{NAS, Site, new_disk};
use crate::cluster::Cluster;

const OLD: DomainId = DomainId(Uuid::from_u128(11));
const NEW: DomainId = DomainId(Uuid::from_u128(12));

/// The VM `app` is a thin clone with two snapshots, and runs on the host of `OLD`.
struct Scenario {
    site: Site,
    vm: VmId,
    source: HostId,
    target: HostId,
}

impl Scenario {
    fn new() -> Scenario {
        let mut site = Site::new();
        let (source, target) = (site.cluster.host(1), site.cluster.host(2));
        for (domain, host, name) in [(OLD, source, "old"), (NEW, target, "new")] {
            let location = DomainPlace::Local { host, path: "/srv/own".to_owned() };
            let add =
                StorageCommand::DomainAdd { domain, name: name.to_owned(), location, secret: None, generation: 1 };
            site.submit(Actor::Root(host), host, add.into()).unwrap();
            site.ok(StorageCommand::DomainImportRecords { domain, items: Vec::new() });
        }
        site.ok(new_disk("golden", OLD, MIB));
        site.ok(Cluster::define_on_disk("golden", "disk:golden", false));
        let (name, note, from) = ("base".to_owned(), String::new(), CloneSource::Vm(site.cluster.vm("golden")));
        site.ok(StorageCommand::TemplateCreate { name, note, from, domain: Some(OLD), seal: false });
        let from = CloneSource::Template(*site.state().templates.iter().next().unwrap().0);
        let change = Box::default();
        site.ok(StorageCommand::VmClone { name: "app".to_owned(), from, full: false, domain: Some(OLD), change });
        let vm = site.cluster.vm("app");
        site.ok(Command::VmStart { vm, host: None });
        for block in 0..2 {
            site.write(vm, block, 7).unwrap();
            site.ok(snapshot(&site, "app"));
        }
        site.write(vm, 2, 7).unwrap();
        Scenario { site, vm, source, target }
    }

    /// Starts the migration and the target's attempt.
    fn begin(&mut self) -> (JobId, Seq) {
        let job = JobId(self.site.user(Command::VmMigrate { vm: self.vm, host: None }).unwrap().0);
        assert_eq!(self.site.take(self.source, job), None, "the target writes the copies");
        (job, self.site.take(self.target, job).unwrap())
    }

    fn finish_copy(&mut self, attempt_id: Seq) {
        self.site.report(self.target, StorageReport::Synchronized { attempt_id }).unwrap();
        assert_eq!(self.site.state().mirror_phase(self.vm), Some(MirrorPhase::Synchronized));
        while self.site.workers.contains_key(&attempt_id) {
            self.site.work(attempt_id, false);
        }
    }

    fn commit(&mut self, job: JobId) -> Checked<Seq> {
        let (report, vm, migration) = (self.site.cluster.report(self.target), self.vm, MigrationId(job.0));
        self.site.submit(
            Actor::Host(self.target),
            self.target,
            Command::ReportMigrationLoaded { report, vm, migration },
        )
    }

    fn volumes_on(&self, domain: DomainId) -> Vec<VolumeId> {
        self.site.state().volumes.iter().filter(|(_, it)| it.domain == domain).map(|(id, _)| *id).collect()
    }
}

#[test]
fn the_disk_and_its_snapshots_change_domain_with_the_commit_and_not_before() {
    let mut scenario = Scenario::new();
    let before = scenario.volumes_on(OLD);
    let (job, token) = scenario.begin();
    assert!(scenario.commit(job).unwrap_err().contains("last writes"));
    scenario.finish_copy(token);
    assert_eq!(scenario.site.take(scenario.target, job), None, "there is no second attempt");
    let disk = super::oracle::disk_of(&scenario.site.state().vms.get(&scenario.vm).unwrap().spec);
    assert_eq!(scenario.site.state().domains_of_disks([disk].into_iter()), [OLD].into());
    scenario.commit(job).unwrap();
    // The oracle compares the content of the disk and of each snapshot.
    scenario.site.settle().unwrap();
    let state = scenario.site.state();
    assert_eq!(
        (scenario.site.cluster.permit("app").host, state.ended_jobs.get(&job).unwrap().failure.clone()),
        (scenario.target, None)
    );
    assert_eq!(state.domains_of_disks([disk].into_iter()), [NEW].into());
    assert!(state.split_disks().is_empty());
    assert_eq!((before.len(), scenario.volumes_on(OLD).len()), (5, 2), "the template and its original stay");
}

#[test]
fn whatever_ends_the_job_or_the_migration_ends_both_and_leaves_no_copy() {
    type Ending = fn(&mut Scenario, JobId, Seq);
    let endings: [Ending; 6] = [
        |it, job, _| _ = it.site.user(StorageCommand::JobCancel { job }).unwrap(),
        |it, _, _| _ = it.site.user(Command::VmCancelMigration { vm: it.vm }).unwrap(),
        |it, _, token| it.site.end(token, Outcome::Interrupted),
        |it, _, token| it.site.end(token, Outcome::Failed("an I/O error".to_owned())),
        |it, _, token| {
            it.finish_copy(token);
            it.site.user(Command::HostMaintenance { host: it.target }).unwrap();
        },
        |it, _, _| {
            let (report, vm, epoch) = (it.site.cluster.report(it.source), it.vm, it.site.cluster.permit("app").epoch);
            let (reason, detail) = (ExitReason::GuestPoweredOff, String::new());
            let exited = Command::ReportVmExited { report, vm, epoch, reason, detail };
            it.site.submit(Actor::Host(it.source), it.source, exited).unwrap();
        },
    ];
    for (number, end) in endings.into_iter().enumerate() {
        let mut scenario = Scenario::new();
        let before = scenario.volumes_on(OLD);
        let (job, token) = scenario.begin();
        scenario.site.work(token, false);
        end(&mut scenario, job, token);
        let state = scenario.site.state();
        assert!(
            state.active_migration(scenario.vm).is_none() && state.ended_jobs.get(&job).unwrap().failure.is_some(),
            "{number}"
        );
        assert!(scenario.commit(job).is_err(), "{number}");
        scenario.site.settle().unwrap();
        assert_eq!((scenario.volumes_on(OLD), scenario.volumes_on(NEW)), (before, Vec::new()), "{number}");
    }
}

#[test]
fn disks_are_copied_only_at_a_users_request_and_only_to_a_host_with_a_local_domain() {
    let Scenario { mut site, vm, source, .. } = Scenario::new();
    let host = Some(site.cluster.host(0));
    assert_rejected(&mut site, Command::VmMigrate { vm, host }, "quorate storage create");
    site.ok(Command::HostMaintenance { host: source });
    site.leader_task(Command::VmMigrate { vm, host: None });
    assert!(site.state().active_migration(vm).is_none());
    site.user(Command::VmMigrate { vm, host: None }).unwrap();
    assert_eq!(site.state().mirror_phase(vm), Some(MirrorPhase::Copying));
}

#[test]
fn queued_moves_cannot_leave_the_disks_of_one_vm_on_two_hosts() {
    let Scenario { mut site, .. } = Scenario::new();
    let disks = ["a", "b"].map(|name| {
        site.ok(new_disk(name, NAS, MIB));
        Disk::raw(name, &format!("disk:{name}"))
    });
    site.ok(Cluster::define_with_disks("two", disks.to_vec()));
    let [a, b] = ["a", "b"].map(|name| site.state().find_disk(name).unwrap());
    site.user(StorageCommand::DiskMove { disk: a, domain: OLD }).unwrap();
    assert_rejected(&mut site, StorageCommand::DiskMove { disk: b, domain: NEW }, "local to another host");
    site.ok(StorageCommand::DiskMove { disk: b, domain: OLD });
}

#[test]
fn a_changed_bandwidth_applies_to_a_guest_that_runs() {
    let Scenario { mut site, vm, .. } = Scenario::new();
    let migration = Some(MigrationPolicy { mib_per_second: Some(7), ..MigrationPolicy::default() });
    let spec = VmSpecChange { migration, ..VmSpecChange::default() };
    site.ok(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } });
    let state = site.state();
    assert_eq!(state.migration_policy(state.vms.get(&vm).unwrap()).mib_per_second, Some(7));
}
