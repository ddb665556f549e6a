use std::fs;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use rustix::io::Errno;
use statemachine::command::Actor;
use statemachine::state::CapabilityStatus;

use super::probes::{Finding, probe_cgroup, probe_iommu, probe_pressure, probe_selinux, probe_socket_abort};
use super::*;
use crate::test_site::{Site, TestCluster, boot};

/// Runs a probe on a tree whose files all have `content`.
fn on_files(probe: fn(&Path) -> Finding, files: &[&str], content: &str) -> String {
    let root = tempfile::tempdir().unwrap();
    for path in files.iter().map(|file| root.path().join(file)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    probe(root.path()).map_or("unknown".to_owned(), |(status, detail)| format!("{}: {detail}", status.as_str()))
}

#[test]
fn a_missing_feature_is_distinguished_from_a_missing_file_system() {
    for probe in [probe_selinux, probe_iommu, probe_cgroup, probe_pressure] {
        assert_eq!(on_files(probe, &[], ""), "unknown");
        assert!(on_files(probe, &["sys/fs/ext4", "sys/class/net", "proc/self"], "").starts_with("missing"));
    }
    assert_eq!(on_files(probe_selinux, &["sys/fs/selinux/enforce"], "1"), "available: enforcing");
    assert_eq!(on_files(probe_selinux, &["sys/fs/selinux/enforce"], "0"), "available: permissive");
    assert_eq!(on_files(probe_selinux, &["sys/fs/selinux/enforce/unreadable"], ""), "unknown");
    assert_eq!(on_files(probe_iommu, &["sys/class/iommu/dmar0"], ""), "available: enabled");
    assert_eq!(on_files(probe_pressure, &["proc/self", "proc/pressure/cpu"], ""), "available: enabled");
    assert_eq!(on_files(probe_cgroup, &["sys/fs/cgroup/memory/cgroup.procs"], ""), "missing: version 1");
    let unified = ["sys/fs/cgroup/cgroup.procs", "sys/fs/cgroup/cgroup.controllers"];
    assert_eq!(on_files(probe_cgroup, &unified, ""), "available: version 2");
}

#[test]
fn a_netlink_family_is_found_only_if_it_exists() {
    assert_eq!(netlink::find_family("nlctrl"), Ok(()));
    assert_eq!(netlink::find_family("quorate-none"), Err(Errno::NOENT));
}

#[test]
fn socket_aborts_are_available_exactly_if_ss_can_abort_a_connection() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = server.local_addr().unwrap();
    let mut client = TcpStream::connect(address).unwrap();
    let is_available = probe_socket_abort().unwrap().0 == CapabilityStatus::Available;
    client.write_all(b"the probe aborts no other socket").unwrap();
    std::process::Command::new("ss").args(["--tcp", "--kill", "dst", &address.to_string()]).output().unwrap();
    assert_eq!(is_available, client.write_all(b"late").is_err());
}

#[tokio::test]
async fn an_outdated_report_is_replaced_and_a_reboot_clears_it() {
    let site = Arc::new(Site::with_hosts(1));
    let host = *site.current_fold().state.hosts.iter().next().unwrap().0;
    let (cluster, first_boot) = (TestCluster::new(&site, host), site.boot_of(host));
    let logged = || site.current_fold().state.host_capabilities.get(&host).cloned();
    site.expect_accepted(
        Actor::Host(host),
        Command::ReportCapabilities { host, boot: first_boot, capabilities: Vec::new() },
    );
    assert_eq!(report(&*cluster, first_boot).await, Ok(Pass::Done));
    assert_eq!(logged(), Some(probe().await.unwrap()));

    site.report_boot(host, boot(999));
    assert_eq!(report(&*cluster, first_boot).await, Ok(Pass::Skipped));
    assert_eq!(logged(), None);
}
