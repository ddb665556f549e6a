//! Layer 2 overlays over plain VXLAN.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;

use overlay::ProbeScope;
use pnet_base::MacAddr;
use statemachine::command::{Command, TrafficCommand};
use statemachine::network::{NetworkPath, PathResult, PathStatus};
use statemachine::state::Nic;

use crate::guest::{Guest, next_frame};
use crate::machine::{DEADLINE, transfer, until};
use crate::site::{MTU, Site};

const NESTED_MAC: MacAddr = MacAddr(2, 0, 0, 0, 0, 0x99);
/// The end of a test frame, before its label.
const MARK: &[u8] = b"label ";

/// The site's only network is the layer 2 overlay `wire`, with the number 2.
pub(crate) fn site() -> Site {
    let mut site = Site::new();
    site.cluster.root(Command::NetworkRemove { name: "lan".to_owned() }).unwrap();
    site.update();
    site.create_layer2("wire");
    site
}

/// The tap of a VM, which the test reads and writes in place of a guest.
pub(crate) struct RawNic {
    pub tap: File,
    pub mac: MacAddr,
}

impl RawNic {
    pub(crate) fn send(&self, frame: &[u8], label: char) {
        (&self.tap).write_all(&[&[0; 10], frame, MARK, &[label as u8]].concat()).unwrap();
    }

    /// Sends the announcement of the VMM, which every filter passes.
    pub(crate) fn announce(&self, label: char) {
        self.send(&rarp(self.mac), label);
    }

    /// The labels of the frames that arrive before the one with the label `last`.
    #[track_caller]
    pub(crate) fn labels_before(&self, last: char) -> String {
        let next = || next_frame(&self.tap, DEADLINE.as_secs() as i64).unwrap_or_else(|| panic!("no frame {last}"));
        let label = |mut frame: Vec<u8>| frame.pop().filter(|_| frame.ends_with(MARK)).map(char::from);
        std::iter::repeat_with(next).filter_map(label).take_while(|label| *label != last).collect()
    }
}

pub(crate) fn ethernet(to: MacAddr, from: MacAddr, rest: &[u8]) -> Vec<u8> {
    [&to.octets()[..], &from.octets(), rest].concat()
}

/// With an EtherType for local use, which no kernel responds to.
pub(crate) fn test_frame(to: MacAddr, from: MacAddr) -> Vec<u8> {
    ethernet(to, from, &[&[0x88, 0xb6][..], &[0; 46]].concat())
}

fn rarp(mac: MacAddr) -> Vec<u8> {
    let message = [&[0x80, 0x35, 0, 1, 8, 0, 6, 4, 0, 3][..], &mac.octets(), &[0; 4], &mac.octets(), &[0; 22]];
    ethernet(MacAddr::broadcast(), mac, &message.concat())
}

impl Site {
    pub(crate) fn create_layer2(&mut self, name: &str) {
        let command = TrafficCommand::Layer2Create { name: name.to_owned(), mtu: MTU, encrypted: false };
        self.cluster.root(command.into()).unwrap();
        self.update();
    }

    pub(crate) fn raw_nic(&mut self, name: &str, host: usize, nic: Nic) -> RawNic {
        self.place(name, host, nic.clone());
        self.update();
        let tap = self.attach(name, host).unwrap();
        rustix::io::ioctl_fionbio(&tap, true).unwrap();
        RawNic { tap: tap.into(), mac: nic.effective_mac(self.cluster.vm(name)) }
    }

    /// Starts a guest that has no address yet.
    pub(crate) fn boot_unconfigured(&mut self, name: &str, host: usize, nic: Nic) -> Guest {
        let RawNic { tap, mac } = self.raw_nic(name, host, nic);
        let mut guest = Guest::new(mac, MTU);
        guest.plug(tap.into());
        guest
    }

    /// Runs a command in the namespace with this pin.
    pub(crate) fn in_namespace(&self, host: usize, pin: &str, command: &str) -> String {
        let host = &self.hosts[host];
        host.machine.sh(&format!("nsenter --net={}/netns/{pin} {command}", host.config.run_dir.display()))
    }

    fn flood_list(&self, host: usize) -> String {
        self.in_namespace(host, "wire.p2", "bridge fdb | awk '/^00:00:00:00:00:00/ {print $5}' | sort | xargs")
    }

    /// The results of each host for the path between guests.
    fn guest_paths(&mut self, scope: ProbeScope) -> Vec<Vec<PathResult>> {
        let ids: BTreeSet<_> = self.hosts.iter().map(|host| host.id).collect();
        for host in &mut self.hosts {
            host.with(|overlay| match scope {
                ProbeScope::Check => overlay.prepare_check("wire", ids.clone()).unwrap(),
                ProbeScope::Monitor => assert!(overlay.prepare_probes().0.contains("wire")),
            });
        }
        std::thread::scope(|threads| {
            let running = self.hosts.iter_mut().map(|host| {
                threads.spawn(move || host.with(|overlay| overlay.path_probe("wire", scope).unwrap().run().unwrap()))
            });
            running.collect::<Vec<_>>().into_iter().map(|thread| thread.join().unwrap()).collect()
        })
    }
}

