use super::*;
use crate::system::fake::FakeHost;

const WWID: &str = "36001405aabbccdd";
const MAP: &str = "dm dm-0 mpatha mpath-36001405aabbccdd 8388608 sda sdb";
const SESSIONS: &str = "session 1 192.0.2.1 3260; session 2 192.0.2.2 3260";
const PATHS: &str = "lun 1 1 sda naa.6001405aabbccdd; lun 2 1 sdb naa.6001405aabbccdd";

fn host_with(setup: &str) -> FakeHost {
    FakeHost::new(&format!("{SESSIONS}; {PATHS}; {setup}"))
}

fn resolve_on(host: &FakeHost, access: Access) -> Result<PathBuf> {
    resolve(&host.system, &State::default(), WWID, access)
}

#[track_caller]
fn assert_rejected(host: &FakeHost, cause: &str) {
    for access in [Access::Inspect, Access::ReadWrite] {
        let error = resolve_on(host, access).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_lun_that_was_mapped_after_the_login_is_found_and_only_a_start_creates_its_map() {
    let host = FakeHost::new(SESSIONS);
    let missing = resolve_on(&host, Access::ReadWrite).unwrap_err().to_string();
    assert!(missing.contains("this host has no LUN with the WWID 36001405aabbccdd"), "{missing}");
    // The disks appear at once, as in the kernel.
    let scan = format!(
        "test ! -e dev/sda || exit 0; mkdir new; cd new; {PATHS}; cd ..; cp -r new/dev .; \
        cp -r new/sys/class/iscsi_session sys/class; mv new/sys/class/block sys/class"
    );
    host.install_program("iscsiadm", &format!("while test -e blocked; do sleep 0.05; done; {scan}"));
    host.install_program("multipath", "true");
    host.install_program("multipathd", &format!("if [ $1 = add ]; then {MAP}; fi; echo ok"));
    host.sh("touch blocked");
    for _ in 0..2 {
        assert!(resolve_on(&host, Access::Inspect).unwrap_err().to_string().contains("the host is rescanning"));
    }
    assert!(host.calls().len() <= 1, "a second scan waits for the first: {:?}", host.calls());
    host.sh("rm blocked");
    let found = (0..120).find_map(|_| resolve_on(&host, Access::Inspect).ok());
    assert_eq!(found, Some(host.path("dev/sda")));
    assert!(host.calls().iter().all(|call| call.starts_with("iscsiadm")), "{:?}", host.calls());
    assert_eq!(resolve_on(&host, Access::ReadWrite).unwrap(), host.path("dev/mapper/mpatha"));
}

#[test]
fn a_lun_that_the_host_uses_is_rejected_with_its_user() {
    let partition = format!("{MAP}; dm dm-1 mpatha1 part1-mpath-36001405aabbccdd 8 dm-0");
    let mounted = |device: &str| {
        format!("put sys/class/block/{device}/dev 8:17; put proc/self/mountinfo '30 1 8:17 / /srv/db rw - xfs x rw'")
    };
    let kernel_partition = "put sys/class/block/sdb/sdb1/partition 1";
    for (setup, cause) in [
        (mounted("sdb"), "sdb is mounted at /srv/db"),
        (format!("{kernel_partition}; {}", mounted("sdb1")), "sdb1 is mounted at /srv/db"),
        (format!("{partition}; {}", mounted("dm-1")), "mpatha1 is mounted at /srv/db"),
        (format!("{partition}; dm dm-2 system-root LVM-abc 8 dm-1"), "mpatha1 is part of system-root"),
        (format!("{MAP}; dm dm-2 secret CRYPT-LUKS2-abc 8 dm-0"), "mpatha is part of secret"),
    ] {
        assert_rejected(&host_with(&setup), cause);
    }
    for unused in [partition.as_str(), kernel_partition] {
        resolve_on(&host_with(unused), Access::ReadWrite).unwrap();
    }
}

#[test]
fn a_lun_with_a_domain_of_another_site_is_rejected_and_one_with_volumes_of_its_guest_is_not() {
    let host = host_with(MAP);
    host.write_lvm_label("dm-0", &"g".repeat(32));
    resolve_on(&host, Access::ReadWrite).unwrap();
    host.write_lvm_label("dm-0", &format!("Quorate{}", "0".repeat(25)));
    assert_rejected(&host, "contains a storage domain that is not in this site");
}

/// A physical volume whose metadata area at 4 KiB has `text`, and the given flags.
fn write_physical_volume(host: &FakeHost, text: &str, flags: u64) {
    let numbers = |numbers: &[u64]| numbers.iter().flat_map(|it| it.to_le_bytes()).collect::<Vec<_>>();
    host.write_lvm_label("dm-0", &"g".repeat(32));
    let mut content =
        [std::fs::read(host.path("dev/dm-0")).unwrap(), numbers(&[0, 0, 0, 4096, 1 << 20, 0, 0])].concat();
    content.resize(4096 + 4, 0);
    content.extend(b" LVM2 x[5A%r0N*>\x01\0\0\0");
    content.extend(numbers(&[4096, 1 << 20, 512, text.len() as u64, flags << 32]));
    content.resize(4096 + 512, 0);
    content.extend(text.as_bytes());
    std::fs::write(host.path("dev/dm-0"), content).unwrap();
}

#[test]
fn each_lun_of_an_ovirt_domain_is_rejected() {
    let host = host_with(MAP);
    write_physical_volume(&host, "guest {\ntags = [\"other\"]\n}\n", 0);
    resolve_on(&host, Access::ReadWrite).unwrap();
    for (text, flags) in [("domain {\ntags = [\"MDT_VERSION=5\", \"RHAT_storage_domain\"]\n}\n", 0), ("", 1)] {
        write_physical_volume(&host, text, flags);
        assert_rejected(&host, "contains a storage domain that is not in this site");
    }
}

#[test]
fn a_map_that_is_being_built_is_no_use_by_the_host() {
    resolve_on(&host_with("dm dm-0 mpatha mpath-36001405aabbccdd 0 sda sdb"), Access::Inspect).unwrap();
}

#[test]
fn devices_that_only_share_a_wwid_are_rejected() {
    assert_rejected(&host_with("put sys/class/block/sdb/size 2097152"), "differ in size or content");
    let host = host_with("true");
    host.write_lvm_label("sdb", &"g".repeat(32));
    assert_rejected(&host, "differ in size or content");
}

#[test]
fn one_working_path_is_enough() {
    let host = host_with("put sys/class/block/sda/device/state transport-offline");
    assert_eq!(resolve_on(&host, Access::ReadWrite).unwrap(), host.path("dev/sdb"));
    host.sh(&format!("{MAP}; put sys/class/block/sdb/device/state blocked"));
    assert_rejected(&host, "all paths to LUN 36001405aabbccdd are down");
}

#[test]
fn a_domain_cannot_take_the_lun_of_a_vm_by_another_name() {
    let host = host_with(&format!("{MAP}; lun 1 2 sdc naa.6001405ffffffff"));
    let check = |node: &str| check_devices(&host.system, [(WWID, "db")].into_iter(), &[host.path(node)]);
    for node in ["dev/sda", "dev/mapper/mpatha"] {
        let error = check(node).unwrap_err().to_string();
        assert!(error.contains("is attached to VM db"), "{error}");
    }
    check("dev/sdc").unwrap();
}

#[test]
fn a_preflight_check_starts_a_slow_login_and_does_not_wait_for_it() {
    let host = FakeHost::new("touch hung; touch denied");
    let script = r#"case "$*" in *--login)
        while [ -e "$PWD/hung" ]; do sleep 0.05; done
        [ ! -e denied ] || { echo "authorization failure" >&2; exit 24; }
        session 1 192.0.2.1 3260 ;;
        esac"#;
    host.install_program("iscsiadm", script);
    let target =
        statemachine::storage::Iscsi { portal: "192.0.2.1:3260".to_owned(), target: "iqn.a".to_owned(), user: None };
    let log_in = |access| {
        login::ensure_logged_in_on(&host.system, WWID, &target, || unreachable!(), access)
            .map_err(|error| error.to_string())
    };
    for _ in 0..2 {
        assert!(log_in(Access::Inspect).unwrap_err().contains("is logging in to iSCSI target iqn.a"));
    }
    assert!(host.calls().iter().filter(|call| call.ends_with("--login")).count() <= 1, "{:?}", host.calls());
    host.sh("rm hung");
    assert!((0..120).any(|_| log_in(Access::Inspect).unwrap_err().contains("authorization failure")));
    assert!(log_in(Access::ReadWrite).unwrap_err().contains("authorization failure"));
    host.sh("rm denied");
    assert!((0..120).any(|_| log_in(Access::Inspect).is_ok()));
    assert_eq!(log_in(Access::ReadWrite), Ok(()));
}

#[test]
fn sizes_are_those_of_the_multipath_maps_and_absent_for_a_missing_lun() {
    let host = host_with(MAP);
    let size = Some(host.system.device("dm-0").size_bytes());
    assert_eq!(sizes_on_system(&host.system, &[WWID, "36001405aabbccde", "36001405AABBCCDD"]), [size, None, size]);
}
