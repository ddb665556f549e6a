//! Tests of storage rules that the random simulation does not reach, one scenario each.

use statemachine::command::{Actor, Command, DomainChange, StorageCommand, StorageReport, VmChange, VmSpecChange};
use statemachine::ids::DataCenterId;
use statemachine::state::{Disk, Fingerprint};
use statemachine::storage::{
    CHAIN_MAX, DomainId, DomainMetadata, DomainPhase, DomainPlace, DomainStatus, GIB, JobId, MIB, SnapshotSchedule,
    Space, extents,
};

use super::site::{NAS, SAN, Site, add_domain, new_disk};
use crate::cluster::Cluster;

#[track_caller]
pub(super) fn assert_rejected(site: &mut Site, command: impl Into<Command>, expected: &str) {
    let error = site.user(command).expect_err(expected);
    assert!(error.contains(expected), "{error}");
}

pub(super) fn snapshot(site: &Site, vm: &str) -> StorageCommand {
    StorageCommand::SnapshotCreate { vm: site.cluster.vm(vm), name: None, note: String::new(), memory: false }
}

#[test]
fn a_schedule_keeps_its_newest_snapshots_and_all_manual_ones() {
    let mut site = Site::new();
    let vm = site.cluster.vm("web");
    site.ok(snapshot(&site, "web"));
    site.ok(StorageCommand::SnapshotSchedule { vm, schedule: Some(SnapshotSchedule { every_minutes: 60, keep: 2 }) });
    for _ in 0..8 {
        site.cluster.clock_ms += 30 * 60_000;
        site.settle().unwrap();
    }
    let hours: Vec<_> = site.state().snapshots_of(vm).iter().map(|(_, it)| it.at_ms / 3_600_000).collect();
    assert_eq!(hours, [0, 3, 4]);
}

#[test]
fn a_chain_at_its_length_limit_can_still_be_moved() {
    let mut site = Site::new();
    site.ok(Command::VmStart { vm: site.cluster.vm("web"), host: None });
    let (more, disk) = (snapshot(&site, "web"), site.state().find_disk("web").unwrap());
    (1..CHAIN_MAX).for_each(|_| site.ok(more.clone()));
    assert_rejected(&mut site, more, "quorate snapshot list web");
    site.ok(StorageCommand::DiskMove { disk, domain: SAN });
    assert_eq!(
        site.state().volumes.values().filter(|it| it.disk == disk).map(|it| it.domain).collect::<Vec<_>>(),
        [SAN; CHAIN_MAX]
    );
}

#[test]
fn a_host_without_a_domain_takes_no_guests_and_no_spm_unless_all_are_without_it() {
    let mut site = Site::new();
    let (spm, vm) = (site.state().metadata_owner(SAN).unwrap(), site.cluster.vm("web"));
    let lost = StorageReport::Reachability { domain: SAN, error: Some("no path".to_owned()) };
    site.report(spm, lost.clone()).and_then(|_| site.settle()).unwrap();
    assert_rejected(&mut site, Command::VmStart { vm, host: Some(spm) }, "no path");
    site.submit(Actor::Host(spm), spm, Command::SpmRelease { data_center: DataCenterId(1) }).unwrap();
    site.report(site.cluster.host(0), lost.clone()).and_then(|_| site.settle()).unwrap();
    assert_eq!(site.state().metadata_owner(NAS), Some(site.cluster.host(2)));
    for index in 0..3 {
        site.report(site.cluster.host(index), lost.clone()).unwrap();
    }
    let state = site.state();
    assert_eq!(state.domain_status(SAN, state.domains.get(&SAN).unwrap()), DomainStatus::Inactive);
    site.ok(Command::VmStart { vm, host: Some(spm) });
    assert_rejected(&mut site, new_disk("more", SAN, MIB), "Inactive");
}

#[test]
fn a_full_domain_makes_nothing_new_and_still_deletes() {
    let mut site = Site::new();
    let space = Space { total_bytes: 1000 * GIB, free_bytes: 4 * GIB };
    site.report(site.state().metadata_owner(NAS).unwrap(), StorageReport::Space { domain: NAS, space }).unwrap();
    assert_rejected(&mut site, new_disk("more", NAS, MIB), "4 GiB free");
    site.ok(Command::VmDelete { vm: site.cluster.vm("web") });
    assert!(site.state().volumes.values().all(|volume| volume.domain == SAN));
}

