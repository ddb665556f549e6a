//! Disks whose path is `lun:WWID`.

use statemachine::Rejection;
use statemachine::command::{CloneSource, Command, StorageCommand, VmSpecChange};
use statemachine::ids::{DomainId, VmId};
use statemachine::state::{Devices, Disk, DiskFormat, Scope, StopMode, UserRole, VmSpec};
use statemachine::storage::{DomainPlace, DomainRecord, Snapshot, exclusive_disks_of};
use uuid::Uuid;

use crate::cluster::Cluster;
use crate::data_center_rules::{ROOT, assert_rejected};
use crate::escalation::site::{DEFAULT, SAN, Site, change, clone_vm, restore, snapshot, unplug};

const WWID: &str = "36001405aabbccdd";
const LUN: &str = "lun:36001405aabbccdd";
const ALIASES: [&str; 4] = [
    "/dev/mapper/36001405aabbccdd",
    "/dev/disk/by-id/scsi-36001405AABBCCDD-part1",
    "/dev/disk/by-id/dm-uuid-mpath-36001405aabbccdd",
    "/dev/disk/by-id/wwn-0x6001405aabbccdd",
];

fn disk(path: &str) -> Disk {
    Disk::raw("extra", path)
}

fn plug(site: &Site, vm: &str, disk: Disk) -> Command {
    let plug = Devices { disks: vec![disk], ..Devices::default() };
    change(site.cluster.vm(vm), VmSpecChange { plug, ..VmSpecChange::default() })
}

fn site_with_lun() -> (Site, VmId) {
    let mut site = Site::new();
    site.set_up(plug(&site, "db", disk(LUN)));
    let db = site.cluster.vm("db");
    (site, db)
}

#[track_caller]
fn assert_plug_rejected(site: &mut Site, vm: &str, disk: Disk, cause: &str) {
    let command = plug(site, vm, disk);
    assert_rejected(site, ROOT, command, cause);
}

fn add_block_domain(lun: &str) -> Command {
    let location = DomainPlace::Block { luns: vec![lun.to_owned()], iscsi: None };
    StorageCommand::DomainAdd { domain: SAN, name: "san".to_owned(), location, secret: None, generation: 1 }.into()
}

fn partial_snapshot(site: &Site, vm: VmId, memory: bool) -> Command {
    let disks = exclusive_disks_of(&site.state().vms.get(&vm).unwrap().spec).collect();
    StorageCommand::SnapshotCreatePartial { vm, name: Some("part".to_owned()), note: String::new(), memory, disks }
        .into()
}

#[test]
fn a_lun_of_another_vm_is_rejected_under_each_of_its_names() {
    let (mut site, _) = site_with_lun();
    for path in [LUN, "lun:36001405AABBCCDD", "lun: 36001405aabbccdd "].into_iter().chain(ALIASES) {
        assert_plug_rejected(&mut site, "web", disk(path), "is attached to VM db");
    }
    assert_plug_rejected(&mut site, "web", Disk { shareable: true, ..disk(LUN) }, "is attached to VM db");
    site.set_up(plug(&site, "web", disk("lun:36001405aabbccde")));

    let mut site = Site::new();
    site.set_up(plug(&site, "db", disk(ALIASES[0])));
    assert_plug_rejected(&mut site, "web", disk(LUN), "is attached to VM db");
    site.set_up(plug(&site, "web", disk(ALIASES[0])));
}

#[test]
fn vms_share_a_lun_that_each_marks_as_shareable() {
    let mut site = Site::new();
    for vm in ["db", "web"] {
        site.set_up(plug(&site, vm, Disk { shareable: true, ..disk("lun:36001405AABBCCDD") }));
        site.set_up(Command::VmStart { vm: site.cluster.vm(vm), host: None });
        assert_eq!(site.state().vms.get(&site.cluster.vm(vm)).unwrap().spec.disks[1].path, LUN);
    }
    assert_plug_rejected(&mut site, "payroll", disk(LUN), "is attached to VM");
}

#[test]
fn a_lun_stays_with_its_guest_until_that_has_released_it() {
    let (mut site, db) = site_with_lun();
    site.set_up(Command::VmStart { vm: db, host: None });
    site.set_up(change(db, unplug()));
    assert_plug_rejected(&mut site, "web", disk(LUN), "is attached to VM db");
    assert_rejected(&mut site, ROOT, add_block_domain(WWID), "is attached to VM db");
    site.set_up(Command::VmStop { vm: db, mode: StopMode::PowerOff });
    site.set_up(plug(&site, "web", disk(LUN)));
}

#[test]
fn a_lun_is_never_both_a_disk_and_part_of_a_domain() {
    for name in ALIASES.into_iter().chain([WWID]) {
        let (mut site, db) = site_with_lun();
        assert_rejected(&mut site, ROOT, add_block_domain(name), "is attached to VM db");
        site.set_up(change(db, unplug()));
        site.set_up(add_block_domain(name));
        assert_plug_rejected(&mut site, "db", disk(LUN), "belongs to storage domain san");
    }
}

#[test]
fn only_a_raw_hard_disk_with_a_wwid_is_a_direct_lun() {
    let mut site = Site::new();
    for path in ["lun:", "lun:1", "lun:/dev/sdb", "lun:naa.6001405aabbccdd", "lun:36001405/../sda"] {
        assert_plug_rejected(&mut site, "db", disk(path), "as `multipath -ll` prints it");
    }
    assert_plug_rejected(&mut site, "db", Disk { format: DiskFormat::Qcow2, ..disk(LUN) }, "is always raw");
}

