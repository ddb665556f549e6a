use statemachine::storage::{GIB, Iscsi};

use super::*;
use crate::iscsi;
use crate::system::fake::FakeHost;

const WWID: &str = "36001405aabbccdd";
const MAP: &str = "dm dm-0 mpatha mpath-36001405aabbccdd 8388608 sda sdb";

/// Two sessions, each with a path to LUN 1.
fn two_paths() -> FakeHost {
    FakeHost::new(
        "session 1 192.0.2.1 3260; session 2 192.0.2.2 3260
         lun 1 1 sda naa.6001405aabbccdd; lun 2 1 sdb naa.6001405aabbccdd",
    )
}

fn find_iscsi(host: &FakeHost, name: &str) -> Result<PathBuf> {
    let target = Iscsi { portal: "192.0.2.1:3260,192.0.2.2:3260".to_owned(), target: "iqn.a".to_owned(), user: None };
    find(&host.system, &iscsi::log_in(&host.system, &target, &|| unreachable!())?, 2, name)
}

/// With `find_multipaths strict`.
fn install_multipathd(host: &FakeHost) {
    host.install_program("multipath", "touch wwids");
    host.install_program("multipathd", &format!("if [ $1 = add ] && [ -e wwids ]; then {MAP}; fi; echo ok"));
}

#[test]
fn every_name_of_a_lun_leads_to_its_map() {
    let host = two_paths();
    let link = host.link("dev/disk/by-id/scsi-1OTHER_DESIGNATOR", "dev/sdb");
    assert_eq!(prefer_multipath_map(&host.system, &link), link);
    host.sh(&format!("dm dm-1 quorate_volume '' 8 sda; {MAP}"));
    let map = host.path("dev/mapper/mpatha");
    for name in ["1", WWID, "36001405AABBCCDD", "1OTHER_DESIGNATOR"] {
        assert_eq!(find_iscsi(&host, name).unwrap(), map, "{name}");
    }
    assert_eq!(find(&host.system, &[], 0, WWID).unwrap(), map);
    assert_eq!(prefer_multipath_map(&host.system, &link), map);
    assert_eq!(host.calls(), [""; 0]);
}

#[test]
fn without_multipathd_a_working_path_is_used_and_counted_as_degraded() {
    let host = two_paths();
    assert_eq!(find_iscsi(&host, "1").unwrap(), host.path("dev/sda"));
    assert_eq!(count_paths(&host.system, &host.path("dev/sda"), Some(2)), PathCount { active: 1, expected: 2 });
    host.sh("put sys/class/block/sda/device/state transport-offline");
    assert_eq!(find_iscsi(&host, "1").unwrap(), host.path("dev/sdb"));
    host.sh("put sys/class/block/sdb/device/state blocked");
    assert!(find_iscsi(&host, "1").unwrap_err().to_string().contains("all paths to LUN 1 are down"));
}

#[test]
fn multipathd_is_made_to_claim_a_lun_once() {
    let host = two_paths();
    install_multipathd(&host);
    for _ in 0..2 {
        assert_eq!(find_iscsi(&host, "1").unwrap(), host.path("dev/mapper/mpatha"));
    }
    let register = format!("multipath -a {}", host.path("dev/sda").display());
    assert_eq!(
        host.calls(),
        ["multipathd show daemon", &register, "multipathd add path sda", "multipathd add path sdb"]
    );
}

#[test]
fn a_map_that_multipathd_creates_later_is_awaited() {
    let host = two_paths();
    host.install_program("multipath", "");
    host.install_program(
        "multipathd",
        &format!("if [ $1 = add ]; then (sleep 0.3; {MAP}) >/dev/null 2>&1 & exit 1; fi"),
    );
    assert_eq!(find_iscsi(&host, "1").unwrap().canonicalize().unwrap(), host.path("dev/dm-0"));
}

#[test]
fn different_luns_with_one_wwid_are_not_joined() {
    let host = two_paths();
    install_multipathd(&host);
    host.sh("disk sdc naa.6001405aabbccdd; put sys/class/block/sdc/size 4194304");
    assert_eq!(find_iscsi(&host, "1").unwrap(), host.path("dev/sda"));
    assert_eq!(host.calls(), ["multipathd show daemon"]);
}

#[test]
fn a_map_without_an_active_table_is_not_used() {
    let host = two_paths();
    host.sh(&MAP.replace("8388608", "0"));
    assert_eq!(find_iscsi(&host, "1").unwrap(), host.path("dev/sda"));
}

#[test]
fn a_new_lun_is_found_by_a_rescan_and_a_missing_one_is_explained() {
    let host = two_paths();
    host.install_program("iscsiadm", "lun $4 2 sdc$4 eui.0011223344556677");
    assert_eq!(find_iscsi(&host, "20011223344556677").unwrap(), host.path("dev/sdc1"));
    assert_eq!(host.calls(), ["iscsiadm -m session -r 1 --rescan", "iscsiadm -m session -r 2 --rescan"]);
    let error = find_iscsi(&host, "7").unwrap_err().to_string();
    assert!(error.contains("no LUN 7") && error.contains("[1 (36001405aabbccdd), 2 (20011223344556677)]"), "{error}");

    host.sh("mkdir -p sys/class/fc_host/host4 sys/class/scsi_host/host4");
    assert!(find(&host.system, &[], 0, "36001405ffffffff").unwrap_err().to_string().contains("no LUN with the WWID"));
    assert_eq!(host.read("sys/class/scsi_host/host4/scan"), "- - -");
}

