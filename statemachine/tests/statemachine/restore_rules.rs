//! The IDs that restores and standby updates keep, and the disks that had those IDs before.

use statemachine::backup::{Claim, ObservedClaims, RecoveryPoint, StandbyChange};
use statemachine::command::{
    BackupCommand, CloneSource, Command, RestoreParams, RestoreTarget, SavedDisk, SavedVm, StandbyCommand,
    StorageCommand, VmSpecChange,
};
use statemachine::ids::{DiskId, SiteId, VmId, VolumeId};
use statemachine::rejection::Rejection;
use statemachine::settings::DiskSetting;
use statemachine::state::{Disk, RunStrategy, VmSpec};
use statemachine::storage::{
    Allocation, DomainMetadata, DomainPhase, DomainPlace, DomainRecord, JobStep, MIB, Source, exclusive_disks_of,
};
use uuid::Uuid;

use crate::backup_rules::{finish_all, site, start};
use crate::cluster::Cluster;
use crate::escalation::site::{
    DEFAULT, NAS, SAN, Site, blank_disk, change, clone_vm, define, plug, restore, set_phase, snapshot, unplug,
};
use crate::samples::backup::stored;

const STANDBY: VmId = VmId(Uuid::from_u128(77));
const ROOT: DiskId = DiskId(Uuid::from_u128(78));
const EXTRA: DiskId = DiskId(Uuid::from_u128(79));

fn spec(site: &Site, vm: &str) -> VmSpec {
    VmSpec::clone(&site.state().vms.get(&site.cluster.vm(vm)).unwrap().spec)
}

fn root(site: &Site, vm: &str) -> DiskId {
    exclusive_disks_of(&spec(site, vm)).next().unwrap()
}

fn disk(site: &Site, name: &str) -> DiskId {
    site.state().find_disk(name).expect(name)
}

fn chain(site: &Site, disk: DiskId) -> Vec<VolumeId> {
    site.state().chain_of_disk(disk).unwrap().iter().map(|(id, _)| *id).collect()
}

pub(crate) fn saved(spec: VmSpec) -> SavedVm {
    let disk = SavedDisk { bytes: MIB, allocation: Allocation::Thin, ..SavedDisk::default() };
    let disks = exclusive_disks_of(&spec).map(|id| (id, disk.clone())).collect();
    SavedVm {
        replica: Default::default(),
        cluster: "Default".to_owned(),
        run_strategy: RunStrategy::Manual,
        metadata: Default::default(),
        scheduling: Default::default(),
        spec,
        disks,
    }
}

fn restore_backup(site: &mut Site, spec: VmSpec, target: RestoreTarget) {
    let order = RestoreParams { repository: "vault".to_owned(), backup: stored(1).id, vm: saved(spec), target };
    site.set_up(BackupCommand::Restore(Box::new(order)).into());
}

/// The VMs `mail` and `wiki` are on the domain `san`.
fn site_with_san() -> Site {
    let mut site = site();
    site.add_domain(SAN, "san");
    for name in ["mail", "wiki"] {
        site.set_up(blank_disk(&format!("{name}-root"), MIB, SAN));
        site.set_up(define(name, DEFAULT, &format!("{name}-root")));
    }
    site
}

fn records_of_san(site: &Site) -> Vec<DomainRecord> {
    DomainMetadata::from_state(&site.state(), SAN).unwrap().items
}

fn remove_san(site: &mut Site) {
    site.set_up(StorageCommand::DomainRemove { domain: SAN, force: true }.into());
}

/// Returns the metadata of the lost domain.
fn lose_san_and_restore_mail(site: &mut Site) -> Vec<DomainRecord> {
    let (items, before, vm) = (records_of_san(site), spec(site, "mail"), site.cluster.vm("mail"));
    remove_san(site);
    restore_backup(site, before, RestoreTarget::LostDisks { vm, domain: Some(NAS) });
    items
}

/// The volumes arrive in an earlier command than their disks, as on a large domain.
fn import_san(site: &mut Site, items: Vec<DomainRecord>) -> Result<(), Rejection> {
    let (name, location) = ("san".to_owned(), DomainPlace::Shared { path: "/srv/san".to_owned() });
    site.cluster.root(StorageCommand::DomainAdd { domain: SAN, name, location, secret: None, generation: 2 }.into())?;
    let (volumes, others): (Vec<_>, Vec<_>) = items.into_iter().partition(|it| matches!(it, DomainRecord::Volume(..)));
    for items in [volumes, others] {
        site.cluster.root(StorageCommand::DomainImportRecords { domain: SAN, items }.into())?;
    }
    site.root(StorageCommand::DomainImportRecords { domain: SAN, items: Vec::new() }.into()).map(drop)
}

