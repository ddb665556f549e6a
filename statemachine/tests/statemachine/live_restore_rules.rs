//! Live restores and restore drills, on a site whose hosts report what each test chooses.

use std::collections::BTreeMap;

use statemachine::backup::{BackupSchedule, BackupTiming, DrillCheck, DrillSchedule, Maintenance};
use statemachine::command::{
    Actor, BackupCommand, CloneSource, Command, DrillReport, InventoryCommand, RestoreParams, RestoreTarget, SavedDisk,
    SavedVm, StorageCommand, StorageReport,
};
use statemachine::ids::{DiskId, HostId, JobId, VmId, VolumeId};
use statemachine::quota::{self, Quota};
use statemachine::rejection::Rejection;
use statemachine::state::{Desired, Disk, ExitReason, Nic, RunStrategy, VmSpec};
use statemachine::storage::{
    Allocation, DiskContent, DomainMetadata, DomainPhase, DomainRecord, MIB, Outcome, exclusive_disks_of,
};

use crate::backup_rules::{finish_all, plan, set_schedule, site, start};
use crate::escalation::site::{NAS, Site, blank_disk, change, clone_vm, plug, restore, set_phase, snapshot};
use crate::samples::backup::{schedule, stored};

const DAY_MS: u64 = 24 * 3_600_000;

fn spec(site: &Site, vm: VmId) -> VmSpec {
    VmSpec::clone(&site.state().vms.get(&vm).unwrap().spec)
}

fn saved(site: &Site, vm: VmId) -> SavedVm {
    let disk = SavedDisk { bytes: MIB, allocation: Allocation::Thin, ..SavedDisk::default() };
    SavedVm {
        replica: Default::default(),
        cluster: "Default".to_owned(),
        run_strategy: RunStrategy::Always,
        spec: spec(site, vm),
        metadata: Default::default(),
        scheduling: Default::default(),
        disks: exclusive_disks_of(&spec(site, vm)).map(|id| (id, disk.clone())).collect(),
    }
}

fn root(site: &Site, vm: VmId) -> DiskId {
    exclusive_disks_of(&spec(site, vm)).next().unwrap()
}

fn chain(site: &Site, vm: VmId) -> Vec<VolumeId> {
    site.state().chain_of_disk(root(site, vm)).unwrap().iter().map(|(id, _)| *id).collect()
}

fn host_of(site: &Site, vm: VmId) -> HostId {
    site.state().vms.get(&vm).unwrap().permit.expect("the VM runs").host
}

#[track_caller]
fn rejects(site: &mut Site, command: impl Into<Command>, expected: &str) {
    let why = site.cluster.root(command.into()).unwrap_err().to_string();
    assert!(why.contains(expected), "{why}");
}

fn restore_live(site: &Site, target: RestoreTarget) -> Command {
    let vm = saved(site, site.cluster.vm("db"));
    BackupCommand::RestoreLive(Box::new(RestoreParams {
        repository: "vault".to_owned(),
        backup: stored(1).id,
        vm,
        target,
    }))
    .into()
}

/// Begins the job's next step, and ends it if there is an outcome.
fn step(site: &mut Site, job: JobId, outcome: Option<Outcome>) {
    let host = site.state().worker_host(site.state().jobs.get(&job).unwrap()).unwrap();
    let mut report = |report| {
        site.cluster.submit(Actor::Host(host), host, StorageCommand::Report { host, report }.into()).unwrap().seq
    };
    let attempt_id = report(StorageReport::RequestAttempt { job });
    if let Some(outcome) = outcome {
        report(StorageReport::Ended { attempt_id, outcome });
    }
    site.run_without_jobs();
}

fn done() -> Option<Outcome> {
    Some(Outcome::Done { sizes: [].into(), frozen: false })
}

/// A copy of `db` that runs on its overlay.
fn running_from_backup(site: &mut Site) -> (VmId, JobId) {
    let command = restore_live(
        site,
        RestoreTarget::NewVm { name: "live".to_owned(), is_copy: true, cluster: None, domain: None },
    );
    let job = JobId(site.cluster.root(command).unwrap().seq.0);
    step(site, job, done());
    (site.cluster.vm("live"), job)
}

