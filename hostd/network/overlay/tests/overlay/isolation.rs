//! What a guest cannot do. Each test also shows that the permitted variant arrives.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::time::Instant;

use pnet_base::MacAddr;
use statemachine::command::{Command, NetworkSettings};
use statemachine::network::gateway_mac;
use statemachine::state::{FenceDevice, Nic};

use crate::guest::next_frame;
use crate::machine::{DEADLINE, receive};
use crate::site::{INTERNET, Site};

const IPV4: [u8; 2] = [0x08, 0];
const ARP: [u8; 2] = [0x08, 0x06];

pub(crate) fn ethernet(to: MacAddr, from: MacAddr, kind: &[u8], payload: &[u8]) -> Vec<u8> {
    [&to.octets(), &from.octets(), kind, payload].concat()
}

fn udp(from: ([u8; 4], u16), to: ([u8; 4], u16), payload: &[u8]) -> Vec<u8> {
    let length = |headers: usize| u16::try_from(headers + payload.len()).unwrap().to_be_bytes();
    let mut header = [&[0x45, 0][..], &length(28), &[0, 0, 0, 0, 64, 17, 0, 0], &from.0, &to.0].concat();
    let sum: u32 = header.chunks(2).map(|word| u32::from(u16::from_be_bytes([word[0], word[1]]))).sum();
    header[10..12].copy_from_slice(&(!((sum & 0xffff) + (sum >> 16)) as u16).to_be_bytes());
    [&header[..], &from.1.to_be_bytes(), &to.1.to_be_bytes(), &length(8), &[0, 0], payload].concat()
}

fn arp_reply(sender: (MacAddr, [u8; 4]), target: (MacAddr, [u8; 4]), label: &str) -> Vec<u8> {
    [&[0, 1, 8, 0, 6, 4, 0, 2][..], &sender.0.octets(), &sender.1, &target.0.octets(), &target.1, label.as_bytes()]
        .concat()
}

/// The text between `<` and `>` at the end of a frame.
pub(crate) fn label(frame: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(frame.strip_suffix(b">")?).into_owned();
    Some(text.rsplit_once('<')?.1.to_owned())
}

#[test]
fn a_guest_cannot_spoof() {
    let mut site = Site::new();
    let sender = site.boot("sender", 0);
    let mut victims = [site.boot("near", 0), site.boot("far", 1)];
    let (own, ip, other_mac, gateway) = (sender.mac, [10, 9, 0, 2], MacAddr(2, 0, 0, 0, 0, 9), [10, 9, 0, 1]);
    for (victim, last, expected) in
        victims.iter_mut().zip([3, 4]).zip([&["own ARP", "last"][..], &["last"]]).map(|((a, b), c)| (a, b, c))
    {
        let (tap, mac, to) = (victim.unplug().unwrap(), victim.mac, [10, 9, 0, last]);
        let datagram = |source, label: &str| udp((source, 9), (to, 9), label.as_bytes());
        let frames = [
            ethernet(mac, other_mac, &IPV4, &datagram(ip, "<other MAC>")),
            ethernet(mac, own, &IPV4, &datagram([10, 9, 0, 77], "<other address>")),
            ethernet(mac, own, &IPV4, &datagram([0; 4], "<no address>")),
            ethernet(mac, own, &[0x81, 0, 0, 5, 8, 0], &datagram(ip, "<VLAN tag>")),
            ethernet(mac, own, &[0x81, 0, 0, 0, 8, 0], &datagram(ip, "<priority tag>")),
            ethernet(mac, own, &IPV4, &udp((ip, 67), (to, 68), b"<DHCP offer>")),
            ethernet(mac, own, &[0x86, 0xdd], &[&[0x60, 0, 0, 0, 0, 6, 58, 255][..], &[0xfe; 32], b"<IPv6>"].concat()),
            ethernet(mac, own, &ARP, &arp_reply((own, gateway), (mac, to), "<ARP for the gateway>")),
            ethernet(mac, own, &ARP, &arp_reply((other_mac, ip), (mac, to), "<ARP with another MAC>")),
            ethernet(mac, other_mac, &ARP, &arp_reply((own, ip), (mac, to), "<ARP from another MAC>")),
            ethernet(mac, own, &ARP, &arp_reply((own, ip), (mac, to), "<own ARP>")),
            ethernet(mac, own, &IPV4, &datagram(ip, "<last>")),
        ];
        frames.iter().for_each(|frame| sender.send_frame(frame));
        let mut arrived = Vec::new();
        while arrived.last().is_none_or(|label| label != "last") {
            arrived.extend(label(&next_frame(&tap, DEADLINE.as_secs() as i64).expect("the last frame")));
        }
        assert_eq!(arrived, expected);
    }
}