#[test]
fn the_original_of_a_restored_disk_returns_as_a_detached_disk_with_its_snapshots() {
    let mut site = site_with_san();
    let (mail, id) = (site.cluster.vm("mail"), root(&site, "mail"));
    site.set_up(snapshot(mail, "early"));
    let original = chain(&site, id);
    start(&mut site, mail);
    finish_all(&mut site, false);
    let wiki = chain(&site, root(&site, "wiki"));
    let mut items = lose_san_and_restore_mail(&mut site);
    let restored = (spec(&site, "mail"), chain(&site, id));

    // The second import reads the metadata that the site has written since the first.
    for _ in 0..2 {
        import_san(&mut site, items).unwrap();
        let (state, returned) = (site.state(), disk(&site, "mail-root-2"));
        assert_eq!((spec(&site, "mail"), chain(&site, id)), restored);
        assert_eq!(chain(&site, root(&site, "wiki")), wiki);
        assert_eq!(chain(&site, returned), original, "only the checkpoint's overlay is merged");
        assert_eq!(state.vms_using_disk(returned).count(), 0);
        assert!(state.split_disks().is_empty() && state.disk_clusters.get(&returned) == Some(&DEFAULT));
        assert_eq!(state.snapshots_of(mail).iter().map(|(_, it)| it.name.as_str()).collect::<Vec<_>>(), ["early"]);
        items = records_of_san(&site);
        remove_san(&mut site);
    }

    import_san(&mut site, items).unwrap();
    let command = restore(&site, "mail", "early");
    site.set_up(command);
    assert_eq!((root(&site, "mail"), chain(&site, id)), (disk(&site, "mail-root-2"), restored.1));
}

#[test]
fn the_original_of_a_restored_disk_returns_with_its_settings() {
    let mut site = site_with_san();
    let id = root(&site, "mail");
    let protect = |is_protected| {
        let settings = vec![DiskSetting::DeleteProtected(is_protected)];
        StorageCommand::DiskSettingsChange { disk: id, name: None, wipe: None, settings }.into()
    };
    site.set_up(protect(true));
    let items = records_of_san(&site);
    // The lost domain cannot be deleted with a protected disk, and its metadata misses this change.
    site.set_up(protect(false));
    lose_san_and_restore_mail(&mut site);
    import_san(&mut site, items).unwrap();
    let (state, returned) = (site.state(), disk(&site, "mail-root-2"));
    // The backup has no settings.
    assert_eq!([returned, id].map(|it| state.settings_of_disk(it).delete_protected), [true, false]);
}

#[test]
fn a_vm_that_was_deleted_after_its_restore_returns_with_its_original_disk() {
    let mut site = site_with_san();
    let (vm, id) = (site.cluster.vm("mail"), root(&site, "mail"));
    let original = chain(&site, id);
    let items = lose_san_and_restore_mail(&mut site);
    let unplug_root = VmSpecChange { unplug: vec!["root".to_owned()], ..Default::default() };
    site.set_up(change(vm, unplug_root));
    site.set_up(Command::VmDelete { vm });
    site.set_up(define("heir", DEFAULT, "mail-root"));
    import_san(&mut site, items).unwrap();
    assert_eq!((chain(&site, root(&site, "mail")), root(&site, "heir")), (original, id));
}

#[test]
fn the_stale_source_of_a_move_is_not_imported() {
    let mut site = site_with_san();
    let (items, disk) = (records_of_san(&site), root(&site, "mail"));
    site.set_up(StorageCommand::DiskMove { disk, domain: NAS }.into());
    remove_san(&mut site);
    let error = import_san(&mut site, items).unwrap_err().to_string();
    assert!(error.contains("it was being moved"), "{error}");
}

