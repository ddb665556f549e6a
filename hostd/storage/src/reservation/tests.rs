use std::collections::BTreeSet;

use super::{AbortStatus, DomainLuns, LunPaths};
use crate::scsi::ScsiPath;
use crate::scsi::fake::FakeLun;
use crate::system::fake::FakeHost;

const A: u64 = 0x5152_0000_0000_000a;
const B: u64 = 0x5152_0000_0000_000b;

fn host(luns: &[&FakeLun], nexuses: &[&str]) -> DomainLuns {
    let paths = |lun: &FakeLun| nexuses.iter().map(|it| Box::new(lun.path(it)) as Box<dyn ScsiPath>).collect();
    DomainLuns(
        luns.iter().map(|lun| LunPaths { name: "l".to_owned(), paths: paths(lun), volumes: Vec::new() }).collect(),
    )
}

fn reserved_by_two(luns: &[&FakeLun]) -> (DomainLuns, DomainLuns) {
    let (a, b) = (host(luns, &["a1", "a2"]), host(luns, &["b1", "b2"]));
    a.register(A).unwrap();
    b.register(B).unwrap();
    b.reserve(B).unwrap();
    (a, b)
}

fn writers(lun: &FakeLun) -> Vec<&'static str> {
    ["a1", "a2", "b1", "b2", "b3"].into_iter().filter(|nexus| lun.may_write(nexus)).collect()
}

#[test]
fn an_eviction_stops_every_path_of_the_host_on_every_lun() {
    let luns = [&FakeLun::default(), &FakeLun::default()];
    let (a, b) = reserved_by_two(&luns);
    // A path that was down when its host registered still has an earlier key.
    host(&luns, &["b3"]).register(B + 1).unwrap();
    luns[0].state.borrow_mut().down_paths.insert("a1".to_owned());
    assert_eq!(a.preempt_other_keys(A, &[A].into()).unwrap(), AbortStatus::Complete);
    assert_eq!(a.preempt_other_keys(A, &[A].into()).unwrap(), AbortStatus::Unknown);
    assert_eq!(luns.map(writers), [["a1", "a2"]; 2]);
    let state = b.inspect(B).unwrap();
    assert_eq!((state.is_registered, state.is_reserved), (false, true));
    b.reserve(B).unwrap_err();
    assert_eq!(luns.map(writers), [["a1", "a2"]; 2], "only a registration lets the host write again");
    b.register(B).unwrap();
    assert!(b.inspect(B).unwrap().is_registered);
}

#[test]
fn an_eviction_fails_unless_the_array_shows_that_it_holds() {
    let lun = FakeLun::default();
    let (a, _) = reserved_by_two(&[&lun]);
    lun.state.borrow_mut().keys.retain(|_, key| *key != A);
    assert!(a.preempt_other_keys(A, &[A].into()).unwrap_err().to_string().contains("still has key 0x515200000000000b"));
    a.register(A).unwrap();
    lun.state.borrow_mut().reservation = None;
    assert!(a.preempt_other_keys(A, &[A].into()).unwrap_err().to_string().contains("has lost its reservation"));
}

#[test]
fn a_new_session_is_unregistered_although_the_old_one_has_left_its_key() {
    let lun = FakeLun::default();
    let (_, b) = reserved_by_two(&[&lun]);
    assert!(b.inspect(B).unwrap().is_registered);
    assert!(!host(&[&lun], &["b1", "b3"]).inspect(B).unwrap().is_registered);
}

#[test]
fn a_failed_path_prevents_no_registration_unless_it_is_the_last() {
    let lun = FakeLun::default();
    let a = host(&[&lun], &["a1", "a2"]);
    lun.state.borrow_mut().down_paths.insert("a1".to_owned());
    a.register(A).unwrap();
    assert_eq!(Vec::from_iter(lun.state.borrow().keys.keys()), ["a2"]);
    a.register_and_verify(A).expect_err("a reservation would lock out the other path");
    a.reserve(A).unwrap();
    assert!(a.register_and_verify(A).unwrap());
    lun.state.borrow_mut().down_paths.insert("a2".to_owned());
    assert!(a.register(A).unwrap_err().to_string().contains("cannot register path a1 of LUN l"));
}

#[test]
fn a_pending_write_of_an_evicted_host_is_reported() {
    let (lun, fake) = (FakeLun::default(), FakeHost::new("put sys/class/block/dm-1/inflight '       3        0'"));
    let (a, mut b) = reserved_by_two(&[&lun]);
    b.0[0].volumes.push(fake.system.device("dm-1"));
    a.preempt_other_keys(A, &BTreeSet::from([A])).unwrap();
    assert!(!b.inspect(B).unwrap().has_rejected_write);
    fake.sh("put sys/class/block/dm-1/inflight '       0        1'");
    assert!(b.inspect(B).unwrap().has_rejected_write);
    b.register(B).unwrap();
    assert!(!b.inspect(B).unwrap().has_rejected_write);
}

#[test]
fn an_array_that_forgets_reservations_is_unsupported() {
    let lun = FakeLun::default();
    let a = host(&[&lun], &["a1"]);
    a.check_support().unwrap();
    lun.state.borrow_mut().lacks_aptpl = true;
    assert!(a.check_support().unwrap_err().to_string().contains("no APTPL"));
}

#[test]
fn a_disk_without_scsi_is_unsupported_and_has_no_keys() {
    let fake = FakeHost::new("disk vda ''");
    let paths = vec![Box::new(fake.system.device("vda")) as Box<dyn ScsiPath>];
    let luns = DomainLuns(vec![LunPaths { name: "vda".to_owned(), paths, volumes: Vec::new() }]);
    assert_eq!(
        luns.check_support().unwrap_err().to_string(),
        "LUN vda does not support SCSI-3 persistent reservations"
    );
    assert!(!luns.has_host_keys().unwrap());
}

#[test]
fn an_unregistered_host_clears_the_keys_of_hosts_and_no_others() {
    let (ours, foreign) = (FakeLun::default(), FakeLun::default());
    reserved_by_two(&[&ours]);
    host(&[&foreign], &["x"]).register(7).unwrap();
    let new = host(&[&foreign, &ours], &["c1"]);
    assert!(new.has_host_keys().unwrap());
    new.clear().unwrap();
    assert!(ours.may_write("c1") && ours.state.borrow().keys.is_empty());
    assert_eq!(Vec::from_iter(foreign.state.borrow().keys.values().copied()), [7]);
}

#[test]
fn an_unavailable_port_leaves_the_host_registered() {
    let lun = FakeLun::default();
    let (a, _) = reserved_by_two(&[&lun]);
    lun.state.borrow_mut().unavailable_paths.insert("a1".to_owned());
    assert!(a.inspect(A).unwrap().is_registered);
    assert!(a.register_and_verify(A).unwrap());
}