#[test]
fn a_failed_or_canceled_copy_keeps_the_overlay_and_its_backup() {
    let mut site = site();
    let (vm, job) = running_from_backup(&mut site);
    let (before, host, disk) = (chain(&site, vm), host_of(&site, vm), root(&site, vm));
    step(&mut site, job, Some(Outcome::Failed("unreachable".to_owned())));
    assert_eq!(site.state().jobs.get(&job).unwrap().last_error.as_deref(), Some("unreachable"));
    site.set_up(StorageCommand::JobCancel { job }.into());
    assert_eq!((chain(&site, vm), host_of(&site, vm)), (before, host));

    for command in [
        snapshot(vm, "early"),
        clone_vm("clone", CloneSource::Vm(vm), Default::default()),
        Command::VmMigrate { vm, host: None },
        StorageCommand::DiskResize { disk, bytes: 2 * MIB }.into(),
        BackupCommand::Create { vm, repository: "vault".to_owned(), schedule: None }.into(),
    ] {
        rejects(&mut site, command, "quorate backup resume live");
    }
    let delete = BackupCommand::Delete { repository: "vault".to_owned(), backup: stored(1).id };
    rejects(&mut site, delete.clone(), "a live restore uses this backup");
    rejects(&mut site, BackupCommand::RepositoryRemove { name: "vault".to_owned() }, "a live restore uses it");
    assert!(site.state().is_retention_suspended("vault"));

    site.set_up(BackupCommand::RestoreResume { vm }.into());
    assert_eq!((chain(&site, vm).len(), site.state().is_retention_suspended("vault")), (1, false));
    site.set_up(delete.into());
}

#[test]
fn the_guest_of_a_fenced_host_restarts_on_its_overlay_before_the_copy_is_complete() {
    let mut site = site();
    let (vm, job) = running_from_backup(&mut site);
    // The harness submits commands through the first host.
    site.cluster.exit("live", ExitReason::Lost);
    let host = site.cluster.host(2);
    site.cluster.root(Command::VmStart { vm, host: Some(host) }).unwrap();
    let before = chain(&site, vm);
    step(&mut site, job, None);
    site.cluster.duty(Command::HostSuspect { host }).unwrap();
    site.cluster.duty(Command::HostLost { host }).unwrap();
    site.cluster.root(Command::HostConfirmOff { host }).unwrap();
    site.run_without_jobs();
    assert_ne!(host_of(&site, vm), host);
    assert_eq!(chain(&site, vm), before);

    step(&mut site, job, done());
    step(&mut site, job, done());
    let (after, state) = (chain(&site, vm), site.state());
    assert_eq!((after[0], state.backing_backup(root(&site, vm))), (before[0], None));
    let stale: Vec<_> = state.attempts.values().filter(|it| it.fenced).flat_map(|it| it.written_volumes()).collect();
    assert!(stale.len() == 1 && !after.contains(&stale[0]));
}

#[test]
fn a_live_overwrite_that_cannot_mount_its_backup_changes_and_starts_nothing() {
    let mut site = site();
    let vm = site.cluster.vm("db");
    let (before, command) = (chain(&site, vm), restore_live(&site, RestoreTarget::Disks { vm, devices: Vec::new() }));
    let job = JobId(site.cluster.root(command.clone()).unwrap().seq.0);
    step(&mut site, job, Some(Outcome::Failed("cannot mount".to_owned())));
    let maintenance = Maintenance { verify: None, expire: true, prune: false };
    site.set_up(BackupCommand::Maintain { repository: "vault".to_owned(), maintenance }.into());
    assert_eq!((chain(&site, vm), site.state().backup_volumes.len()), (before, 0));
    assert_ne!(site.state().vms.get(&vm).unwrap().desired, Desired::Running);
    rejects(&mut site, command, "its maintenance may remove this backup");
}

/// `db` with a second disk and UEFI variables.
fn site_with_three_disks() -> (Site, VmId) {
    let mut site = site();
    let vm = site.cluster.vm("db");
    for name in ["data", "vars"] {
        site.set_up(blank_disk(name, MIB, NAS));
    }
    site.set_up(change(vm, plug("data", false)));
    let variables = site.state().find_disk("vars").unwrap();
    let (mut known, mut disk) =
        (site.state().vms.get(&vm).unwrap().clone(), site.state().disks.get(&variables).unwrap().clone());
    known.spec = VmSpec { uefi_variables: Some(variables.path()), ..spec(&site, vm) }.into();
    disk.content = DiskContent::Variables;
    site.cluster.fold.state.vms.insert(vm, known);
    site.cluster.fold.state.disks.insert(variables, disk);
    (site, vm)
}

