//! IPv6 between guests. The kernel judges the router advertisements; `netd` has the tests with a DHCPv6 client.

use std::net::{IpAddr, Ipv6Addr};

use statemachine::command::NetworkSettings;

use super::isolation::{ethernet, label};
use super::security_groups::{SENTINEL_RULES, flush, has_data};
use crate::guest::{Guest, next_frame};
use crate::machine::{DEADLINE, receive, transfer, until};
use crate::site::Site;

impl Site {
    /// Starts guests, switches IPv6 on, and gives each its address.
    pub(crate) fn boot_with_ipv6<const N: usize>(&mut self, hosts: [usize; N]) -> [(Guest, Ipv6Addr); N] {
        let guests: [Guest; N] = std::array::from_fn(|index| self.boot(&format!("vm{index}"), hosts[index]));
        self.change_network(NetworkSettings { ipv6: Some(true), ..NetworkSettings::default() });
        let (network, mut last) = (self.state().networks.get("lan").unwrap().clone(), 1);
        guests.map(|guest| {
            last += 1;
            let ip = network.ipv6_address([10, 9, 0, last].into()).unwrap();
            until("the prefix is on-link", || {
                guest.sh("ip -6 route").contains(&network.ipv6_subnet.unwrap().to_string())
            });
            guest.sh(&format!("ip address add {ip}/128 dev eth0 nodad"));
            (guest, ip)
        })
    }
}

#[test]
fn connections_pass_security_groups_and_survive_migrations_with_ipv6() {
    let mut site = Site::new();
    let [(client, client_ip), (mut server, ip)] = site.boot_with_ipv6([0, 1]);
    assert_eq!(client.sh("ip -6 route show default"), "");
    assert!(client.sh("busybox nslookup -type=aaaa vm1.lan.internal 10.9.0.1").ends_with(&ip.to_string()));
    site.create_group("web", &[&["in tcp 80"], &SENTINEL_RULES[..]].concat());
    site.set_groups("vm1", &["web"]);
    let (listener, closed) = (server.listen("[::]:80"), server.udp("[::]:53"));
    let (connection, (accepted, from)) = (client.connect(format!("[{ip}]:80")).unwrap(), listener.accept().unwrap());
    assert_eq!(from.ip(), IpAddr::from(client_ip));
    for to in [2, 0] {
        site.migrate("vm1", &mut server, to, &[0, 1, 2]);
        transfer(&accepted, &connection, 1 << 20, "from the server");
        let socket = client.udp("[::]:0");
        socket.send_to(b"blocked", (ip, 53)).unwrap();
        flush(&client, &server, ip.into());
        assert!(!has_data(&closed));
    }
    site.set_groups("vm1", &[]);
    client.udp("[::]:0").send_to(&[b'x'; 2000], (ip, 53)).unwrap();
    assert_eq!(receive(&closed).0.len(), 2000);
}

#[test]
fn a_guest_cannot_spoof_with_ipv6() {
    let mut site = Site::new();
    let [(sender, own), (mut victim, to)] = site.boot_with_ipv6([0, 0]);
    let (tap, link_local, gateway) =
        (victim.unplug().unwrap(), "fe80::99".parse().unwrap(), "fe80::1".parse().unwrap());
    let packet = |from: Ipv6Addr, next: u8, message: &[u8], label: &str| {
        let length = u16::try_from(message.len() + label.len() + 2).unwrap().to_be_bytes();
        let header = [&[0x60, 0, 0, 0][..], &length, &[next, 255], &from.octets(), &to.octets()].concat();
        ethernet(victim.mac, sender.mac, &[0x86, 0xdd], &[&header, message, format!("<{label}>").as_bytes()].concat())
    };
    let icmp = |kind: u8, target: Ipv6Addr| [&[kind, 0, 0, 0, 0, 0, 0, 0][..], &target.octets()].concat();
    let (echo, advertisement) = (icmp(128, own), icmp(134, own));
    let other_prefix = Ipv6Addr::from_bits(own.to_bits() ^ 1 << 40);
    let to_all = |frame: Vec<u8>| {
        [&frame[..38], &0xff02_0000_0000_0000_0000_0000_0000_0001_u128.to_be_bytes(), &frame[54..]].concat()
    };
    let frames = [
        packet(to, 58, &echo, "another address"),
        packet(other_prefix, 58, &echo, "another prefix"),
        packet(gateway, 58, &echo, "the gateway's address"),
        packet(Ipv6Addr::UNSPECIFIED, 58, &echo, "no address"),
        packet(link_local, 58, &advertisement, "router advertisement"),
        packet(link_local, 60, &[&[58, 0, 1, 4, 0, 0, 0, 0], &advertisement[..]].concat(), "behind options"),
        packet(link_local, 44, &[&[58, 0, 0, 8, 0, 0, 0, 1], &advertisement[..]].concat(), "in a fragment"),
        packet(link_local, 58, &icmp(137, own), "redirect"),
        packet(link_local, 17, &[2, 0x23, 2, 0x22, 0, 16, 0, 0], "DHCPv6"),
        packet(own, 58, &icmp(136, to), "advertises another address"),
        packet(own, 58, &icmp(136, gateway), "advertises the gateway"),
        packet(Ipv6Addr::UNSPECIFIED, 58, &icmp(135, to), "probes for another address"),
        packet(Ipv6Addr::UNSPECIFIED, 58, &icmp(135, link_local), "probes for a link-local address"),
        to_all(packet(own, 58, &icmp(136, link_local), "defends a link-local address")),
        packet(link_local, 58, &icmp(130, own), "listener query"),
        packet(link_local, 58, &echo, "link-local"),
        packet(own, 58, &echo, "last"),
    ];
    frames.iter().for_each(|frame| sender.send_frame(frame));
    let mut arrived = Vec::new();
    while arrived.last().is_none_or(|label| label != "last") {
        arrived.extend(label(&next_frame(&tap, DEADLINE.as_secs() as i64).expect("the last frame")));
    }
    assert_eq!(arrived, ["link-local", "last"]);
}
