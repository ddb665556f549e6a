//! Physical networks on the bridges of the hosts. VLANs need a kernel module that only `lab show vlan` is sure to have.

use std::collections::BTreeMap;
use std::fs::File;
use std::time::Duration;

use pnet_base::MacAddr;
use statemachine::command::{Command, PhysicalSettings, ProfileSettings};
use statemachine::network::{NicFilter, VlanRange};
use statemachine::state::Nic;

use crate::guest::{Guest, next_frame};
use crate::machine::{DEADLINE, transfer};
use crate::site::Site;

const OTHER_MAC: MacAddr = MacAddr(2, 0, 0, 0, 0, 0x99);
/// An EtherType for local use, which no kernel responds to.
const TEST_TYPE: [u8; 2] = [0x88, 0xb6];

/// Each host has `eth0` and its address on the bridge `br0`, which is the uplink of the untagged network `office`.
pub(crate) fn site() -> Site {
    let mut site = Site::new();
    for (number, host) in (1..).zip(&site.hosts) {
        host.machine.sh(&format!(
            "ip address flush eth0; ip link add br0 type bridge; ip link set eth0 master br0
             ip address add 10.0.0.{number}/24 dev br0; ip link set br0 up"
        ));
    }
    site.cluster.root(Command::NetworkRemove { name: "lan".to_owned() }).unwrap();
    let settings = PhysicalSettings::default();
    site.cluster.root(Command::PhysicalNetworkCreate { name: "office".to_owned(), settings }).unwrap();
    site.update();
    site
}

impl Site {
    pub(crate) fn boot_static(&mut self, name: &str, host: usize, address: &str) -> Guest {
        let nic = Nic::on_network("net0", "office");
        self.place(name, host, nic.clone());
        self.update();
        let mut guest = Guest::new(nic.effective_mac(self.cluster.vm(name)), 1500);
        guest.plug(self.attach(name, host).unwrap());
        guest.sh(&format!("ip address add {address}/24 dev eth0"));
        guest
    }

    pub(crate) fn set_profile(&mut self, name: &str, filter: NicFilter, trunk: Vec<VlanRange>) {
        let (network, settings) =
            ("office".to_owned(), Some(ProfileSettings { filter: Some(filter), trunk: Some(trunk) }));
        self.cluster.root(Command::NicProfileSet { network, name: name.to_owned(), settings }).unwrap();
        self.update();
    }

    /// The tap of a new VM, which no guest reads.
    pub(crate) fn raw_tap(&mut self, name: &str, host: usize, profile: &str) -> File {
        self.place(name, host, Nic { profile: profile.to_owned(), ..Nic::on_network("net0", "office") });
        self.update();
        let tap = self.attach(name, host).unwrap();
        rustix::io::ioctl_fionbio(&tap, true).unwrap();
        tap.into()
    }

    /// The problem of each host after a repair.
    fn problems(&mut self) -> Vec<String> {
        let (state, mut problems) = (self.state(), Vec::new());
        for host in &mut self.hosts {
            problems.push(host.with(|overlay| {
                overlay.update(&state);
                overlay.repair();
                let no_link = || overlay.networks_without_link().contains("office").then(|| "no link".to_owned());
                overlay.errors().remove("office").or_else(no_link).unwrap_or_default()
            }));
        }
        problems
    }

    /// The result of `network check` for each host.
    fn check(&mut self) -> Vec<String> {
        let probes: Vec<_> =
            self.hosts.iter_mut().map(|host| host.with(|it| it.segment_probe("office").unwrap())).collect();
        let reports: BTreeMap<_, _> = std::thread::scope(|scope| {
            let running = self.hosts.iter().zip(probes).map(|(host, probe)| {
                let (id, machine) = (host.id, &host.machine);
                scope.spawn(move || (id, machine.run(|| probe.run([7; 16], Duration::from_secs(3)).unwrap())))
            });
            running.collect::<Vec<_>>().into_iter().map(|thread| thread.join().unwrap()).collect()
        });
        let state = self.state();
        let found = overlay::diagnose(state.physical_networks.get("office").unwrap(), &reports, &|_| "host".to_owned());
        found.into_values().map(|(_, problem)| problem.unwrap_or_default()).collect()
    }
}

fn frame(to: MacAddr, from: MacAddr, tag: Option<(u16, u16)>, label: u8) -> Vec<u8> {
    let tag = tag.map(|(kind, vlan)| [kind.to_be_bytes(), vlan.to_be_bytes()].concat()).unwrap_or_default();
    [&to.octets()[..], &from.octets(), &tag, &TEST_TYPE, &[label; 64]].concat()
}