#[test]
fn a_thin_volume_grows_for_the_host_of_its_guest_alone_up_to_the_last_extent() {
    let mut site = Site::new();
    site.ok(new_disk("big", SAN, 500 * GIB));
    site.ok(Cluster::define_on_disk("big", "disk:big", false));
    let (home, other, state) = (site.cluster.host(2), site.cluster.host(1), site.state());
    site.ok(Command::VmStart { vm: site.cluster.vm("big"), host: Some(home) });
    let volume = state.chain_of_disk(state.find_disk("big").unwrap()).unwrap()[0].0;
    let mut grow = |host, bytes| {
        site.report(host, StorageReport::RequestExtend { volume, bytes })?;
        site.check().map(|()| extents::total_bytes(&site.state().volumes.get(&volume).unwrap().extents))
    };
    assert!(grow(other, 3 * GIB).is_err());
    assert_eq!([grow(home, 3 * GIB), grow(home, 3 * GIB)], [Ok(3 * GIB), Ok(3 * GIB)]);
    assert_eq!(grow(home, 200 * GIB), Ok(100 * GIB - extents::EXTENT_BYTES));
    assert!(grow(home, 200 * GIB).unwrap_err().contains("quorate storage extend san"));
}

#[test]
fn a_domain_in_use_stays_active_and_one_in_maintenance_starts_no_guest() {
    let mut site = Site::new();
    let change = DomainChange { phase: Some(DomainPhase::Maintenance), ..DomainChange::default() };
    let [web, db] = ["web", "db"].map(|name| Command::VmStart { vm: site.cluster.vm(name), host: None });
    site.ok(web);
    assert_rejected(
        &mut site,
        StorageCommand::DomainChange { domain: NAS, change: change.clone() },
        "quorate vm stop web",
    );
    assert_rejected(&mut site, StorageCommand::DomainRemove { domain: NAS, force: true }, "quorate vm stop web");
    site.ok(StorageCommand::DomainChange { domain: SAN, change });
    assert_rejected(&mut site, db, "quorate storage activate san");
}

#[test]
fn a_disk_that_is_lent_to_another_vm_is_not_deleted_with_that() {
    let mut site = Site::new();
    let spec = VmSpecChange { disks: Some(Vec::new()), ..VmSpecChange::default() };
    site.ok(Command::VmChange { vm: site.cluster.vm("web"), change: VmChange { spec, ..VmChange::default() } });
    site.ok(Cluster::define_on_disk("rescue", "disk:web", false));
    site.ok(Command::VmDelete { vm: site.cluster.vm("rescue") });
    assert!(site.state().find_disk("web").is_some());
}

#[test]
fn a_disk_that_was_moved_half_way_is_whole_when_its_domain_comes_back() {
    let mut site = Site::new();
    site.ok(Command::VmStart { vm: site.cluster.vm("web"), host: None });
    let disk = site.state().find_disk("web").unwrap();
    let job = JobId(site.user(StorageCommand::DiskMove { disk, domain: SAN }).unwrap().0);
    let token = site.take(site.cluster.permit("web").host, job).unwrap();
    (0..3).for_each(|_| site.work(token, false));
    site.ok(StorageCommand::JobCancel { job });
    site.cluster.exit("web", statemachine::state::ExitReason::GuestPoweredOff);
    for domain in [NAS, SAN] {
        let change = DomainChange { phase: Some(DomainPhase::Detached), ..DomainChange::default() };
        assert_rejected(&mut site, StorageCommand::DomainChange { domain, change }, "quorate disk move web");
    }
    let items = DomainMetadata::from_state(&site.state(), SAN).unwrap().items;
    site.user(StorageCommand::DomainRemove { domain: SAN, force: true }).unwrap();
    site.tick();
    assert!(site.state().jobs.is_empty(), "nothing is swept");
    add_domain(&mut site.cluster, SAN);
    site.ok(StorageCommand::DomainImportRecords { domain: SAN, items });
    assert_eq!(site.state().domains_of_disks([disk].into_iter()), [NAS, SAN].into());
}

#[test]
fn a_recovered_site_does_not_use_shared_domains_until_they_are_activated() {
    let mut site = Site::new();
    let generation = site.state().site.unwrap().generation + 1;
    let job = JobId(site.user(new_disk("more", NAS, MIB)).unwrap().0);
    site.leader_task(Command::SiteRecover { generation, ca: Fingerprint([1; 32]) });
    let start = Command::VmStart { vm: site.cluster.vm("db"), host: None };
    assert_rejected(&mut site, start, "quorate storage activate san");
    site.tick();
    let spm = site.state().metadata_owner(NAS).unwrap();
    assert_eq!(site.take(spm, job), None);
    let change = DomainChange { phase: Some(DomainPhase::Active), ..DomainChange::default() };
    site.user(StorageCommand::DomainChange { domain: NAS, change }).unwrap();
    assert!(site.take(spm, job).is_some());
}