#[test]
fn only_a_vm_that_is_restored_as_itself_keeps_its_instance_id() {
    let mut site = site();
    let instance_id = VmId(Uuid::from_u128(76));
    for (name, is_copy) in [("itself", false), ("copy", true)] {
        let saved = VmSpec { instance_id, ..spec(&site, "db") };
        let target = RestoreTarget::NewVm { name: name.to_owned(), is_copy, cluster: None, domain: None };
        restore_backup(&mut site, saved, target);
    }
    let itself = site.cluster.vm("itself");
    site.set_up(clone_vm("clone", CloneSource::Vm(itself), Default::default()));
    assert_eq!(spec(&site, "itself").effective_instance_id(itself), instance_id);
    for name in ["db", "copy", "clone"] {
        let vm = site.cluster.vm(name);
        assert_eq!(spec(&site, name).effective_instance_id(vm), vm, "{name}");
    }
}

fn claim(number: u64) -> Claim {
    Claim { number, handover: None, site: SiteId(Uuid::from_u128(80)) }
}

/// The standby VM `remote` has both of its disks.
fn site_with_standby() -> Site {
    let mut site = site();
    let change = StandbyChange { repository: "vault".to_owned(), ..Default::default() };
    site.set_up(StandbyCommand::Add { vms: [(STANDBY, ("remote".to_owned(), claim(1)))].into(), change }.into());
    assert_eq!(update(&mut site, 1, &[ROOT, EXTRA]), Ok(vec![ROOT, EXTRA]));
    site
}

/// Applies a backup with these disks, and returns those that are copied in full.
fn update(site: &mut Site, number: u64, disks: &[DiskId]) -> Result<Vec<DiskId>, Rejection> {
    let devices = ["root", "extra"].into_iter().zip(disks).map(|(id, disk)| Disk::raw(id, &disk.path())).collect();
    let saved = Box::new(saved(VmSpec { disks: devices, ..Cluster::spec(1, 64) }));
    let claim_number = site.state().replicas.get(&STANDBY).unwrap().claim.number;
    let point = RecoveryPoint { backup: stored(number).id, claim_number, at_ms: number, was_running: false };
    site.cluster.duty(StandbyCommand::Update { vm: STANDBY, name: "remote".to_owned(), point, saved }.into())?;
    let state = site.state();
    let job = state.jobs.values().find(|job| job.vm == Some(STANDBY)).expect("the job of the update");
    let JobStep::CreateVolumes { volumes, .. } = &job.steps[0] else { panic!("{job:?}") };
    // Any command lets the jobs run.
    site.set_up(set_phase(NAS, DomainPhase::Active));
    assert!(site.state().replicas.get(&STANDBY).unwrap().has_applied(&stored(number).id));
    assert_eq!(exclusive_disks_of(&spec(site, "remote")).collect::<Vec<_>>(), disks);
    Ok(volumes.iter().filter(|new| matches!(new.source, Source::Backup(_))).map(|new| new.disk).collect())
}

#[test]
fn a_standby_follows_a_reattached_disk_although_another_vm_runs_on_its_former_copy() {
    let mut site = site_with_standby();
    let (db, former) = (site.cluster.vm("db"), chain(&site, EXTRA));
    assert_eq!(update(&mut site, 2, &[ROOT]), Ok(Vec::new()));
    site.set_up(change(db, plug("remote-extra-detached", false)));
    site.set_up(Command::VmStart { vm: db, host: None });

    assert_eq!(update(&mut site, 3, &[ROOT, EXTRA]), Ok(vec![EXTRA]));
    assert_eq!(update(&mut site, 4, &[ROOT, EXTRA]), Ok(Vec::new()));
    assert_eq!((chain(&site, disk(&site, "remote-extra-detached")), disk(&site, "remote-extra")), (former, EXTRA));
}

#[test]
fn a_former_primary_keeps_the_disk_that_it_had_detached() {
    let mut site = site_with_standby();
    let (db, former) = (site.cluster.vm("db"), chain(&site, EXTRA));
    site.set_up(StandbyCommand::Failover { vms: [STANDBY].into(), source_is_off: true }.into());
    site.set_up(change(STANDBY, unplug()));
    site.set_up(change(db, plug("remote-extra", false)));
    let claims = ObservedClaims { highest: Some(claim(1 << 60)), ..Default::default() };
    site.cluster.duty(StandbyCommand::Observe { vm: STANDBY, claims }.into()).unwrap();

    let error = update(&mut site, 2, &[ROOT, EXTRA]).unwrap_err().to_string();
    assert!(error.contains("detach it here"), "{error}");
    site.set_up(change(db, unplug()));
    assert_eq!(update(&mut site, 2, &[ROOT, EXTRA]), Ok(vec![ROOT, EXTRA]));
    assert_eq!(chain(&site, disk(&site, "remote-extra-detached")), former);
}
