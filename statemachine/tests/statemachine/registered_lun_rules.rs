//! Direct LUNs as objects.

use statemachine::command::{Command, LunChange, LunCommand, StorageCommand, VmSpecChange};
use statemachine::state::{Devices, Disk, Sealed};
use statemachine::storage::{DiskId, DomainPlace, Iscsi, RegisteredLun};
use uuid::Uuid;

use crate::data_center_rules::{ROOT, assert_rejected};
use crate::escalation::site::{SAN, Site, change, unplug};
use crate::samples::luns::{LUN_ID, definition};
use crate::site_restore_rules::restore;

const OTHER_ID: DiskId = DiskId(Uuid::from_u128(0x481));
const OTHER_WWID: &str = "36001405aabbccde";

fn create(lun: DiskId, definition: RegisteredLun) -> Command {
    LunCommand::Create { lun, definition }.into()
}

fn update(change: LunChange) -> Command {
    LunCommand::Change { lun: LUN_ID, change }.into()
}

fn other() -> RegisteredLun {
    RegisteredLun { name: "other".to_owned(), wwid: OTHER_WWID.to_owned(), ..definition() }
}

fn site_with_lun() -> Site {
    let mut site = Site::new();
    site.set_up(create(LUN_ID, RegisteredLun { wwid: " 36001405AABBCCDD".to_owned(), ..definition() }));
    site
}

fn registered(site: &Site) -> RegisteredLun {
    site.state().luns.get(&LUN_ID).unwrap().clone()
}

fn add_domain(lun: &str) -> Command {
    let location = DomainPlace::Block { luns: vec![lun.to_owned()], iscsi: None };
    StorageCommand::DomainAdd { domain: SAN, name: "san".to_owned(), location, secret: None, generation: 1 }.into()
}

#[test]
fn a_lun_has_a_unique_id_name_and_wwid() {
    let mut site = site_with_lun();
    assert_eq!(registered(&site), definition());
    let disk = *site.state().disks.iter().next().unwrap().0;
    let option = Iscsi { target: "--logout".to_owned(), ..definition().iscsi.unwrap() };
    for (id, lun, cause) in [
        (LUN_ID, other(), "another disk or LUN has it"),
        (disk, other(), "another disk or LUN has it"),
        (OTHER_ID, RegisteredLun { name: "db-data".to_owned(), ..other() }, "db-data"),
        (OTHER_ID, RegisteredLun { wwid: "36001405aabbccDD".to_owned(), ..other() }, "is registered as db-data"),
        (OTHER_ID, RegisteredLun { wwid: "/dev/sdb".to_owned(), ..other() }, "the form of a WWID"),
        (OTHER_ID, RegisteredLun { secret: None, ..other() }, "a user and a password"),
        (OTHER_ID, RegisteredLun { iscsi: None, ..other() }, "a user and a password"),
        (OTHER_ID, RegisteredLun { iscsi: Some(option), ..other() }, "iSCSI target"),
    ] {
        assert_rejected(&mut site, ROOT, create(id, lun), cause);
    }
    site.set_up(create(OTHER_ID, other()));
    assert_rejected(
        &mut site,
        ROOT,
        update(LunChange { name: Some("other".to_owned()), ..Default::default() }),
        "other",
    );
}

#[test]
fn a_lun_is_either_registered_or_part_of_a_domain() {
    let mut site = site_with_lun();
    assert_rejected(&mut site, ROOT, add_domain("/dev/mapper/36001405aabbccdd"), "is registered as db-data");
    site.set_up(add_domain(OTHER_WWID));
    assert_rejected(&mut site, ROOT, create(OTHER_ID, other()), "belongs to storage domain san");
}

#[test]
fn a_lun_cannot_be_deleted_while_a_vm_has_it() {
    let mut site = site_with_lun();
    let (db, delete) = (site.cluster.vm("db"), || Command::from(LunCommand::Delete { lun: LUN_ID }));
    let plug = Devices { disks: vec![Disk::raw("extra", "lun:36001405AABBCCDD")], ..Devices::default() };
    site.set_up(change(db, VmSpecChange { plug, ..VmSpecChange::default() }));
    assert_rejected(&mut site, ROOT, delete(), "it is attached to VM db");
    site.set_up(change(db, unplug()));
    site.set_up(delete());
    assert!(site.state().luns.is_empty());
}

#[test]
fn a_password_stays_only_with_its_user() {
    let mut site = site_with_lun();
    let moved = Iscsi { portal: "192.0.2.2:3260".to_owned(), ..definition().iscsi.unwrap() };
    let connect =
        |iscsi: &Iscsi, secret| update(LunChange { iscsi: Some(iscsi.clone()), secret, ..Default::default() });
    site.set_up(connect(&moved, None));
    assert_eq!(registered(&site), RegisteredLun { iscsi: Some(moved.clone()), ..definition() });
    let renamed = Iscsi { user: Some("prod".to_owned()), ..moved };
    assert_rejected(&mut site, ROOT, connect(&renamed, None), "a user and a password");
    site.set_up(connect(&renamed, Some(Sealed(vec![4]))));
    assert_eq!(registered(&site).secret, Some(Sealed(vec![4])));
    site.set_up(update(LunChange { remove_iscsi: true, ..Default::default() }));
    assert_eq!(registered(&site), RegisteredLun { iscsi: None, secret: None, ..definition() });
}

#[test]
fn a_site_restore_returns_neither_a_former_password_nor_a_deleted_lun() {
    let mut site = site_with_lun();
    site.set_up(create(OTHER_ID, other()));
    let newest = RegisteredLun { secret: Some(Sealed(vec![4])), ..definition() };
    let state = restore(&site.cluster, |state| {
        state.luns.insert(LUN_ID, newest.clone());
        state.luns.remove(&OTHER_ID);
    });
    assert_eq!(state.luns.values().collect::<Vec<_>>(), [&newest]);
}

#[test]
fn a_site_restore_keeps_a_lun_that_was_registered_again_under_another_id() {
    let state = restore(&site_with_lun().cluster, |state| {
        state.luns.remove(&LUN_ID);
        state.luns.insert(OTHER_ID, definition());
    });
    assert_eq!(state.luns.iter().collect::<Vec<_>>(), [(&OTHER_ID, &definition())]);
}

#[test]
fn a_lun_shares_a_target_and_portal_only_with_the_same_chap_user() {
    let mut site = site_with_lun();
    let anonymous = |portal: &str| Iscsi { portal: portal.to_owned(), user: None, ..definition().iscsi.unwrap() };
    let lun =
        |portal: &str| create(OTHER_ID, RegisteredLun { iscsi: Some(anonymous(portal)), secret: None, ..other() });
    let domain = |portal: &str| {
        let location = DomainPlace::Block { luns: vec!["1".to_owned()], iscsi: Some(anonymous(portal)) };
        Command::from(StorageCommand::DomainAdd {
            domain: SAN,
            name: "san".to_owned(),
            location,
            secret: None,
            generation: 1,
        })
    };
    assert_rejected(&mut site, ROOT, lun("192.0.2.2:3260,192.0.2.1:3260"), "LUN db-data uses this target");
    assert_rejected(&mut site, ROOT, domain("192.0.2.1:3260"), "LUN db-data uses this target");
    site.set_up(domain("192.0.2.2:3260"));
    let moved = Iscsi { portal: "192.0.2.2:3260".to_owned(), ..definition().iscsi.unwrap() };
    let connect = update(LunChange { iscsi: Some(moved), ..Default::default() });
    assert_rejected(&mut site, ROOT, connect, "storage domain san uses this target");
    site.set_up(lun("192.0.2.2:3260"));
}