#[test]
fn a_disk_that_an_undo_would_give_back_goes_to_no_other_vm() {
    let mut site = Site::new();
    let vm = site.cluster.vm("web");
    site.ok(snapshot(&site, "web"));
    site.ok(new_disk("data", NAS, MIB));
    let mut disks = site.state().vms.get(&vm).unwrap().spec.disks.clone();
    disks.push(Disk { id: "later".to_owned(), path: "disk:data".to_owned(), slot: None, ..disks[0].clone() });
    let spec = VmSpecChange { disks: Some(disks), ..VmSpecChange::default() };
    site.ok(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } });
    let snapshot = site.state().snapshots_of(vm)[0].0;
    site.ok(StorageCommand::SnapshotRestore { vm, snapshot, preview: true, memory: false });
    assert_rejected(&mut site, Cluster::define_on_disk("other", "disk:data", false), "snapshots of VM web include it");
}

#[test]
fn a_job_that_only_a_lost_host_could_do_does_not_keep_its_vm_down() {
    let mut site = Site::new();
    let (host, vm, domain) = (site.cluster.host(2), site.cluster.vm("web"), DomainId(uuid::Uuid::max()));
    let location = DomainPlace::Local { host, path: "/srv/own".to_owned() };
    let add = StorageCommand::DomainAdd { domain, name: "own".to_owned(), location, secret: None, generation: 1 };
    site.submit(Actor::Root(host), host, add.into()).unwrap();
    site.ok(StorageCommand::DomainImportRecords { domain, items: Vec::new() });
    site.ok(Command::VmStart { vm, host: Some(host) });
    site.user(StorageCommand::DiskMove { disk: site.state().find_disk("web").unwrap(), domain }).unwrap();
    site.stopped.insert(host);
    site.leader_task(Command::HostLost { host });
    site.ok(Command::HostConfirmOff { host });
    site.ok(Command::VmStart { vm, host: None });
    assert_ne!(site.cluster.permit("web").host, host);
}

#[test]
fn a_disk_that_a_restore_takes_from_its_vm_is_not_deleted_with_another() {
    let mut site = Site::new();
    let vm = site.cluster.vm("web");
    site.ok(snapshot(&site, "web"));
    site.ok(new_disk("data", NAS, MIB));
    let mut disks = site.state().vms.get(&vm).unwrap().spec.disks.clone();
    disks.push(Disk { id: "later".to_owned(), path: "disk:data".to_owned(), slot: None, ..disks[0].clone() });
    let spec = VmSpecChange { disks: Some(disks), ..VmSpecChange::default() };
    site.ok(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } });
    let snapshot = site.state().snapshots_of(vm)[0].0;
    site.ok(StorageCommand::SnapshotRestore { vm, snapshot, preview: false, memory: false });
    site.ok(Cluster::define_on_disk("rescue", "disk:data", false));
    site.ok(Command::VmDelete { vm: site.cluster.vm("rescue") });
    assert!(site.state().find_disk("data").is_some());
}

#[test]
fn a_read_only_disk_that_outlives_its_vm_is_not_deleted_with_another() {
    let mut site = Site::new();
    let vm = site.cluster.vm("web");
    let disk = Disk { read_only: true, ..site.state().vms.get(&vm).unwrap().spec.disks[0].clone() };
    let spec = VmSpecChange { disks: Some(vec![disk]), ..VmSpecChange::default() };
    site.ok(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } });
    site.ok(Command::VmDelete { vm });
    site.ok(Cluster::define_on_disk("rescue", "disk:web", false));
    site.ok(Command::VmDelete { vm: site.cluster.vm("rescue") });
    assert!(site.state().find_disk("web").is_some());
}

#[test]
fn a_job_gets_no_extents_from_the_reserve_of_a_block_domain() {
    let mut site = Site::new();
    site.ok(new_disk("big", NAS, 500 * GIB));
    let disk = site.state().find_disk("big").unwrap();
    let job = JobId(site.user(StorageCommand::DiskMove { disk, domain: SAN }).unwrap().0);
    let spm = site.state().metadata_owner(SAN).unwrap();
    let token = site.take(spm, job).unwrap();
    let volume = site.state().attempts.get(&token).unwrap().written_volumes().next().unwrap();
    // The LUN has 100 GiB, of which 5 are reserved.
    let error = site.report(spm, StorageReport::RequestExtend { volume, bytes: 95 * GIB }).unwrap_err();
    assert!(error.contains("reserved for running guests"), "{error}");
    site.report(spm, StorageReport::RequestExtend { volume, bytes: 94 * GIB }).unwrap();
}

