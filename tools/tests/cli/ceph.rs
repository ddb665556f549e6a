//! The options for domains on Ceph. Each request is rejected or a dry run, so the host connects to nothing.

use crate::site::TestDir;

#[test]
fn the_location_and_the_key_of_a_ceph_domain_are_validated() {
    let (dir, files) = (TestDir::new(), tempfile::tempdir().unwrap());
    let host = dir.site("n1");
    let options = |name: &str, content: &str| {
        let file = files.path().join(name);
        std::fs::write(&file, content).unwrap();
        format!("--monitor 127.0.0.1,127.0.0.2 --client client.quorate --key-file {}", file.display())
    };
    let (key, keyring) = (options("key", &format!("AQ{}==\n", "A".repeat(36))), options("ring", "[client.quorate]\n"));
    for place in ["--rbd vms/site", "--cephfs vms", "--cephfs vms:/", "--cephfs vms:/site/"] {
        host.ok(&format!("--dry-run storage create ceph {place} {key}"));
    }
    host.rejects(&format!("--dry-run storage create ceph --rbd vms/site {keyring}"), "not a keyring");
    host.rejects(&format!("--dry-run storage create ceph --rbd vms/space/site {key}"), "a name in Ceph");
    host.rejects(&format!("--dry-run storage create ceph --cephfs vms {key} --monitor 127.0.0.3:3300"), "port 3300");
}