fn tops(site: &Site, vm: VmId) -> BTreeMap<DiskId, VolumeId> {
    exclusive_disks_of(&spec(site, vm))
        .map(|disk| (disk, site.state().disks.get(&disk).unwrap().top.unwrap()))
        .collect()
}

/// Returns when the guest runs on its overlays.
fn overwrite_live(site: &mut Site, vm: VmId, devices: &[&str]) -> JobId {
    let target = RestoreTarget::Disks { vm, devices: devices.iter().map(ToString::to_string).collect() };
    let job = JobId(site.cluster.root(restore_live(site, target)).unwrap().seq.0);
    step(site, job, done());
    job
}

fn power_off(site: &mut Site, vm: VmId) {
    site.set_up(Command::VmStop { vm, mode: statemachine::state::StopMode::PowerOff });
}

fn snapshot_names(site: &Site, vm: VmId) -> Vec<String> {
    site.state().snapshots_of(vm).iter().map(|(_, it)| it.name.clone()).collect()
}

#[test]
fn a_live_overwrite_keeps_all_old_disks_until_the_last_one_is_copied() {
    let (mut site, vm) = site_with_three_disks();
    let old = tops(&site, vm);
    let remaining = |site: &Site| old.values().filter(|id| site.state().volumes.contains(id)).count();
    let job = overwrite_live(&mut site, vm, &[]);
    for outcome in [done(), done(), Some(Outcome::Interrupted), Some(Outcome::Failed("damaged".to_owned()))] {
        step(&mut site, job, outcome);
    }
    site.set_up(StorageCommand::JobCancel { job }.into());
    assert_eq!((site.state().live_restore_disks().count(), remaining(&site)), (1, 3));

    site.set_up(BackupCommand::RestoreResume { vm }.into());
    assert_eq!((remaining(&site), snapshot_names(&site, vm).len()), (0, 0));
}

#[test]
fn the_fallback_snapshot_returns_the_overwritten_disks_and_releases_the_backup() {
    for (devices, count) in [(&[][..], 3), (&["extra"][..], 1)] {
        let (mut site, vm) = site_with_three_disks();
        let old = tops(&site, vm);
        let job = overwrite_live(&mut site, vm, devices);
        site.set_up(StorageCommand::JobCancel { job }.into());
        power_off(&mut site, vm);
        let again = restore_live(&site, RestoreTarget::Disks { vm, devices: Vec::new() });
        rejects(&mut site, again, "its last live restore is not complete");

        let state = site.state();
        let kept = &state.snapshots_of(vm)[0].1.volumes;
        assert!(kept.len() == count && kept.iter().all(|(disk, volume)| old[disk] == *volume));
        let name = format!("before-restore-{job}");
        site.set_up(restore(&site, "db", &name));
        let state = site.state();
        for disk in ["db", "data"].map(|name| state.find_disk(name).unwrap()) {
            assert_eq!(state.chain_of_disk(disk).unwrap().last().unwrap().0, old[&disk]);
        }
        assert!(state.backup_volumes.is_empty());

        // A later restore deletes only its own snapshot.
        site.set_up(restore_live(&site, RestoreTarget::Disks { vm, devices: Vec::new() }));
        assert_eq!(snapshot_names(&site, vm), [name]);
    }
}

#[test]
fn a_live_restore_that_overwrites_nothing_or_only_the_variables_leaves_no_snapshot() {
    let (mut site, vm) = site_with_three_disks();
    overwrite_live(&mut site, vm, &["efivars"]);
    assert_eq!(snapshot_names(&site, vm).len(), 0);
    let mut site = self::site();
    let (copy, _) = running_from_backup(&mut site);
    assert_eq!(snapshot_names(&site, copy).len(), 0);
}

#[test]
fn the_quota_must_cover_the_fallback_snapshot() {
    let mut site = site();
    let (vm, cluster) = (site.cluster.vm("db"), crate::escalation::site::DEFAULT);
    let used = quota::usage(&site.state(), [cluster])[&cluster].storage_bytes;
    let quota = Quota { storage_bytes: Some(used), ..Quota::default() };
    site.set_up(InventoryCommand::QuotaSet { cluster, quota }.into());
    let command = restore_live(&site, RestoreTarget::Disks { vm, devices: Vec::new() });
    assert!(matches!(site.cluster.root(command), Err(Rejection::QuotaExceeded { .. })));
}

