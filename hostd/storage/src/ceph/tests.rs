//! The outputs of `ceph` and `rbd` are those of Ceph 16.2.15.

use super::*;
use crate::Error;
use crate::system::fake::FakeHost;

const KEY: &str = "AQB0ZXN0AAAAABAAbm90IGEgcmVhbCBrZXkhIQ==";

/// Maps to the next device, whose client has that number in its nonce.
const RBD: &str = r#"cat >>keys
case "$*" in
*" info "*) cat info ;;
*rxbounce*) [ -e has-rxbounce ] || { echo "rbd: map failed: (22) Invalid argument" >&2; exit 22; } ;;
esac
case "$*" in
*"device map"*)
    n=$(cat next); put next $((n + 1)); disk rbd$n ""; at=sys/bus/rbd/devices/$n
    put $at/pool vms; put $at/name lun; put $at/client_id client410$n; put $at/client_addr 192.0.2.1:0/7$n
    echo /dev/rbd$n ;;
esac"#;

const CEPH: &str = r#"case "$*" in
*"blocklist ls"*) printf '\n[{"addr":"192.0.2.1:0/70","until":"2046-12-31T20:41:19.119324+0000"},{"addr":"192.0.2.1:0/71","until":"2026-01-01T01:00:00.000000+0000"}][]' ;;
*"fs ls"*) echo '[{"name":"other","data_pools":["no"]},{"name":"vms","metadata_pool":"meta","data_pools":["a","b"]}]' ;;
esac"#;

fn ceph(port: u16) -> CephAccess {
    CephAccess { monitors: vec![format!("192.0.2.7:{port}"), format!("192.0.2.8:{port}")], client: "q".to_owned() }
}

fn image() -> DomainPlace {
    DomainPlace::Rbd { ceph: ceph(6789), pool: "vms".to_owned(), image: "lun".to_owned() }
}

fn directory() -> DomainPlace {
    DomainPlace::Cephfs { ceph: ceph(3300), file_system: "vms".to_owned(), path: "/site".to_owned() }
}

fn host() -> FakeHost {
    let host =
        FakeHost::new(r#"put next 0; put info '{"name":"lun","features":["layering"]}'; put proc/self/mounts """#);
    host.install_program("rbd", RBD);
    host.install_program("ceph", CEPH);
    host.install_program("rados", "");
    host.install_program("mount.ceph", r#"cat >>keys; echo "$1 $2 ceph rw 0 0" >>proc/self/mounts"#);
    host.install_program("umount", ": >proc/self/mounts");
    host
}

fn domain<'a>(host: &FakeHost, place: &'a DomainPlace) -> CephDomain<'a> {
    CephDomain {
        system: host.system.clone(),
        ..CephDomain::new(place, &host.path("mounts"), Access::ReadWrite).unwrap()
    }
}

fn key() -> Result<String> {
    Ok(KEY.to_owned())
}

fn calls_with(host: &FakeHost, text: &str) -> Vec<String> {
    host.calls().into_iter().filter(|call| call.contains(text)).collect()
}

#[test]
fn an_image_is_mapped_once_with_rxbounce_where_the_kernel_has_it() {
    for (setup, options) in [("touch has-rxbounce", "rw,noshare,rxbounce"), ("true", "rw,noshare")] {
        let (host, place) = (host(), image());
        host.sh(setup);
        let domain = domain(&host, &place);
        assert_eq!(domain.client_address().unwrap(), None);
        let medium = domain.connect(&key).unwrap();
        assert_eq!(domain.connect(&|| Err(Error::Interrupted)).unwrap(), medium);
        assert_eq!(medium, Medium::Devices(vec![domain.local_path.clone()]));
        assert_eq!(domain.local_path.canonicalize().unwrap(), host.path("dev/rbd0"));
        assert!(host.calls().last().unwrap().ends_with(&format!("device map vms/lun --options {options}")));
        assert_eq!(domain.client_address().unwrap().as_deref(), Some("192.0.2.1:0/70"));
        assert!(host.read("keys").starts_with(KEY) && !host.read("calls").contains(KEY));
    }
}

