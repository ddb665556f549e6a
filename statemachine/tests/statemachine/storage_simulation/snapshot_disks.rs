//! Rules for snapshots of some disks, for a disk from a snapshot, and for removing a disk from snapshots.

use statemachine::command::{CloneSource, Command, DiskOrigin, NewDisk, StorageCommand, VmChange, VmSpecChange};
use statemachine::ids::VmId;
use statemachine::state::Disk;
use statemachine::storage::{DiskId, DomainId, MIB, SnapshotId, VolumeId};

use super::site::{NAS, SAN, Site, new_disk};

fn set_disks(site: &mut Site, vm: VmId, change: impl FnOnce(&mut Vec<Disk>)) {
    let mut disks = site.state().vms.get(&vm).unwrap().spec.disks.clone();
    change(&mut disks);
    let spec = VmSpecChange { disks: Some(disks), ..VmSpecChange::default() };
    site.ok(Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } });
}

/// The VM web with its disks web and data.
fn with_two_disks() -> (Site, VmId, DiskId, DiskId) {
    let mut site = Site::new();
    let vm = site.cluster.vm("web");
    site.ok(new_disk("data", NAS, MIB));
    set_disks(&mut site, vm, |disks| {
        disks.push(Disk { id: "data".to_owned(), path: "disk:data".to_owned(), slot: None, ..disks[0].clone() })
    });
    let [root, data] = ["web", "data"].map(|name| site.state().find_disk(name).unwrap());
    (site, vm, root, data)
}

fn partial(vm: VmId, disks: &[DiskId], memory: bool) -> StorageCommand {
    let (note, disks) = (String::new(), disks.iter().copied().collect());
    StorageCommand::SnapshotCreatePartial { vm, name: None, note, memory, disks }
}

fn take(site: &mut Site, vm: VmId, disks: &[DiskId]) -> SnapshotId {
    site.ok(partial(vm, disks, false));
    site.state().snapshots_of(vm).last().unwrap().0
}

fn chain(site: &Site, disk: DiskId) -> Vec<VolumeId> {
    site.state().chain_of_disk(disk).unwrap().iter().map(|(id, _)| *id).collect()
}

pub(crate) fn from_snapshot(
    name: &str,
    (vm, snapshot): (VmId, SnapshotId),
    disk: DiskId,
    domain: Option<DomainId>,
) -> Command {
    let from = DiskOrigin::Snapshot { vm, snapshot, disk, overlay: true };
    let disk = NewDisk { name: name.to_owned(), domain, ..NewDisk::default() };
    StorageCommand::DiskCreate { disk, from }.into()
}

#[test]
fn a_partial_snapshot_leaves_the_other_disks_alone_except_in_a_preview() {
    let (mut site, vm, root, data) = with_two_disks();
    let before = chain(&site, data);
    let snapshot = take(&mut site, vm, &[root]);
    site.ok(StorageCommand::SnapshotRestore { vm, snapshot, preview: false, memory: false });
    assert_eq!((chain(&site, root).len(), chain(&site, data)), (2, before.clone()));

    site.ok(StorageCommand::SnapshotRestore { vm, snapshot, preview: true, memory: false });
    assert_eq!(site.state().snapshots_of(vm)[1].1.volumes.get(&data), before.first());
}

#[test]
fn a_partial_snapshot_has_no_memory_no_foreign_disk_and_no_clone() {
    let (mut site, vm, root, _) = with_two_disks();
    let foreign = site.state().find_disk("db").unwrap();
    assert!(site.user(partial(vm, &[foreign], false)).unwrap_err().contains("not a writable disk of this VM"));
    assert!(site.user(partial(vm, &[root], true)).unwrap_err().contains("must include all disks"));
    let (name, from) = ("copy".to_owned(), CloneSource::Snapshot(vm, take(&mut site, vm, &[root])));
    let clone = StorageCommand::VmClone { name, from, full: true, domain: None, change: Box::default() };
    assert!(site.user(clone).unwrap_err().contains("does not include all disks"));
}

#[test]
fn an_overlay_defers_the_merges_below_it_and_blocks_a_move() {
    let (mut site, vm, root, _) = with_two_disks();
    let snapshots = [(); 2].map(|()| take(&mut site, vm, &[root]));
    site.ok(from_snapshot("view", (vm, snapshots[1]), root, None));
    site.ok(from_snapshot("far", (vm, snapshots[1]), root, Some(SAN)));
    let [view, far] = ["view", "far"].map(|name| site.state().find_disk(name).unwrap());
    let (shared, own) = (chain(&site, view), chain(&site, root));
    assert_eq!((&shared[1..], chain(&site, far).len()), (&own[1..], 1));

    snapshots.into_iter().for_each(|snapshot| site.ok(StorageCommand::SnapshotRemove { vm, snapshot }));
    assert_eq!((chain(&site, view), chain(&site, root)), (shared, own));
    let why = site.user(StorageCommand::DiskMove { disk: root, domain: SAN }).unwrap_err();
    assert!(why.contains("disk view is an overlay"), "{why}");
    site.ok(StorageCommand::DiskRemove { disk: view });
    assert_eq!(chain(&site, root).len(), 1);
}

#[test]
fn a_moved_overlay_leaves_the_snapshot_its_volume() {
    let (mut site, vm, root, _) = with_two_disks();
    let snapshot = take(&mut site, vm, &[root]);
    site.ok(from_snapshot("view", (vm, snapshot), root, None));
    let before = site.state();
    site.ok(StorageCommand::DiskMove { disk: before.find_disk("view").unwrap(), domain: SAN });
    assert!(site.state().snapshots == before.snapshots);
    site.ok(StorageCommand::DiskMove { disk: root, domain: SAN });
}

#[test]
fn a_disk_leaves_one_snapshot_or_all_of_them() {
    let (mut site, vm, root, data) = with_two_disks();
    let [first, _] = [(); 2].map(|()| take(&mut site, vm, &[root, data]));
    site.ok(StorageCommand::SnapshotRemoveDisk { vm, snapshot: first, disk: data });
    assert_eq!([root, data].map(|disk| chain(&site, disk).len()), [3, 2]);

    let remove = StorageCommand::DiskRemoveWithSnapshots { disk: data };
    assert!(site.user(remove.clone()).unwrap_err().contains("attached"));
    set_disks(&mut site, vm, |disks| disks.truncate(1));
    assert!(site.user(StorageCommand::DiskRemove { disk: data }).is_err());
    site.ok(remove);
    let state = site.state();
    assert!(state.volumes.values().all(|volume| volume.disk != data));
    let sizes = state.snapshots_of(vm).into_iter().map(|(_, it)| (it.volumes.len(), it.spec.disks.len()));
    assert_eq!(sizes.collect::<Vec<_>>(), [(1, 1), (1, 1)]);
}