#[test]
fn an_unfinished_live_restore_keeps_its_domain_attached_until_the_vm_is_deleted() {
    let mut site = site();
    let (vm, job) = running_from_backup(&mut site);
    site.set_up(StorageCommand::JobCancel { job }.into());
    site.set_up(Command::VmStop { vm, mode: statemachine::state::StopMode::PowerOff });
    rejects(&mut site, set_phase(NAS, DomainPhase::Detached), "its live restore is not complete");
    site.set_up(Command::VmDelete { vm });
    assert_eq!(site.state().backup_volumes.len(), 0);
    site.set_up(set_phase(NAS, DomainPhase::Detached));
}

fn report(site: &mut Site, vm: VmId, report: DrillReport) -> Result<(), Rejection> {
    let drill = site.state().drills.get(&vm).unwrap().clone();
    let host = drill.reporting_host(&site.state()).unwrap();
    site.cluster
        .submit(Actor::Host(host), host, BackupCommand::DrillReport { host, vm, drill: drill.id, report }.into())
        .map(drop)
}

/// Lets the hosts and the leader finish their work.
fn settle(site: &mut Site) {
    site.set_up(set_phase(NAS, DomainPhase::Active));
    plan(site);
}

fn ordered_drill() -> (Site, VmId, Box<SavedVm>) {
    let mut site = site();
    let vm = site.cluster.vm("db");
    let create = BackupCommand::DrillCreate { vm, repository: None, backup: None, check: DrillCheck::default() };
    rejects(&mut site, create.clone(), "no current backup");
    start(&mut site, vm);
    finish_all(&mut site, false);
    site.set_up(create.into());
    let saved = Box::new(saved(&site, vm));
    (site, vm, saved)
}

#[test]
fn the_guest_of_a_drill_is_isolated_and_stays_so() {
    let (mut site, vm, mut saved) = ordered_drill();
    let original = (site.state().vms.get(&vm).cloned(), chain(&site, vm));
    saved.spec.nics.push(Nic::new("eth0", "br0"));
    saved.spec.highly_available = true;
    saved.spec.disks.extend([
        Disk::raw("host", "/dev/sdb"),
        Disk { shareable: true, ..Disk::raw("shared", &root(&site, site.cluster.vm("web")).path()) },
        Disk { read_only: true, ..Disk::raw("original", &root(&site, vm).path()) },
    ]);
    let mut huge = saved.clone();
    huge.spec.memory_mib = 1 << 19;
    assert!(matches!(report(&mut site, vm, DrillReport::Definition(huge)), Err(Rejection::NoHostFits { .. })));
    report(&mut site, vm, DrillReport::Definition(saved)).unwrap();
    settle(&mut site);

    let state = site.state();
    let guest = state.drills.get(&vm).unwrap().temporary_vm.unwrap();
    let running = state.vms.get(&guest).unwrap().granted_spec.clone().unwrap();
    assert_eq!((running.disks.len(), running.nics.len(), running.highly_available), (1, 0, false));
    assert!(chain(&site, guest).iter().all(|volume| !original.1.contains(volume)));
    assert_eq!((state.vms.get(&vm).cloned(), chain(&site, vm)), original);
    assert!(!schedule(BackupTiming::Every { minutes: 60 }).selects(&state, guest));
    assert!(!state.is_retention_suspended("vault"));
    let items = DomainMetadata::from_state(&state, NAS).unwrap().items;
    assert!(!items.iter().any(|item| matches!(item, DomainRecord::Vm { id, .. } if *id == guest)));
    for command in [
        change(guest, plug("archive", false)),
        snapshot(guest, "kept"),
        Command::VmSuspend { vm: guest },
        BackupCommand::RestoreResume { vm: guest }.into(),
    ] {
        rejects(&mut site, command, "belongs to a restore drill");
    }
}

