//! Direct LUNs with SCSI passthrough.

use statemachine::command::{Command, StorageCommand, VmSpecChange};
use statemachine::evacuation::{EvacuationAction, evacuation_action};
use statemachine::fencing::protection::{HaProtection, ProtectionGap};
use statemachine::ids::HostId;
use statemachine::state::{BlockSize, Devices, Disk, DiskBus, Scope, UserRole};
use statemachine::storage::exclusive_disks_of;

use crate::data_center_rules::{ROOT, assert_rejected};
use crate::escalation::site::{DEFAULT, Site, change, define_diskless, set_ha, unplug};

const SHARES_HOST: &str = "runs another VM with LUN 36001405aabbccdd";

fn lun(passthrough: bool) -> Disk {
    Disk { bus: DiskBus::Scsi, shareable: true, passthrough, ..Disk::raw("extra", "lun:36001405aabbccdd") }
}

fn plug(site: &Site, vm: &str, disk: Disk) -> Command {
    let plug = Devices { disks: vec![disk], ..Devices::default() };
    change(site.cluster.vm(vm), VmSpecChange { plug, ..VmSpecChange::default() })
}

fn start(site: &Site, vm: &str, host: Option<HostId>) -> Command {
    Command::VmStart { vm: site.cluster.vm(vm), host }
}

/// `db` runs with the LUN on the returned host.
fn site_with_guest(passthrough: bool) -> (Site, HostId) {
    let mut site = Site::new();
    let host = site.cluster.host(0);
    site.set_up(plug(&site, "db", lun(passthrough)));
    site.set_up(start(&site, "db", Some(host)));
    (site, host)
}

#[test]
fn only_a_writable_direct_lun_on_scsi_has_passthrough() {
    let mut site = Site::new();
    for disk in [
        Disk { path: "/dev/sdb".to_owned(), ..lun(true) },
        Disk { bus: DiskBus::Virtio, ..lun(true) },
        Disk { bus: DiskBus::Sata, ..lun(true) },
        Disk { read_only: true, ..lun(true) },
        Disk { block_size: BlockSize::B4096, ..lun(true) },
    ] {
        let command = plug(&site, "db", disk);
        assert_rejected(&mut site, ROOT, command, "must be a direct LUN with `bus=scsi`");
    }
    site.set_up(plug(&site, "db", lun(true)));
}

#[test]
fn only_an_admin_of_the_site_enables_passthrough() {
    let mut site = Site::new();
    let (db, ann) = (site.cluster.vm("db"), site.user("ann", UserRole::Admin, Scope::Cluster(DEFAULT)));
    site.set_up(plug(&site, "db", lun(false)));
    let mut disks = site.state().vms.get(&db).unwrap().spec.disks.clone();
    disks[1].passthrough = true;
    let enable = change(db, VmSpecChange { disks: Some(disks), ..VmSpecChange::default() });
    assert_rejected(&mut site, &ann, enable.clone(), "enabling SCSI passthrough needs the role admin on the site");
    site.set_up(enable);
    site.submit(&ann, change(db, VmSpecChange { vcpus: Some(2), ..VmSpecChange::default() })).unwrap();
}

#[test]
fn no_other_user_of_a_lun_starts_or_plugs_it_beside_a_passthrough_disk() {
    for (first, second) in [(true, true), (true, false), (false, true)] {
        let (mut site, host) = site_with_guest(first);
        site.set_up(plug(&site, "web", lun(second)));
        let command = start(&site, "web", Some(host));
        assert_rejected(&mut site, ROOT, command, SHARES_HOST);
        site.set_up(start(&site, "web", None));
        assert_ne!(site.state().vms.get(&site.cluster.vm("web")).unwrap().permit.unwrap().host, host);

        let (mut site, host) = site_with_guest(first);
        site.set_up(start(&site, "web", Some(host)));
        let command = plug(&site, "web", lun(second));
        assert_rejected(&mut site, ROOT, command, SHARES_HOST);
        site.set_up(plug(&site, "web", Disk { path: "lun:36001405aabbccde".to_owned(), ..lun(second) }));
    }
    let (mut site, host) = site_with_guest(false);
    site.set_up(plug(&site, "web", lun(false)));
    site.set_up(start(&site, "web", Some(host)));
}

#[test]
fn no_other_user_of_a_lun_migrates_beside_a_passthrough_disk() {
    let (mut site, host) = site_with_guest(true);
    site.set_up(plug(&site, "web", lun(false)));
    site.set_up(start(&site, "web", None));
    let vm = site.cluster.vm("web");
    assert_rejected(&mut site, ROOT, Command::VmMigrate { vm, host: Some(host) }, SHARES_HOST);
}

#[test]
fn a_guest_with_a_passthrough_disk_is_neither_migrated_nor_saved() {
    let (mut site, _) = site_with_guest(true);
    let vm = site.cluster.vm("db");
    // The guest keeps the disk until it has released it.
    site.cluster.root(change(vm, unplug())).unwrap();
    let state = site.state();
    let known = state.vms.get(&vm).unwrap();
    assert!(
        matches!(evacuation_action(&state, vm, known), EvacuationAction::Blocked(why) if why.contains("passthrough disk"))
    );

    let (mut site, _) = site_with_guest(true);
    let vm = site.cluster.vm("db");
    let disks = exclusive_disks_of(&site.state().vms.get(&vm).unwrap().spec).collect();
    let snapshot = StorageCommand::SnapshotCreatePartial { vm, name: None, note: String::new(), memory: true, disks };
    assert_rejected(&mut site, ROOT, snapshot, "passthrough disk extra cannot be saved");
    assert_rejected(&mut site, ROOT, Command::VmSuspend { vm }, "passthrough disk extra cannot be saved");
    assert_rejected(
        &mut site,
        ROOT,
        Command::VmMigrate { vm, host: None },
        "passthrough disk extra belong to its host",
    );
}

#[test]
fn a_host_with_another_user_of_the_lun_is_no_failover_target() {
    let mut site = Site::new();
    let db = site.cluster.vm("db");
    site.set_up(change(db, set_ha(true)));
    site.set_up(define_diskless("third", DEFAULT));
    for (index, vm) in ["db", "web", "third"].into_iter().enumerate() {
        site.set_up(plug(&site, vm, lun(true)));
        site.set_up(start(&site, vm, Some(site.cluster.host(index))));
        let state = site.state();
        let gaps = HaProtection::new(&state, &[]).gaps(state.vms.get(&db).unwrap());
        assert_eq!(gaps.contains(&ProtectionGap::NoEligibleHost), vm == "third", "{gaps:?}");
    }
}