#[test]
fn the_move_of_a_second_disk_waits_for_that_of_the_first() {
    let mut site = Site::new();
    let (vm, web) = (site.cluster.vm("web"), site.state().find_disk("web").unwrap());
    site.ok(new_disk("data", NAS, MIB));
    let mut disks = site.state().vms.get(&vm).unwrap().spec.disks.clone();
    disks.push(Disk { id: "later".to_owned(), path: "disk:data".to_owned(), slot: None, ..disks[0].clone() });
    let spec = VmSpecChange { disks: Some(disks), ..VmSpecChange::default() };
    site.ok(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } });
    site.ok(Command::VmStart { vm, host: None });
    let data = site.state().find_disk("data").unwrap();
    let [_, second] =
        [web, data].map(|disk| JobId(site.user(StorageCommand::DiskMove { disk, domain: SAN }).unwrap().0));
    for disk in [web, data] {
        assert_rejected(&mut site, StorageCommand::DiskMove { disk, domain: NAS }, "is in progress");
    }
    assert_eq!(site.take(site.cluster.permit("web").host, second), None);
    site.settle().unwrap();
    assert_eq!(site.state().domains_of_disks([web, data].into_iter()), [SAN].into());
}

/// qemu-img reads the header and writes all of it back, and a host may be paused in between.
#[test]
fn no_guest_opens_a_top_whose_header_a_fenced_host_may_still_write() {
    for cancel in [false, true] {
        let mut site = Site::new();
        let (vm, disk) = (site.cluster.vm("web"), site.state().find_disk("web").unwrap());
        (0..2).for_each(|_| site.ok(snapshot(&site, "web")));
        let top = |site: &Site| site.state().disks.get(&disk).unwrap().top.unwrap();
        let (paused, exposed, oldest) =
            (site.state().metadata_owner(NAS).unwrap(), top(&site), site.state().snapshots_of(vm)[0].0);
        let job = JobId(site.user(StorageCommand::SnapshotRemove { vm, snapshot: oldest }).unwrap().0);
        let commit = site.take(paused, job).unwrap();
        (0..2).for_each(|_| site.work(commit, false));
        let rebase = site.take(paused, job).unwrap();
        assert!(site.state().attempts.get(&rebase).unwrap().written_volumes().eq([exposed]));
        site.stopped.insert(paused);
        site.leader_task(Command::HostLost { host: paused });
        site.user(Command::HostConfirmOff { host: paused }).unwrap();
        site.user(Command::VmStart { vm, host: None }).unwrap();
        for _ in 0..20 {
            site.tick();
            let state = site.state();
            for (id, known) in state.jobs.iter() {
                if cancel && *id == job && !known.is_uncancelable() {
                    site.user(StorageCommand::JobCancel { job }).unwrap();
                } else if let Some(token) = state.worker_host(known).and_then(|host| site.take(host, *id)) {
                    (0..4).for_each(|_| site.work(token, false));
                }
            }
        }
        assert!(site.guests.contains_key(&vm) && top(&site) != exposed, "cancel: {cancel}");
        site.stopped.clear();
        site.settle().unwrap();
        assert_eq!(site.state().chain_of_disk(disk).unwrap().len(), 2, "the extra layer is merged afterwards");
    }
}

/// An unfinished move can leave a snapshot on one domain, and its backing volume on another that is imported first.
#[test]
fn a_volume_that_may_back_a_snapshot_on_a_missing_domain_is_not_deleted() {
    let mut site = Site::new();
    let vm = site.cluster.vm("web");
    site.ok(StorageCommand::SnapshotCreate { vm, name: None, note: String::new(), memory: false });
    let mut state = site.state();
    let (id, mut snapshot) = state.snapshots_of(vm).into_iter().map(|(id, it)| (id, it.clone())).next().unwrap();
    let [backing, missing] = [1, 2].map(|id| statemachine::storage::VolumeId(uuid::Uuid::from_u128(id)));
    let volume = snapshot.volumes.values_mut().next().unwrap();
    state.volumes.insert(backing, state.volumes.get(volume).unwrap().clone());
    let unused = |state: &_| {
        statemachine::storage::usage::VolumeUsage::from_state(state).unused_volumes().map(|it| it.0).collect::<Vec<_>>()
    };
    assert_eq!(unused(&state), [backing]);
    *volume = missing;
    state.snapshots.insert((vm, id), snapshot);
    assert_eq!(unused(&state), []);
}
