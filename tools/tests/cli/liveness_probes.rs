//! Liveness probes of real guests. The probed services are ports of the test.

use std::net::TcpListener;

use nix::sched::{CloneFlags, unshare};

use crate::site::{TestDir, until};

#[test]
fn with_tun_with_kvm_with_seabios_a_probe_resets_a_hung_guest_but_not_one_that_reboots() {
    // A probe must not use a loopback address.
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    let dir = TestDir::new();
    dir.sh("ip link set lo up; ip address add 192.0.2.5/32 dev lo");
    let host = dir.site("n1");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/power_button.s");
    dir.sh(&format!("as --32 -o b.o {source}; objcopy -O binary b.o b.raw; truncate -s 1M b.raw"));
    let [rebooting, hung] = ["rebooting", "hung"].map(|name| {
        let service = TcpListener::bind("192.0.2.5:0").unwrap();
        service.set_nonblocking(true).unwrap();
        let probe = service.local_addr().unwrap();
        dir.sh(&format!("cp b.raw images/{name}.raw"));
        host.ok(&format!(
            "vm create {name} --disk id=root,path=~/images/{name}.raw --firmware bios --memory 64MiB --no-nics \
             --probe tcp://{probe} --start --wait"
        ));
        service
    });
    until("the first guest passes its probe", || rebooting.accept().is_ok());
    drop(rebooting);
    host.ok("vm reset rebooting");
    // The second guest fails a round later, so its reset proves that the first has failed often enough.
    while hung.accept().is_ok() {}
    until("the second guest passes its probe", || hung.accept().is_ok());
    drop(hung);
    let resets = |name: &str| host.ok(&format!("events --kind VmObservedUnwell --entity vm/{name}"));
    until("the hung guest is reset", || resets("hung").contains("VmObservedUnwell"));
    assert!(!resets("rebooting").contains("VmObservedUnwell"), "{}", resets("rebooting"));
}