pub(crate) fn wire() -> Nic {
    Nic::on_network("net0", "wire")
}

#[test]
fn any_address_and_vlan_tag_passes_once_and_learned_addresses_are_not_flooded() {
    let mut site = site();
    let [one, two, three] = [0, 1, 2].map(|host| site.raw_nic(&format!("vm{host}"), host, wire()));
    let all = MacAddr::broadcast();
    let mut tagged = ethernet(all, one.mac, &[0x81, 0, 0, 20, 0x88, 0xb6]);
    tagged.resize(18 + usize::from(MTU) - MARK.len() - 1, 0);
    one.send(&test_frame(all, NESTED_MAC), 'n');
    one.send(&tagged, 't');
    one.send(&test_frame(MacAddr(2, 0, 0, 0, 0, 0x77), one.mac), 'u');
    one.announce('.');
    assert_eq!([&two, &three].map(|nic| nic.labels_before('.')), ["ntu", "ntu"]);

    site.hosts[1].with(|overlay| {
        overlay.request_full_repair();
        overlay.repair();
    });
    two.send(&test_frame(NESTED_MAC, two.mac), 'r');
    two.announce('.');
    assert_eq!([&one, &three].map(|nic| nic.labels_before('.')), ["r", ""]);
    let learned = site.in_namespace(1, "wire.p2", "bridge fdb");
    assert!(learned.contains(&format!("{NESTED_MAC} dev quplink dst 10.0.0.1")), "{learned}");
}

#[test]
fn a_router_guest_with_a_dhcp_server_connects_two_overlays_across_migrations_and_restarts() {
    let mut site = site();
    site.create_layer2("back");
    let (front, back) = (wire(), Nic::on_network("net1", "back"));
    site.place_with("router", 1, vec![front.clone(), back.clone()]);
    site.update();
    let vm = site.cluster.vm("router");
    let [router, second] = [front, back].map(|nic| {
        let mut guest = Guest::new(nic.effective_mac(vm), MTU);
        guest.plug(site.hosts[1].with(|overlay| overlay.attach(vm, &nic, 1)).unwrap().0.remove(0));
        guest
    });
    second.sh(&format!("ip link set eth0 down name eth1 netns {}", router.path()));
    let (config, leases) = (site.path("udhcpd.conf"), site.path("leases"));
    let lines = "interface eth0\nstart 10.1.0.50\nend 10.1.0.50\noption subnet 255.255.255.0\noption router 10.1.0.1";
    std::fs::write(&config, format!("{lines}\nlease_file {}\n", leases.display())).unwrap();
    router.sh("ip address add 10.1.0.1/24 dev eth0; ip address add 10.2.0.1/24 dev eth1; ip link set eth1 up
         echo 1 >/proc/sys/net/ipv4/ip_forward");
    let (mut web, db) =
        (site.boot_unconfigured("web", 0, wire()), site.boot_unconfigured("db", 2, Nic::on_network("net0", "back")));
    db.sh("ip address add 10.2.0.2/24 dev eth0; ip route add default via 10.2.0.1");
    let mut server = std::process::Command::new("busybox");
    let mut server = router.run(|| server.args(["udhcpd", "-f", "-a", "10"]).arg(&config).spawn().unwrap());
    let lease = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| site.request_lease(&web)));
    server.kill().and_then(|()| server.wait()).unwrap();
    assert_eq!(lease.unwrap().trim(), "10.1.0.50/24 10.1.0.1");

    let listener = db.listen("0.0.0.0:80");
    let (client, (server, from)) = (web.connect("10.2.0.2:80").unwrap(), listener.accept().unwrap());
    assert_eq!(from.ip().to_string(), "10.1.0.50");
    for (to, flood_list) in [(2, "10.0.0.3"), (1, ""), (0, "10.0.0.1")] {
        site.migrate("web", &mut web, to, &[0, 1, 2]);
        web.send_frame(&rarp(web.mac));
        transfer(&server, &client, 1 << 20, "to the guest");
        let uplink = |site: &Site| site.in_namespace(to, "wire.p2", "ip -o link show quplink");
        let before = uplink(&site);
        site.hosts[to].restart();
        site.update();
        assert_eq!((uplink(&site), site.flood_list(1)), (before, flood_list.to_owned()));
        transfer(&client, &server, 1 << 20, "from the guest");
    }
}