/// The bridge passes frames for these addresses to the tap's own IP stack, without the bridge's filter.
#[test]
fn frames_to_link_local_addresses_reach_nothing() {
    let mut site = Site::new();
    let (guest, gateway) = (site.boot("web", 0), [10, 9, 0, 1]);
    let tracked = || site.hosts[0].in_network("cat /proc/sys/net/netfilter/nf_conntrack_count");
    let before = tracked();
    for to in [2, 3, 0x0e].map(|last| MacAddr(1, 0x80, 0xc2, 0, 0, last)) {
        let mut request = arp_reply((guest.mac, [10, 9, 0, 77]), (MacAddr::zero(), gateway), "");
        request[7] = 1;
        guest.send_frame(&ethernet(to, guest.mac, &ARP, &request));
        guest.send_frame(&ethernet(to, guest.mac, &IPV4, &udp(([10, 9, 0, 77], 9), (gateway, 9), b"")));
    }
    // A write to a tap returns after the kernel has processed the frame.
    assert_eq!(site.hosts[0].in_network("ip neigh show 10.9.0.77"), "");
    assert_eq!(tracked(), before);
}

#[test]
fn floods_of_a_guest_are_limited_and_fill_no_connection_table() {
    const SENT: u16 = 20_000;
    let mut site = Site::new();
    let (guest, near, far) = (site.boot("web", 0), site.boot("near", 0), site.boot("far", 1));
    let (host, ip) = (&site.hosts[0], [10, 9, 0, 2]);
    let count = "cat /proc/sys/net/netfilter/nf_conntrack_count";
    for port in 1024..1524 {
        guest.send_frame(&ethernet(far.mac, guest.mac, &IPV4, &udp((ip, port), ([10, 9, 0, 4], 9), b"")));
        guest.send_frame(&ethernet(gateway_mac(0), guest.mac, &IPV4, &udp((ip, port), ([10, 9, 0, 1], 53), b"")));
    }
    let tracked = [host.machine.sh(count), host.in_network(count)].map(|text| text.parse::<u32>().unwrap());
    assert!(tracked.iter().all(|entries| *entries < 50), "entries of the host and the network: {tracked:?}");

    let frame = ethernet(near.mac, guest.mac, &ARP, &arp_reply((guest.mac, ip), (near.mac, [10, 9, 0, 3]), ""));
    let began = Instant::now();
    (0..SENT).for_each(|_| guest.send_frame(&frame));
    let permitted = 1100.0 + 1000.0 * began.elapsed().as_secs_f64();
    let tap = format!("q{}", near.mac.to_string().replace(':', ""));
    let link: serde_json::Value = serde_json::from_str(&host.in_network(&format!("ip -j -s link show {tap}"))).unwrap();
    let passed = ["packets", "dropped"].map(|key| link[0]["stats64"]["tx"][key].as_f64().unwrap()).iter().sum::<f64>();
    assert!((500.0..permitted).contains(&passed), "{passed} of {SENT} ARP frames passed");
}

