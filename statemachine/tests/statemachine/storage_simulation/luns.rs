//! Rules for block domains: portals, WWIDs, LUNs that grow, and the headroom of thin tops.

use statemachine::command::{Command, DomainChange, StorageCommand, StorageReport};
use statemachine::storage::{DomainId, DomainPlace, GIB, Iscsi, extents};

use super::site::{NAS, SAN, Site, new_disk};
use crate::cluster::Cluster;

const ARRAY: DomainId = DomainId(uuid::Uuid::from_u128(3));
const WWID: &str = "36001405a1b2c3d4e5f60718293a4b5c6";

fn add(portal: Option<&str>, lun: &str) -> StorageCommand {
    let iscsi = portal.map(|portal| Iscsi { portal: portal.to_owned(), target: "iqn.a".to_owned(), user: None });
    let location = DomainPlace::Block { luns: vec![lun.to_owned()], iscsi };
    StorageCommand::DomainAdd { domain: ARRAY, name: "array".to_owned(), location, secret: None, generation: 1 }
}

fn set_portals(domain: DomainId, portals: &[&str]) -> StorageCommand {
    StorageCommand::DomainSetPortals { domain, portals: portals.iter().map(|it| (*it).to_owned()).collect() }
}

#[track_caller]
fn assert_rejected(site: &mut Site, command: StorageCommand, expected: &str) {
    let error = site.user(command).expect_err(expected);
    assert!(error.contains(expected), "{error}");
}

#[test]
fn portals_are_validated_and_can_be_replaced() {
    let mut site = Site::new();
    assert_rejected(&mut site, add(Some("192.0.2.1:3260,--help"), "1"), "not an IP address");
    assert_rejected(&mut site, add(Some("[2001:db8::1]:3260,[2001:db8:0::1]:3260"), "1"), "listed twice");
    site.user(add(Some("192.0.2.1:3260,192.0.2.2:3260"), "1")).unwrap();
    assert_rejected(&mut site, set_portals(ARRAY, &[]), "1 to 16");
    assert_rejected(&mut site, set_portals(SAN, &["192.0.2.1:3260"]), "not an iSCSI domain");
    site.user(set_portals(ARRAY, &["192.0.2.2:3260", "[2001:db8::1]:3261"])).unwrap();
    let place = site.state().domains.get(&ARRAY).unwrap().location.clone();
    let DomainPlace::Block { iscsi: Some(iscsi), .. } = place else { panic!("{place:?}") };
    assert_eq!(iscsi.portals().collect::<Vec<_>>(), ["192.0.2.2:3260", "[2001:db8::1]:3261"]);
}

#[test]
fn a_lun_is_a_path_a_wwid_or_a_number_behind_a_target() {
    for name in ["1", "sdb", "3600/../../etc", "-36001405a1b2c3d4e"] {
        assert_rejected(&mut Site::new(), add(None, name), "a WWID");
    }
    for (portal, name) in [(None, WWID), (Some("192.0.2.1:3260"), WWID), (None, "/dev/mapper/a")] {
        Site::new().user(add(portal, name)).unwrap();
    }
}

#[test]
fn a_lun_grows_and_never_shrinks() {
    let mut site = Site::new();
    let grow = |domain, extents: &[u32]| StorageCommand::DomainGrow { domain, extents: extents.to_vec() };
    let before = site.state().domain_space(SAN).unwrap();
    assert_rejected(&mut site, grow(SAN, &[799]), "do not match the recorded layout");
    assert_rejected(&mut site, grow(SAN, &[900, 900]), "do not match the recorded layout");
    assert_rejected(&mut site, grow(NAS, &[]), "file system");
    site.ok(grow(SAN, &[880]));
    let after = site.state().domain_space(SAN).unwrap();
    assert_eq!((after.total_bytes, after.free_bytes), (110 * GIB, before.free_bytes + 10 * GIB));
}

#[test]
fn the_overlay_of_a_running_guest_has_its_headroom_unless_the_domain_is_too_full() {
    let mut site = Site::new();
    site.ok(new_disk("large", SAN, 200 * GIB));
    site.ok(Cluster::define_on_disk("large", "disk:large", false));
    let (vm, disk) = (site.cluster.vm("large"), site.state().find_disk("large").unwrap());
    let snapshot = |site: &mut Site| {
        site.ok(StorageCommand::SnapshotCreate { vm, name: None, note: String::new(), memory: false });
        let state = site.state();
        let (top, volume) = state.chain_of_disk(disk).unwrap()[0];
        (top, extents::total_bytes(&volume.extents))
    };
    assert_eq!(snapshot(&mut site).1, GIB);
    site.ok(Command::VmStart { vm, host: None });
    let (volume, bytes) = snapshot(&mut site);
    assert_eq!(bytes, 5 * GIB / 2);

    let change = DomainChange { critical_bytes: Some(GIB), ..DomainChange::default() };
    site.ok(StorageCommand::DomainChange { domain: SAN, change });
    let all_but_2_gib = bytes + site.state().domain_space(SAN).unwrap().free_bytes - 2 * GIB;
    site.report(site.cluster.permit("large").host, StorageReport::RequestExtend { volume, bytes: all_but_2_gib })
        .unwrap();
    assert_eq!(snapshot(&mut site).1, GIB);
}