#[test]
fn only_an_admin_of_the_site_attaches_a_lun_or_makes_it_writable() {
    let mut site = Site::new();
    let db = site.cluster.vm("db");
    let ann = site.user("ann", UserRole::Admin, Scope::Cluster(DEFAULT));
    let root = site.user("bea", UserRole::Admin, Scope::Site);
    let attach = plug(&site, "db", Disk { read_only: true, ..disk(LUN) });
    assert_rejected(&mut site, &ann, attach.clone(), "the role admin on the site");
    site.submit(&root, attach).unwrap();
    site.submit(&ann, change(db, VmSpecChange { vcpus: Some(2), ..VmSpecChange::default() })).unwrap();

    let mut disks = site.state().vms.get(&db).unwrap().spec.disks.clone();
    disks[1].read_only = false;
    let make_writable = change(db, VmSpecChange { disks: Some(disks), ..VmSpecChange::default() });
    assert_rejected(&mut site, &ann, make_writable, "the role admin on the site");
    site.submit(&ann, change(db, unplug())).unwrap();
}

#[test]
fn no_snapshot_or_copy_omits_a_lun_silently() {
    let (mut site, db) = site_with_lun();
    let copy = |from| clone_vm("copy", from, VmSpecChange::default());
    assert_rejected(&mut site, ROOT, snapshot(db, "all"), "is a direct LUN");
    assert_rejected(&mut site, ROOT, copy(CloneSource::Vm(db)), "is a direct LUN");
    assert!(site.state().backup_blocker(db).unwrap().contains("is a direct LUN"));

    site.set_up(Command::VmStart { vm: db, host: None });
    let with_memory = partial_snapshot(&site, db, true);
    assert_rejected(&mut site, ROOT, with_memory, "is a direct LUN");
    site.set_up(partial_snapshot(&site, db, false));
    let part = site.state().snapshots_of(db)[0].0;
    assert_rejected(&mut site, ROOT, copy(CloneSource::Snapshot(db, part)), "does not include all disks");
}

#[test]
fn a_snapshot_does_not_take_back_a_lun_that_another_vm_has_got() {
    let (mut site, db) = site_with_lun();
    site.set_up(partial_snapshot(&site, db, false));
    site.set_up(change(db, unplug()));
    site.set_up(plug(&site, "web", disk(LUN)));
    let command = restore(&site, "db", "part");
    assert_rejected(&mut site, ROOT, command.clone(), "is attached to VM web");
    site.set_up(change(site.cluster.vm("web"), unplug()));
    site.set_up(command);
    assert_eq!(site.state().vms.get(&db).unwrap().spec.disks[1].path, LUN);
}

#[test]
fn a_preview_keeps_the_lun_for_its_undo() {
    let mut site = Site::new();
    let web = site.cluster.vm("web");
    site.set_up(plug(&site, "web", disk(LUN)));
    let snapshot = site.state().snapshots_of(web)[0].0;
    site.set_up(StorageCommand::SnapshotRestore { vm: web, snapshot, preview: true, memory: false }.into());
    assert_eq!(site.state().vms.get(&web).unwrap().spec.disks.len(), 1);
    assert_plug_rejected(&mut site, "db", disk(LUN), "is attached to VM web");
    site.set_up(restore(&site, "web", Snapshot::BEFORE_PREVIEW));
    assert_eq!(site.state().vms.get(&web).unwrap().spec.disks[1].path, LUN);
}

#[test]
fn no_template_passes_a_lun_on_to_the_vms_of_a_pool() {
    let mut site = Site::new();
    site.set_up(plug(&site, "db", Disk { read_only: true, ..disk(LUN) }));
    let (name, from) = ("leak".to_owned(), CloneSource::Vm(site.cluster.vm("db")));
    let create = StorageCommand::TemplateCreate { name, note: String::new(), from, domain: None, seal: false };
    assert_rejected(&mut site, ROOT, create, "a template cannot have a direct LUN");
}

#[test]
fn an_imported_vm_with_the_same_lun_is_defined_and_does_not_run_beside_the_other() {
    for (path, order) in [LUN, ALIASES[0]].into_iter().flat_map(|it| [(it, ["db", "twin"]), (it, ["twin", "db"])]) {
        let (mut site, _) = site_with_lun();
        let (domain, location) = (DomainId(Uuid::from_u128(9)), DomainPlace::Shared { path: "/srv/old".to_owned() });
        let add = StorageCommand::DomainAdd { domain, name: "old".to_owned(), location, secret: None, generation: 1 };
        site.set_up(add.into());
        let (id, spec) = (VmId(Uuid::from_u128(5)), VmSpec { disks: vec![disk(path)], ..Cluster::spec(1, 64) });
        let items = vec![DomainRecord::Vm { id, name: "twin".to_owned(), spec: spec.into() }];
        site.set_up(StorageCommand::DomainImportRecords { domain, items }.into());
        let [first, second] = order.map(|name| Command::VmStart { vm: site.cluster.vm(name), host: None });
        site.set_up(first);
        let rejection = site.root(second).unwrap_err();
        assert!(matches!(&rejection, Rejection::DiskInUse { holder, .. } if holder == order[0]), "{rejection}");
    }
}

#[test]
fn adopting_the_files_of_a_vm_leaves_its_lun() {
    let (mut site, db) = site_with_lun();
    let before = site.state();
    site.set_up(StorageCommand::DiskAdopt { vm: db, domain: None }.into());
    assert_eq!(site.state().disks.len(), before.disks.len());
    assert_eq!(site.state().vms.get(&db).unwrap().spec.disks[1].path, LUN);
}
