//! Outbound IPv6. The LAN is 2001:db8:1::/64, and its router also has the outside addresses.

use std::io::ErrorKind;

use overlay::ProbeScope;
use statemachine::command::{Command, OverlayOptionsChange};
use statemachine::network::{PathResult, PathStatus};
use statemachine::state::FenceDevice;

use crate::machine::{transfer, until};
use crate::site::Site;

const OUTSIDE: &str = "2001:db8:9::1";
const BMC: &str = "2001:db8:8::1";
const PRIVATE: &str = "fd00:1::1";

fn status(site: &mut Site) -> PathStatus {
    let results = site.hosts[0].with(|overlay| overlay.path_probe("lan", ProbeScope::Monitor).unwrap().run()).unwrap();
    results.iter().find(|it| it.target == PathResult::IPV6_TARGET).unwrap().status
}

#[test]
fn guests_reach_outside_machines_over_ipv6_but_no_host_or_server() {
    let mut site = Site::new();
    site.router.sh(&format!(
        "ip address add 2001:db8:1::fe/64 dev lan nodad; for ip in {OUTSIDE} {BMC} {PRIVATE}; do ip address add $ip dev lo; done"
    ));
    for (number, host) in (1..).zip(&site.hosts) {
        host.machine.sh(&format!(
            "ip address add 2001:db8:1::{number}/64 dev eth0 nodad; ip route add default via 2001:db8:1::fe"
        ));
    }
    let [(guest, _), (neighbor, neighbor_ip)] = site.boot_with_ipv6([0, 1]);
    let set = |site: &mut Site, is_on| {
        site.change_options("lan", OverlayOptionsChange { outbound_ipv6: Some(is_on), ..Default::default() });
        until("the default route follows", || guest.sh("ip -6 route show default").contains("fe80::1") == is_on);
    };
    set(&mut site, true);
    assert_eq!(status(&mut site), PathStatus::Failed);
    site.hosts[0].machine.sh("echo 1 >/proc/sys/net/ipv6/conf/all/forwarding");
    assert_eq!(status(&mut site), PathStatus::Untested);

    let listener = site.router.listen("[::]:80");
    let (client, (server, from)) = (guest.connect(format!("[{OUTSIDE}]:80")).unwrap(), listener.accept().unwrap());
    assert_eq!(from.ip().to_string(), "2001:db8:1::1");
    site.hosts[0].restart();
    site.update();
    transfer(&server, &client, 4 << 20, "download");
    transfer(&client, &server, 4 << 20, "upload");
    let _between_guests = (neighbor.listen("[::]:80"), guest.connect(format!("[{neighbor_ip}]:80")).unwrap());

    let (name, agent, options) =
        ("bmc".to_owned(), "fence_ipmilan".to_owned(), [("ip".to_owned(), BMC.to_owned())].into());
    let device = FenceDevice { name, agent, options, secrets: [].into(), order: 1 };
    site.cluster.root(Command::FenceDeviceSet { host: site.hosts[2].id, device: device.into() }).unwrap();
    site.update();
    // The kernel limits the rate of the ICMP errors that end these attempts.
    site.hosts[0].in_network("sh -c 'echo 0 >/proc/sys/net/ipv6/icmp/ratelimit'");
    let _services = site.hosts.iter().map(|host| host.machine.listen("[::]:80")).collect::<Vec<_>>();
    for target in ["2001:db8:1::1", "2001:db8:1::2", "2001:db8:1::fe", BMC, PRIVATE] {
        assert_eq!(
            guest.connect(format!("[{target}]:80")).unwrap_err().kind(),
            ErrorKind::PermissionDenied,
            "{target}"
        );
    }

    set(&mut site, false);
    assert_eq!(site.hosts[0].in_network("ip -6 address show dev br0"), "");
}