/// Sends the frames, then one that every filter passes, and returns the labels of those that each tap receives before it.
fn labels_received<const N: usize>(sender: &Guest, frames: &[Vec<u8>], taps: [&File; N]) -> [String; N] {
    frames.iter().for_each(|frame| sender.send_frame(frame));
    sender.send_frame(&frame(MacAddr::broadcast(), sender.mac, None, b'.'));
    taps.map(|tap| {
        let frames = std::iter::repeat_with(|| next_frame(tap, DEADLINE.as_secs() as i64).expect("the last frame"));
        let own = frames.filter(|frame| frame.len() > 66 && frame[frame.len() - 66..].starts_with(&TEST_TYPE));
        own.map(|frame| char::from(*frame.last().unwrap())).take_while(|label| *label != '.').collect()
    })
}

#[test]
fn guests_reach_each_other_and_the_lan_across_migrations_and_restarts() {
    let mut site = site();
    let bridge = "ip -o link show br0 | cut -d' ' -f3-";
    let (nic_mac, before) =
        (site.hosts[0].machine.sh("ip -br link show eth0 | awk '{print $3}'"), site.hosts[0].machine.sh(bridge));
    assert!(before.contains(&nic_mac) && before.contains("mtu 1500"), "the host's bridge has changed: {before}");
    let (mut web, db) = (site.boot_static("web", 0, "10.0.0.101"), site.boot_static("db", 1, "10.0.0.102"));
    let listeners = [(db.listen("0.0.0.0:80"), "10.0.0.102:80"), (site.router.listen("0.0.0.0:80"), "10.0.0.254:80")];
    let connections = listeners.map(|(listener, address)| (web.connect(address).unwrap(), listener.accept().unwrap()));
    for to in [2, 1, 0] {
        site.migrate("web", &mut web, to, &[0, 1, 2]);
        site.hosts[to].restart();
        site.update();
        for (client, (server, from)) in &connections {
            assert_eq!(from.ip().to_string(), "10.0.0.101");
            transfer(client, server, 1 << 20, "from the guest");
            transfer(server, client, 1 << 20, "to the guest");
        }
    }
    let links = site.hosts[0].machine.sh("ip -br link");
    assert!(links.contains("qlan2"), "{links}");
    site.hosts[0].with(|overlay| overlay.update(&Default::default()));
    assert_eq!(site.hosts[0].machine.sh("ip -br link | cut -d' ' -f1 | cut -d@ -f1 | sort"), "br0\neth0\nlo");
}

#[test]
fn a_profile_limits_the_frames_from_and_to_a_guest() {
    let mut site = site();
    let trunk = vec![VlanRange { first: 10, last: 11 }];
    site.set_profile("open", NicFilter::None, Vec::new());
    site.set_profile("plain", NicFilter::Mac, Vec::new());
    site.set_profile("trunk", NicFilter::Vlan, trunk.clone());
    let guest = site.boot_static("web", 0, "10.0.0.101");
    let taps = [("open", 1), ("plain", 1), ("trunk", 0)].map(|(name, host)| site.raw_tap(name, host, name));
    let (all, own) = (MacAddr::broadcast(), guest.mac);
    let frames = [
        frame(all, own, None, b'u'),
        frame(all, OTHER_MAC, None, b'f'),
        frame(all, own, Some((0x8100, 10)), b't'),
        frame(all, OTHER_MAC, Some((0x8100, 11)), b'g'),
        frame(all, own, Some((0x8100, 12)), b'x'),
        frame(all, own, Some((0x8100, 0)), b'0'),
        frame(all, own, Some((0x88a8, 10)), b'q'),
        [&frame(all, own, Some((0x8100, 10)), b'd')[..16], &[0x81, 0, 0, 99], &TEST_TYPE, &[b'd'; 64]].concat(),
        frame(MacAddr(1, 0x80, 0xc2, 0, 0, 0), own, None, b'b'),
    ];
    for (filter, trunk, expected) in [
        (NicFilter::Mac, Vec::new(), ["u", "u", "u"]),
        (NicFilter::Mac, trunk.clone(), ["ut", "u", "ut"]),
        (NicFilter::Vlan, trunk, ["uftgb", "ufb", "uftgb"]),
        (NicFilter::None, Vec::new(), ["uftgx0qdb", "ufb", "uftgb"]),
    ] {
        site.set_profile("default", filter, trunk);
        assert_eq!(labels_received(&guest, &frames, taps.each_ref()), expected, "{filter:?}");
    }
}

