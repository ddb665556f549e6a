//! The address filter and the isolated ports of a profile, on a layer 2 overlay, which has the rules of any physical
//! network.

use etherparse::PacketBuilder;
use pnet_base::MacAddr;
use statemachine::command::{ProfileOptionsChange, ProfileSettings, TrafficCommand};
use statemachine::network::NicFilter;
use statemachine::state::Nic;

use super::layer2::{RawNic, ethernet, site, test_frame, wire};
use crate::site::Site;

const OTHER_MAC: MacAddr = MacAddr(2, 0, 0, 0, 0, 0x99);
const ALL: MacAddr = MacAddr(0xff, 0xff, 0xff, 0xff, 0xff, 0xff);

impl Site {
    fn set_options(&mut self, address_filter: bool, isolated: bool) {
        let settings = ProfileSettings { filter: Some(NicFilter::Mac), trunk: None };
        let options = ProfileOptionsChange { address_filter: Some(address_filter), isolated: Some(isolated) };
        let (network, name) = ("wire".to_owned(), "tenant".to_owned());
        self.cluster.root(TrafficCommand::ProfileSet { network, name, settings, options }.into()).unwrap();
        self.update();
    }

    fn allow_addresses(&mut self, name: &str, ranges: &[&str]) {
        let (vm, ranges) = (self.cluster.vm(name), ranges.iter().map(|range| range.parse().unwrap()).collect());
        self.cluster.root(TrafficCommand::NicAddressesSet { vm, nic: "net0".to_owned(), ranges }.into()).unwrap();
        self.update();
    }
}

fn tenant() -> Nic {
    Nic { profile: "tenant".to_owned(), ..wire() }
}

/// The label follows the IP packet, where it counts as padding.
fn udp(mac: MacAddr, source: [u8; 4], target: [u8; 4], ports: [u16; 2]) -> Vec<u8> {
    let (builder, mut frame) = (PacketBuilder::ethernet2(mac.octets(), ALL.octets()), Vec::new());
    builder.ipv4(source, target, 64).udp(ports[0], ports[1]).write(&mut frame, &[0; 32]).unwrap();
    frame
}

fn arp(mac: MacAddr, sender: MacAddr, ip: [u8; 4]) -> Vec<u8> {
    let message = [&[8, 6, 0, 1, 8, 0, 6, 4, 0, 1][..], &sender.octets(), &ip, &[0; 6], &[10, 1, 0, 1], &[0; 18]];
    ethernet(ALL, mac, &message.concat())
}

fn tagged(frame: &[u8], vlan: u8) -> Vec<u8> {
    [&frame[..12], &[0x81, 0, 0, vlan], &frame[12..]].concat()
}

#[test]
fn an_address_filter_passes_only_the_addresses_of_a_nic_and_follows_changes() {
    let mut site = site();
    site.set_options(false, false);
    let (nic, observer) = (site.raw_nic("web", 0, tenant()), site.raw_nic("observer", 1, wire()));
    let _neighbor = site.raw_nic("neighbor", 0, tenant());
    let (mac, own, other, everyone) = (nic.mac, [10, 1, 0, 5], [10, 1, 0, 9], [255; 4]);
    let (builder, mut ipv6) = (PacketBuilder::ethernet2(mac.octets(), ALL.octets()), Vec::new());
    builder.ipv6([0xfe; 16], [0xff; 16], 64).udp(1, 2).write(&mut ipv6, &[0; 32]).unwrap();
    // The label becomes part of the payload, because `br_netfilter` removes the padding of IPv6 packets.
    ipv6.truncate(ipv6.len() - "label 6".len());
    let frames = [
        ('i', udp(mac, own, everyone, [1, 2])),
        ('I', udp(mac, other, everyone, [1, 2])),
        ('a', arp(mac, mac, own)),
        ('A', arp(mac, mac, other)),
        ('p', arp(mac, mac, [0; 4])),
        ('d', udp(mac, [0; 4], everyone, [68, 67])),
        ('t', tagged(&udp(mac, own, everyone, [1, 2]), 10)),
        ('H', arp(mac, OTHER_MAC, own)),
        ('P', arp(mac, OTHER_MAC, [0; 4])),
        ('M', udp(OTHER_MAC, [0; 4], everyone, [68, 67])),
        ('Z', udp(mac, [0; 4], everyone, [1, 2])),
        ('S', udp(mac, own, everyone, [67, 1067])),
        ('C', udp(mac, own, everyone, [1067, 68])),
        ('6', ipv6),
        ('X', test_frame(ALL, mac)),
    ];
    let passed = || {
        frames.iter().for_each(|(label, frame)| nic.send(frame, *label));
        nic.announce('.');
        observer.labels_before('.')
    };
    assert_eq!(passed(), "iIaApdHPZSC6X");
    site.set_options(true, false);
    assert_eq!(passed(), "pd");
    site.allow_addresses("neighbor", &["10.1.0.9/32"]);
    site.allow_addresses("web", &["10.1.0.4/30"]);
    assert_eq!(passed(), "iapd");

    let handles = |site: &Site| site.in_namespace(0, "wire.p2", "nft -a list chain bridge quorate prerouting");
    let before = handles(&site);
    site.allow_addresses("web", &["10.1.0.8/29"]);
    assert_eq!((passed(), handles(&site)), ("IApd".to_owned(), before), "only set elements change");
    site.hosts[0].restart();
    site.update();
    assert_eq!(passed(), "IApd");
}

#[test]
fn isolated_nics_reach_only_the_others_on_any_host() {
    let mut site = site();
    site.set_options(false, true);
    let (near, far) = (site.raw_nic("near", 0, tenant()), site.raw_nic("far", 1, tenant()));
    let (router, sender) = (site.raw_nic("router", 1, wire()), site.raw_nic("sender", 0, tenant()));
    let received = || {
        sender.send(&test_frame(ALL, sender.mac), 'b');
        sender.send(&test_frame(ALL, OTHER_MAC), 'f');
        sender.announce('!');
        let at_router = router.labels_before('!');
        router.announce('.');
        let [near, far, _] = [&near, &far, &sender].map(|nic: &RawNic| nic.labels_before('.'));
        [near, far, at_router]
    };
    assert_eq!(received(), ["", "", "b"]);
    site.set_options(false, false);
    assert_eq!(received(), ["b!", "b!", "b"]);
    site.set_options(false, true);
    assert_eq!(received(), ["", "", "b"]);
}