#[test]
fn a_drill_cleans_up_however_and_whenever_it_ends() {
    type Ending = fn(&mut Site, VmId);
    let endings: [(Ending, Option<&str>); 3] = [
        (|site, vm| site.set_up(BackupCommand::DrillCancel { vm }.into()), Some("it was canceled")),
        (|site, _| site.cluster.clock_ms += DAY_MS / 24, Some("no host reported a result in time")),
        (|site, vm| site.set_up(Command::VmDelete { vm }), None),
    ];
    for ((end, failure), phase) in endings.into_iter().flat_map(|it| (0..3).map(move |phase| (it, phase))) {
        let (mut site, vm, saved) = ordered_drill();
        let before = site.state();
        if phase > 0 {
            report(&mut site, vm, DrillReport::Definition(saved)).unwrap();
        }
        if phase > 1 {
            settle(&mut site);
        }
        end(&mut site, vm);
        plan(&mut site);
        let after = site.state();
        assert_eq!(after.last_drills.get(&vm).and_then(|it| it.failure.as_deref()), failure);
        assert!(after.drills.is_empty() && after.backup_volumes.is_empty(), "{failure:?} in phase {phase}");
        assert!(after.vms.iter().all(|(id, _)| before.vms.contains(id)));
        assert!(after.volumes.iter().all(|(id, _)| before.volumes.contains(id)));
    }
}

#[test]
fn scheduled_drills_run_one_at_a_time_and_a_failed_one_is_repeated_with_the_next_backup() {
    let mut site = site();
    let [web, db] = ["web", "db"].map(|name| site.cluster.vm(name));
    let drill = Some(DrillSchedule { interval_minutes: 7 * 24 * 60, check: DrillCheck::default() });
    let daily = schedule(BackupTiming::Every { minutes: 23 * 60 });
    set_schedule(&mut site, BackupSchedule { all: false, vms: [web, db].into(), drill, ..daily });
    let mut drilled = Vec::new();
    for day in 0..9 {
        finish_all(&mut site, false);
        while let Some(vm) = [web, db].into_iter().find(|vm| site.state().drills.contains(vm)) {
            assert_eq!(site.state().drills.len(), 1);
            let saved = Box::new(saved(&site, vm));
            report(&mut site, vm, DrillReport::Definition(saved)).unwrap();
            settle(&mut site);
            let failure = (vm == db && day == 0).then(|| "timeout".to_owned());
            report(&mut site, vm, DrillReport::Ended { failure, has_screenshot: false }).unwrap();
            settle(&mut site);
            drilled.push((vm, day));
        }
        site.cluster.clock_ms += DAY_MS + 60_000;
    }
    let days = |vm| drilled.iter().filter(|(it, _)| *it == vm).map(|(_, day)| *day).collect::<Vec<_>>();
    assert_eq!((days(web), days(db)), (vec![0, 7], vec![0, 1, 8]));
}

#[test]
fn a_thin_disk_is_restored_to_luns_that_are_smaller_than_the_disk() {
    use statemachine::storage::{BlockLayout, DomainPlace, Lun};

    for command in [BackupCommand::Restore, BackupCommand::RestoreLive] {
        let (mut site, domain, luns) = (site(), crate::escalation::site::SAN, vec!["/dev/mapper/a".to_owned()]);
        let location = DomainPlace::Block { luns: luns.clone(), iscsi: None };
        let add = StorageCommand::DomainAdd { domain, name: "san".to_owned(), location, secret: None, generation: 1 };
        let layout =
            BlockLayout { luns: vec![Lun { id: "a".to_owned(), start: 0, extents: 800 }], reserved: Vec::new() };
        site.cluster.root(add.into()).unwrap();
        site.cluster.root(StorageCommand::DomainSetLayout { domain, luns, layout }.into()).unwrap();
        site.set_up(StorageCommand::DomainImportRecords { domain, items: Vec::new() }.into());

        let mut vm = saved(&site, site.cluster.vm("db"));
        vm.disks.values_mut().for_each(|disk| disk.bytes = 1 << 40);
        let target =
            RestoreTarget::NewVm { name: "big".to_owned(), is_copy: true, cluster: None, domain: Some(domain) };
        let order = RestoreParams { repository: "vault".to_owned(), backup: stored(1).id, vm, target };
        site.set_up(command(Box::new(order)).into());
        let (state, layers) = (site.state(), chain(&site, site.cluster.vm("big")));
        let base = state.volumes.get(layers.last().unwrap()).unwrap();
        assert_eq!((base.allocation, base.bytes, base.domain), (Allocation::Thin, 1 << 40, domain));
    }
}
