//! A host with a storage network routes between its own networks only by its administrator's choice.

use overlay::Overlay;

use crate::guest::Guest;
use crate::machine::{Machine, receive, transfer};
use crate::site::{INTERNET, Site};

/// Connects a NAS at 10.5.0.9 to host 1, runs `prepare` on that host, and starts a guest there. The LAN and the NAS
/// have routes to each other through the host.
fn site_with_nas(prepare: &str) -> (Site, Machine, Guest) {
    let (mut site, nas) = (Site::new(), Machine::new());
    site.hosts[0].machine.sh(&format!(
        "ip link add san type veth peer eth0 netns {}; ip address add 10.5.0.1/24 dev san; ip link set san up
         {prepare}",
        nas.path()
    ));
    nas.sh("ip address add 10.5.0.9/24 dev eth0; ip link set eth0 up; ip route add default via 10.5.0.1");
    site.router.sh("ip route add 10.5.0.0/24 via 10.0.0.1");
    let guest = site.boot("web", 0);
    (site, nas, guest)
}

/// Whether the host routes from the LAN to the NAS, and from the NAS to the LAN. Also checks that both reach the host.
fn routes(site: &Site, nas: &Machine) -> [bool; 2] {
    let host = &site.hosts[0].machine;
    [(&site.router, "10.0.0.1", nas, "10.5.0.9"), (nas, "10.5.0.1", &site.router, "10.0.0.254")].map(
        |(sender, gateway, receiver, address)| {
            let (socket, relay, target) = (sender.udp("0.0.0.0:0"), host.udp("0.0.0.0:9"), receiver.udp("0.0.0.0:9"));
            // The second datagram takes the same links, so it arrives after the first.
            socket.send_to(b"routed", (address, 9)).and_then(|_| socket.send_to(b"", (gateway, 9))).unwrap();
            receive(&relay);
            relay.send_to(b"relayed", (address, 9)).unwrap();
            let is_routed = receive(&target).0 == "routed";
            is_routed && receive(&target).0 == "relayed"
        },
    )
}

#[test]
fn a_host_that_loses_its_table_does_not_route_even_without_hostd() {
    let (mut site, nas, guest) = site_with_nas("echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter");
    let listener = site.router.listen("0.0.0.0:80");
    let client = guest.connect(format!("{INTERNET}:80")).unwrap();
    transfer(&listener.accept().unwrap().0, &client, 1 << 20, "a download with a strict reverse path filter");
    site.hosts[0].machine.sh("nft flush ruleset");
    assert_eq!(routes(&site, &nas), [false; 2]);

    // A new process restores deleted rules, and duplicates none.
    let rules = site.hosts[0].machine.sh("ip rule | sort");
    site.hosts[0].machine.sh("ip rule delete priority 32765; ip rule delete priority 32764");
    site.hosts[0].restart();
    site.update();
    assert_eq!(site.hosts[0].machine.sh("ip rule | sort"), rules);

    // The documented setup of VRFs moves the rule for the local table.
    site.hosts[0].machine.sh("nft flush ruleset; ip rule add priority 32765 table local; ip rule delete priority 0");
    assert_eq!(routes(&site, &nas), [false; 2]);
}

#[test]
fn a_router_keeps_routing() {
    for flags in ["ip_forward", "conf/eth0/forwarding conf/san/forwarding"] {
        let (site, nas, _guest) = site_with_nas(&format!("cd /proc/sys/net/ipv4; echo 1 | tee {flags}"));
        assert_eq!(routes(&site, &nas), [true; 2], "{flags}");
        assert_eq!(site.hosts[0].machine.sh("ip rule").lines().count(), 3, "{flags}");
    }
}

/// Docker sets `ip_forward` when it starts.
#[test]
fn the_guard_follows_later_changes_of_ip_forward() {
    let (mut site, nas, _guest) = site_with_nas("");
    for is_router in [true, false, true] {
        site.hosts[0].machine.sh(&format!("echo {} >/proc/sys/net/ipv4/ip_forward", u8::from(is_router)));
        site.hosts[0].with(Overlay::repair);
        assert_eq!(routes(&site, &nas), [is_router; 2]);
        site.hosts[0].machine.sh("nft flush ruleset");
        assert_eq!(routes(&site, &nas), [is_router; 2], "without the table");
    }
}