#[test]
fn nothing_is_mapped_with_an_exclusive_lock_or_without_permission() {
    let (host, place) = (host(), image());
    let domain = domain(&host, &place);
    domain.connect(&|| Err(Error::Interrupted)).unwrap_err();
    host.sh(r#"put info '{"features":["layering","exclusive-lock","object-map","fast-diff","deep-flatten"]}'"#);
    let error = domain.connect(&key).unwrap_err().to_string();
    assert!(error.contains("`rbd feature disable vms/lun fast-diff object-map exclusive-lock`"), "{error}");
    assert!(calls_with(&host, "device map").is_empty());
}

#[test]
fn an_abandoned_device_is_unmapped_after_its_last_volume_has_moved() {
    let (host, place) = (host(), image());
    let domain = domain(&host, &place);
    domain.connect(&key).unwrap();
    host.sh("dm dm-0 volume '' 8 rbd0");
    domain.retire_client().unwrap();
    assert!(!domain.is_connected().unwrap());
    domain.connect(&key).unwrap();
    assert_eq!(domain.client_address().unwrap().as_deref(), Some("192.0.2.1:0/71"));
    domain.remove_retired_clients().unwrap();
    assert!(calls_with(&host, "unmap").is_empty());
    host.sh("rm -r sys/class/block/rbd0/holders");
    domain.remove_retired_clients().unwrap();
    assert!(matches!(&calls_with(&host, "unmap")[..], [call] if call.ends_with("/dev/rbd0")));

    // An administrator has unmapped the device, and another client has got its number.
    domain.retire_client().unwrap();
    host.sh("put sys/bus/rbd/devices/1/client_id client9");
    domain.remove_retired_clients().unwrap();
    assert_eq!(calls_with(&host, "unmap").len(), 1);
}

#[test]
fn an_eviction_waits_for_the_osds_of_every_data_pool_after_the_entry() {
    let erasure_coded = r#"put info '{"features":["layering","data-pool"],"data_pool":"ec"}'"#;
    for (place, setup, pools) in
        [(image(), "true", vec!["vms"]), (image(), erasure_coded, vec!["ec"]), (directory(), "true", vec!["a", "b"])]
    {
        let host = host();
        host.sh(setup);
        domain(&host, &place).evict(KEY, "192.0.2.2:0/5").unwrap();
        assert!(host.calls()[0].ends_with("osd blocklist add 192.0.2.2:0/5 630720000"));
        let listings = calls_with(&host, "rados --conf");
        let listed: Vec<_> = listings.iter().filter_map(|it| it.split("--pool ").nth(1)?.split(' ').next()).collect();
        assert_eq!(listed, pools);

        host.install_program("rados", "echo 'rados_nobjects_list_next2: Connection timed out' >&2; exit 1");
        domain(&host, &place).evict(KEY, "192.0.2.2:0/5").unwrap_err();
    }
}

#[test]
fn the_blocklist_is_read_and_errors_contain_no_key() {
    let (host, place) = (host(), image());
    let domain = domain(&host, &place);
    assert_eq!(domain.blocklist(KEY).unwrap(), ["192.0.2.1:0/70", "192.0.2.1:0/71"]);
    let lasts = |nonce| domain.check_blocklist_expiry(KEY, &format!("192.0.2.1:0/{nonce}")).is_ok();
    assert_eq!([70, 71, 72].map(lasts), [true, false, false]);
    domain.check_can_evict(KEY).unwrap();
    host.install_program(
        "ceph",
        r#"echo "2027-01-05T20:41:23.466+0000 7f10d631b6c0 -1 failed to decode key '$(cat)'" >&2; exit 1"#,
    );
    let error = domain.check_can_evict(KEY).unwrap_err().to_string();
    assert!(
        error.contains("cannot blocklist") && error.ends_with("ceph failed: failed to decode key '(key)'"),
        "{error}"
    );
    for invalid in ["[client.q]", "", &format!("key = {KEY}"), &format!("{KEY},ro,x")] {
        assert!(check_key(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn a_file_system_is_mounted_without_recovery_and_its_address_comes_from_debugfs() {
    let (host, place) = (host(), directory());
    let domain = domain(&host, &place);
    assert_eq!(domain.connect(&key).unwrap(), Medium::Directory(domain.local_path.clone()));
    domain.connect(&|| Err(Error::Interrupted)).unwrap();
    let call = host.calls().remove(0);
    assert!(call.starts_with("mount.ceph 192.0.2.7:3300,192.0.2.8:3300:/site "), "{call}");
    for option in ["name=q,", "mds_namespace=vms,", "noshare", "recover_session=no", "ms_mode=prefer-crc"] {
        assert!(call.contains(option), "{call}");
    }
    assert!(host.read("keys") == KEY && !call.contains(KEY));

    fs::write(cephfs::client_file(&domain), "fsid.client4305").unwrap();
    assert!(domain.client_address().unwrap_err().to_string().contains("debugfs"));
    let status = |address: &str| {
        let text = format!("instance: client.4305 (3){address}\nblocklisted: false");
        host.sh(&format!("put sys/kernel/debug/ceph/fsid.client4305/status '{text}'"));
        domain.client_address()
    };
    assert_eq!(status("[2001:db8::1]:0/32").unwrap().as_deref(), Some("[2001:db8::1]:0/32"));
    status("192.0.2.1:0/0").expect_err("that entry would blocklist the whole host");

    domain.retire_client().unwrap();
    assert!(host.calls().last().unwrap().starts_with("umount --force"));
    assert_eq!(domain.client_address().unwrap(), None);
    assert!(!cephfs::client_file(&domain).exists());
}
