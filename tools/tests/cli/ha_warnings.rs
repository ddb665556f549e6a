//! The warnings that an administrator gets when high availability or a fence device would not work.

use crate::site::{TestDir, reserve_port, until};

#[test]
fn with_kvm_ha_on_two_hosts_without_fencing_warns_at_creation_and_raises_alarms() {
    let dir = TestDir::new();
    let (n1, n2) = (dir.site("n1"), dir.host("n2"));
    n2.ok(&format!("join --wait {}", n1.ok("token create")));
    n1.ok("storage add one --shared ~/one");
    let causes = ["it has no watchdog", "host n1 is the only voter"];
    let warnings = n1.warnings("vm create db --image writer.raw --firmware bios --memory 64MiB --ha");
    assert!(causes.iter().all(|cause| warnings.contains(cause)), "{warnings}");

    n1.ok("vm start db --host n2 --wait");
    let (shown, status, host) = (n1.warnings("vm show db"), n1.ok("status"), n1.ok("host show n2"));
    for cause in causes {
        assert!(shown.contains(cause) && host.contains(cause), "{cause}: {shown}\n{host}");
        assert!(status.lines().any(|line| line.starts_with("ALARM:") && line.contains(cause)), "{cause}: {status}");
    }
}

#[test]
fn a_vm_without_a_permit_is_exported_by_one_host() {
    let dir = TestDir::new();
    let (n1, n2) = (dir.site("n1"), dir.host("n2"));
    n2.ok(&format!("join --wait {}", n1.ok("token create")));
    n1.ok("vm create huge --kernel /boot/vmlinuz --memory 4TiB --run-strategy always");
    until("n2 knows the VM", || n2.names("vm") == ["huge"]);
    let series = |host: &str| {
        let metrics = format!("curl -sSf --unix-socket {host}/run/hostd.sock http://host/metrics/vms");
        dir.sh(&format!("{metrics} | grep ^quorate_vm_status || true"))
    };
    until("n1 exports it", || series("n1").starts_with(r#"quorate_vm_status{name="huge",status="WaitForLaunch","#));
    assert_eq!(series("n2"), "");
}

#[test]
fn an_unreachable_redfish_device_is_reported_with_the_cause() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let options = format!("--option ip=127.0.0.1 --option ipport={} --option username=admin", reserve_port());
    host.ok(&format!("fence-device create n1 bmc --agent fence_redfish {options} --option password=s3cret"));
    host.rejects("fence-device test n1", "Connection refused");
    let shown = host.ok("host show n1");
    assert!(shown.contains("bmc has not passed a test yet") && !shown.contains("powers it off"), "{shown}");
}

#[test]
fn a_url_path_and_the_default_method_pass_the_agents_metadata() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    // Without an address the agents contact nothing.
    host.ok("fence-device create n1 bmc --agent fence_ipmilan --option method=onoff");
    host.ok("fence-device create n1 engine --agent fence_rhevm --option api_path=/ovirt-engine/api --option plug=vm1");
    let shown = host.ok("host show n1");
    assert!(shown.contains("method=onoff") && shown.contains("api_path=/ovirt-engine/api"), "{shown}");
}