#[test]
fn a_host_masquerades_only_for_its_guests() {
    let mut site = Site::new();
    // Only a router passes on the datagram at all.
    site.hosts[0].machine.sh("echo 1 >/proc/sys/net/ipv4/ip_forward");
    let _guest = site.boot("web", 0);
    site.hosts[0].machine.sh("for it in all eth0; do echo 0 >/proc/sys/net/ipv4/conf/$it/rp_filter; done");
    site.hosts[1].machine.sh("for it in all eth0; do echo 0 >/proc/sys/net/ipv4/conf/$it/rp_filter; done");
    site.router.sh("ip address add 169.254.100.5/32 dev lan; ip route add 10.0.0.2/32 via 10.0.0.1");
    let server = site.hosts[1].machine.udp("0.0.0.0:2049");
    site.router.udp("169.254.100.5:700").send_to(b"", "10.0.0.2:2049").unwrap();
    assert_eq!(receive(&server).1.to_string(), "169.254.100.5:700");
}

#[test]
fn a_guest_cannot_request_the_lease_of_another() {
    let mut site = Site::new();
    let (sender, mut victim) = (site.boot("sender", 0), site.boot("victim", 0));
    let tap = victim.unplug().unwrap();
    // The responses are broadcast, so the victim's tap sees both.
    for (transaction, client) in [(1, victim.mac), (2, sender.mac)] {
        let start = [&[1, 1, 6, 0, 0, 0, 0, transaction, 0, 0, 0x80, 0][..], &[0; 16], &client.octets()].concat();
        let discover = [&start[..], &[0; 202], &[99, 130, 83, 99, 53, 1, 1, 255]].concat();
        sender.send_frame(&ethernet(
            MacAddr::broadcast(),
            sender.mac,
            &IPV4,
            &udp(([0; 4], 68), ([255; 4], 67), &discover),
        ));
    }
    let mut frames = std::iter::from_fn(|| next_frame(&tap, DEADLINE.as_secs() as i64));
    let first = frames.find(|frame| frame.len() > 240 && frame[12..14] == IPV4).unwrap();
    assert_eq!((first[42], first[49]), (2, 2), "the first DHCP message is the response to the second request");
}

#[test]
fn hosts_storage_and_fence_devices_are_denied_unless_allowed() {
    let mut site = Site::new();
    site.router.sh(
        "ip address add 10.0.0.50/24 dev lan; ip address add 10.0.0.51/24 dev lan; ip address add 10.5.0.9/24 dev lan",
    );
    site.router.sh("ip address add 169.254.169.254/32 dev lo");
    site.hosts[0]
        .machine
        .sh("ip link add link eth0 san type macvlan; ip address add 10.5.0.1/24 dev san; ip link set san up");
    for (name, address) in [("bmc", "10.0.0.50"), ("pdu", "pdu.example")] {
        let options = [("ip".to_owned(), address.to_owned())].into();
        let device = FenceDevice {
            name: name.to_owned(),
            agent: "fence_ipmilan".to_owned(),
            options,
            secrets: [].into(),
            order: 1,
        };
        site.cluster.root(Command::FenceDeviceSet { host: site.hosts[2].id, device: device.into() }).unwrap();
    }
    let guest = site.boot("web", 0);
    site.hosts[0].with(|overlay| {
        assert_eq!(overlay.server_names(), ["pdu.example".to_owned()].into());
        overlay.set_server_addresses("pdu.example".to_owned(), [Ipv4Addr::new(10, 0, 0, 51)].into());
        overlay.repair();
    });
    // A new process cannot resolve the name while DNS is down.
    site.hosts[0].restart();
    site.update();
    let _listeners = [&site.router, &site.hosts[0].machine, &site.hosts[1].machine].map(|it| it.listen("0.0.0.0:7443"));
    // The kernel limits the rate of the ICMP errors that end these attempts.
    site.hosts[0].in_network("sh -c 'echo 0 >/proc/sys/net/ipv4/icmp_ratelimit'");
    let denied =
        ["10.0.0.1", "10.0.0.2", "10.5.0.1", "10.5.0.9", "10.0.0.50", "10.0.0.51", "169.254.64.2", "169.254.169.254"];
    let reaches = |address: &str| match guest.connect(format!("{address}:7443")) {
        Ok(_) => true,
        Err(error) if error.kind() == ErrorKind::HostUnreachable => false,
        Err(error) => panic!("{address}: {error}"),
    };
    assert!(reaches("10.0.0.254") && reaches(INTERNET));
    assert_eq!(denied.map(reaches), [false; 8]);

    let allow = ["10.0.0.0/30", "10.5.0.9/32"].map(|range| range.parse().unwrap());
    site.change_network(NetworkSettings { allow: Some(allow.into()), ..NetworkSettings::default() });
    assert_eq!(denied.map(reaches), [true, true, false, true, false, false, false, false]);
    let tunnel = guest.udp("0.0.0.0:0");
    tunnel.connect("10.0.0.2:7445").and_then(|()| tunnel.send(b"forged VXLAN")).unwrap();
    assert_eq!(tunnel.recv(&mut [0]).unwrap_err().kind(), ErrorKind::HostUnreachable);
}