#[test]
fn a_guest_cannot_attract_the_frames_of_another_with_a_link_local_frame() {
    let mut site = site();
    let (thief, victim) = (site.boot_static("thief", 0, "10.0.0.101"), site.raw_tap("victim", 0, ""));
    let victim_mac = Nic::on_network("net0", "office").effective_mac(site.cluster.vm("victim"));
    let forged = frame(MacAddr(1, 0x80, 0xc2, 0, 0, 0x0e), victim_mac, None, b'f');
    assert_eq!(labels_received(&thief, &[forged, frame(victim_mac, thief.mac, None, b'v')], [&victim]), ["v"]);
}

#[test]
fn a_host_names_what_is_wrong_with_its_uplink_and_recovers() {
    let mut site = site();
    let web = site.boot_static("web", 2, "10.0.0.101");
    for (fault, repair, expected) in [
        ("ip link set br0 down", "ip link set br0 up", "br0 is down"),
        ("ip link set br0 mtu 1400", "ip link set br0 mtu 1500", "br0 has the MTU 1400; raise it to 1500"),
        ("ip link set eth0 down", "ip link set eth0 up", "no link"),
        ("ip link set qlan2 nomaster", "true", ""),
        (
            "ip link del br0; ip address add 10.0.0.3/24 dev eth0",
            "ip address flush eth0; ip link add br0 type bridge; ip link set eth0 master br0
             ip address add 10.0.0.3/24 dev br0; ip link set br0 up",
            "an untagged network needs a bridge, and eth0 is none",
        ),
    ] {
        site.hosts[2].machine.sh(fault);
        let problems = site.problems();
        assert!(problems[..2] == ["", ""] && problems[2].starts_with(expected), "{fault}: {problems:?}");
        site.hosts[2].machine.sh(repair);
        crate::machine::until("the problem is gone", || site.problems() == ["", "", ""]);
        web.sh("ip neigh flush all; busybox ping -c 1 -w 20 10.0.0.254 || busybox ping -c 1 -w 20 10.0.0.254");
    }
    site.hosts[1].machine.sh("ip link set eth0 mtu 9000");
    site.problems();
    assert!(
        site.hosts[1].machine.sh("ip link show br0").contains("mtu 9000"),
        "the network holds the bridge's MTU down"
    );
    for (uplink, expected) in [("eth9", "there is no interface eth9"), ("eth0", "eth0 is a port of br0; use br0")] {
        let settings =
            PhysicalSettings { host_uplinks: vec![(site.hosts[2].id, uplink.to_owned())], ..Default::default() };
        site.cluster.root(Command::PhysicalNetworkChange { name: "office".to_owned(), settings }).unwrap();
        assert!(site.problems()[2].starts_with(expected), "{:?}", site.problems());
        assert!(!site.hosts[2].machine.sh("ip -br link").contains("qlan"), "the guests are still on the old uplink");
    }
}

#[test]
fn a_check_names_the_host_whose_switch_port_is_wrong_and_no_guest_sees_it() {
    let mut site = site();
    site.set_profile("open", NicFilter::None, Vec::new());
    let tap = site.raw_tap("web", 0, "open");
    assert_eq!(site.check(), ["", "", ""]);
    assert!(std::iter::from_fn(|| next_frame(&tap, 0)).all(|frame| frame[12..14] != [0x88, 0xb5]));

    site.hosts[0].machine.sh("ip link set br0 type bridge stp_state 1; ip link set qlan2 nomaster");
    site.hosts[0].with(|overlay| {
        // The kernel sets the port's state after a delay.
        let is_blocked = |error: overlay::Error| error.to_string().contains("the spanning tree of its bridge");
        crate::machine::until("the port is blocked", || overlay.segment_probe("office").is_err_and(is_blocked));
    });
    site.hosts[0].machine.sh("ip link set br0 type bridge stp_state 0; ip link set qlan2 nomaster");

    site.router.sh("ip link set port2 mtu 1400");
    let found = site.check();
    assert!([&found[0], &found[2]] == ["", ""] && found[1].contains("passes has 1280"), "{found:?}");

    site.router.sh("ip link set port2 mtu 1500; ip link set port3 nomaster");
    site.router.sh(&format!(
        "ip link add spare type veth peer eth1 netns {}; ip link set spare master lan up",
        site.hosts[2].machine.path()
    ));
    site.hosts[2].machine.sh("ip link set eth1 up");
    let found = site.check();
    assert!(found[..2] == ["", ""] && found[2].contains("their frames arrive on eth1, but do not reach"), "{found:?}");
}