#[test]
fn paths_are_counted_against_the_portals_or_the_map() {
    let host = two_paths();
    host.sh(MAP);
    let count = |portals| {
        let PathCount { active, expected } = count_paths(&host.system, &host.path("dev/mapper/mpatha"), portals);
        (active, expected)
    };
    assert_eq!([None, Some(1), Some(2), Some(3)].map(count), [(2, 2), (2, 2), (2, 2), (2, 3)]);
    host.sh("put sys/class/block/sdb/device/state transport-offline");
    assert_eq!([None, Some(1), Some(2)].map(count), [(1, 2), (1, 1), (1, 2)]);
}

#[test]
fn a_map_is_resized_once_all_its_paths_have_the_new_size() {
    let host = two_paths();
    host.sh(MAP);
    host.install_program("multipathd", "cp sys/class/block/sda/size sys/class/block/dm-0/size; echo ok");
    let require =
        |bytes| require_size(&host.system, &host.path("dev/mapper/mpatha"), bytes).map_err(|it| it.to_string());
    let rescanned = || ["sda", "sdb"].map(|disk| host.read(&format!("sys/class/block/{disk}/device/rescan")) == "1");

    assert_eq!((require(4 * GIB), rescanned()), (Ok(()), [false, false]));
    host.sh("put sys/class/block/sdb/device/state blocked");
    assert!(require(8 * GIB).unwrap_err().contains("after a rescan"));
    host.sh("put sys/class/block/sda/size 16777216");
    assert!(require(8 * GIB).unwrap_err().contains("its path sdb still has the old size"));
    assert_eq!((rescanned(), host.calls().len()), ([true, false], 0));

    host.sh("put sys/class/block/sdb/device/state running; put sys/class/block/sdb/size 16777216");
    assert_eq!((require(8 * GIB), rescanned()), (Ok(()), [true, true]));
    assert_eq!(host.calls(), ["multipathd resize map mpatha"]);
}

#[test]
fn a_path_to_another_lun_is_removed_from_a_map_that_exists() {
    let (host, mut check) = (two_paths(), PathIdentityCheck::default());
    host.sh(MAP);
    let label = |disk: &str, id: &str| host.write_lvm_label(disk, id);
    let (own, map) = ("a".repeat(32), host.path("dev/mapper/mpatha"));
    ["sda", "sdb"].into_iter().for_each(|disk| label(disk, &own));
    check.verify(&host.system, &map, &own).unwrap();
    host.sh(&format!("disk sdc naa.6001405aabbccdd; {MAP} sdc"));
    label("sdc", &"b".repeat(32));
    for (response, outcome) in
        [("echo timeout", "still in that map"), ("echo fail; exit 1", "fail (exit"), ("echo ok", "was removed")]
    {
        host.install_program("multipathd", response);
        let error = check.verify(&host.system, &map, &own).unwrap_err().to_string();
        assert!(error.contains("sdc is another LUN") && error.contains(outcome), "{error}");
    }
    assert_eq!(host.calls(), ["multipathd del path sdc"; 3]);
}

#[test]
fn a_path_that_appears_after_its_lun_was_enlarged_joins_the_map() {
    let host = two_paths();
    host.sh(&format!("{}; put sys/class/block/sdb/size 16777216", MAP.trim_end_matches(" sdb")));
    host.install_program("multipathd", "cp sys/class/block/sda/size sys/class/block/dm-0/size; echo ok");
    host.write_lvm_label("dm-0", &"a".repeat(32));
    host.write_lvm_label("sdb", &"b".repeat(32));
    find_iscsi(&host, "1").unwrap();
    assert_eq!(host.calls(), [""; 0], "it is another LUN");

    host.write_lvm_label("sdb", &"a".repeat(32));
    // What the rescan of the old path finds.
    host.sh("put sys/class/block/sda/size 16777216");
    find_iscsi(&host, "1").unwrap();
    assert_eq!(host.calls(), ["multipathd resize map mpatha", "multipathd add path sdb"]);
}

#[test]
fn a_path_that_missed_the_growth_of_its_lun_is_rescanned_and_joins_the_map() {
    let host = two_paths();
    host.sh(&format!("{}; put sys/class/block/sdb/size 4194304", MAP.trim_end_matches(" sdb")));
    host.install_program("multipathd", "[ $(cat sys/class/block/sdb/device/rescan) = 1 ]; echo ok >>calls; echo ok");
    ["dm-0", "sdb"].into_iter().for_each(|disk| host.write_lvm_label(disk, &"a".repeat(32)));
    find_iscsi(&host, "1").unwrap();
    assert_eq!(host.calls(), ["multipathd add path sdb", "ok"]);
}

#[test]
fn only_a_map_that_queues_without_limit_is_reported() {
    let host = two_paths();
    host.sh(MAP);
    for (queueing, expected) in [("on", &["mpatha"][..]), ("4 chk", &[]), ("17 sec", &[]), ("off", &[]), ("-", &[])] {
        host.install_program("multipathd", &format!("echo 'mpathb on'; echo 'mpatha {queueing}'"));
        assert_eq!(find_queueing_maps(&host.system, &[host.path("dev/mapper/mpatha")]).unwrap(), expected);
    }
    host.install_program("multipathd", "echo timeout");
    assert!(find_queueing_maps(&host.system, &[host.path("dev/mapper/mpatha")]).is_err());
}