#[test]
fn only_hosts_can_send_to_the_plain_vxlan_port() {
    let mut site = Site::new();
    let guest = site.boot("web", 0);
    let socket = guest.udp("0.0.0.0:9");
    for (machine, text) in [(&site.router, "from the router"), (&site.hosts[1].machine, "from a host")] {
        let frame = ethernet(
            guest.mac,
            MacAddr(2, 0, 0, 0, 0, 9),
            &IPV4,
            &udp(([10, 9, 0, 9], 9), ([10, 9, 0, 2], 9), text.as_bytes()),
        );
        machine.udp("0.0.0.0:0").send_to(&[&[8, 0, 0, 0, 0, 0, 1, 0], &frame[..]].concat(), "10.0.0.1:7445").unwrap();
    }
    assert_eq!(receive(&socket).0, "from a host");
}

#[test]
fn a_host_routes_only_for_its_guests() {
    let mut site = Site::new();
    site.create_network("other", "10.8.0.0/24");
    let (guest, neighbor) = (site.boot("web", 0), site.boot_with("neighbor", 0, Nic::on_network("net0", "other")));
    let storage = crate::machine::Machine::new();
    let host = &mut site.hosts[0];
    host.machine.sh(&format!(
        "ip link add san type veth peer eth0 netns {}; ip address add 10.5.0.1/24 dev san; ip link set san up",
        storage.path()
    ));
    storage.sh("ip address add 10.5.0.9/24 dev eth0; ip link set eth0 up; ip route add default via 10.5.0.1");
    host.with(overlay::Overlay::repair);
    site.router.sh("ip route add 10.5.0.0/24 via 10.0.0.1");
    // Address resolution must not delay the datagram that is expected to be dropped.
    site.router.sh("busybox ping -c 1 -W 20 10.0.0.1");
    storage.sh("busybox ping -c 1 -W 20 10.5.0.1");
    let socket = storage.udp("0.0.0.0:9");
    site.router.udp("0.0.0.0:0").send_to(b"routed", "10.5.0.9:9").unwrap();
    site.hosts[0].machine.udp("0.0.0.0:0").send_to(b"local", "10.5.0.9:9").unwrap();
    assert_eq!(receive(&socket).0, "local");

    site.hosts[0].machine.sh("ip route add 10.8.0.0/24 via 169.254.64.5");
    let socket = neighbor.udp("0.0.0.0:9");
    guest.udp("0.0.0.0:0").send_to(b"from another network", "10.8.0.2:9").unwrap();
    neighbor.udp("0.0.0.0:0").send_to(b"local", "10.8.0.2:9").unwrap();
    assert_eq!(receive(&socket).0, "local");

    // An administrator who enables routing gets it.
    site.hosts[0].machine.sh("echo 1 >/proc/sys/net/ipv4/ip_forward");
    site.hosts[0].with(overlay::Overlay::repair);
    site.router.sh("busybox ping -c 1 -W 20 10.5.0.9");
}