#[test]
fn a_host_forgets_what_it_has_learned_before_it_had_a_guest() {
    let mut site = site();
    let (mut web, peer) = (site.boot_unconfigured("web", 0, wire()), site.raw_nic("peer", 0, wire()));
    let (_other, early) = (site.raw_nic("other", 1, wire()), site.raw_nic("early", 2, wire()));
    web.send_frame(&[&rarp(web.mac), MARK, b"."].concat());
    early.labels_before('.');
    let mut visitor = Guest::new(early.mac, MTU);
    visitor.plug(early.tap.into());
    site.migrate("early", &mut visitor, 0, &[0, 1, 2]);
    site.migrate("web", &mut web, 1, &[0, 1, 2]);
    web.send_frame(&[&rarp(web.mac), MARK, b"!"].concat());
    peer.labels_before('!');
    let late = site.raw_nic("late", 2, wire());
    let moved = RawNic { tap: web.unplug().unwrap().try_clone().unwrap(), mac: web.mac };
    late.send(&test_frame(web.mac, late.mac), 'u');
    late.announce('.');
    assert_eq!(moved.labels_before('.'), "u");
}

#[test]
fn all_frames_are_flooded_if_the_hosts_have_different_ports() {
    let mut site = site();
    let (host, address) = (site.hosts[1].id, "10.0.0.2:8443");
    site.cluster.fold.state.hosts.insert(host, {
        let mut changed = site.cluster.fold.state.hosts.get(&host).unwrap().clone();
        changed.address = address.to_owned();
        changed
    });
    site.hosts[1].config.listen = address.parse().unwrap();
    site.hosts[1].restart();
    let [one, two] = [0, 1].map(|host| site.raw_nic(&format!("vm{host}"), host, wire()));
    one.announce('.');
    two.labels_before('.');
    two.send(&test_frame(one.mac, two.mac), 'u');
    two.announce('.');
    assert_eq!(one.labels_before('.'), "u");
}

#[test]
fn only_hosts_can_send_into_the_overlay_and_nothing_listens_after_its_removal() {
    let mut site = site();
    let [one, two] = [0, 1].map(|host| site.raw_nic(&format!("vm{host}"), host, wire()));
    let packet = |label: &[u8]| [&[8, 0, 0, 0, 0, 0, 2, 0][..], &rarp(NESTED_MAC), MARK, label].concat();
    site.router.udp("0.0.0.0:0").send_to(&packet(b"x"), "10.0.0.1:7445").unwrap();
    site.hosts[2].machine.udp("0.0.0.0:0").send_to(&packet(b"h"), "10.0.0.1:7445").unwrap();
    two.announce('.');
    assert_eq!(one.labels_before('.'), "h");

    site.hosts[0].restart();
    site.hosts[0].with(|overlay| overlay.update(&Default::default()));
    until("the port is closed", || site.hosts[0].machine.sh("ss -Huln; nft list tables").is_empty());
}

#[test]
fn the_probes_cover_the_hosts_with_guests_and_a_check_covers_all() {
    use PathStatus::{Failed, Ok, Untested};
    let statuses = |all: &[Vec<PathResult>]| -> Vec<Vec<PathStatus>> {
        assert!(all.iter().flatten().all(|result| result.path == NetworkPath::Guests), "{all:?}");
        all.iter().map(|results| results.iter().map(|result| result.status).collect()).collect()
    };
    let mut site = site();
    let nics = [0, 1].map(|host| site.raw_nic(&format!("vm{host}"), host, wire()));
    assert_eq!([0, 1, 2].map(|host| site.flood_list(host)), ["10.0.0.2", "10.0.0.1", "10.0.0.1 10.0.0.2"]);
    assert_eq!(statuses(&site.guest_paths(ProbeScope::Monitor)), [[Ok], [Ok], [Untested]]);
    assert_eq!(statuses(&site.guest_paths(ProbeScope::Check)), [[Ok; 2]; 3]);
    assert!(nics.iter().all(|nic| next_frame(&nic.tap, 0).is_none()), "a guest has received a probe");
    let tunnels = site.hosts[0].with(|overlay| overlay.probe_round().unwrap().run(DEADLINE).unwrap());
    assert_eq!(tunnels.into_values().collect::<Vec<_>>(), [true; 2]);

    site.hosts[1]
        .machine
        .sh("nft 'add table ip filter; add chain ip filter INPUT { type filter hook input priority 0; policy drop; }'");
    let results = site.guest_paths(ProbeScope::Monitor);
    assert_eq!(statuses(&results), [[Failed], [Failed], [Untested]]);
    assert!(results[0][0].detail.contains("7445"), "{results:?}");
}

#[test]
fn a_guest_cannot_fill_the_bridges_with_source_addresses() {
    let mut site = site();
    let [one, two] = [0, 1].map(|host| site.raw_nic(&format!("vm{host}"), host, wire()));
    one.announce('a');
    let source = |number: u16| MacAddr(2, 0, 0, 1, number.to_be_bytes()[0], number.to_be_bytes()[1]);
    // The bridge forwards no frame to the port that it came from.
    (0..2048).for_each(|number| one.send(&test_frame(one.mac, source(number)), 'x'));
    one.send(&test_frame(two.mac, source(7)), 'k');
    one.send(&test_frame(two.mac, source(2048)), 'n');
    one.announce('.');
    assert_eq!(two.labels_before('.'), "ak");
}
