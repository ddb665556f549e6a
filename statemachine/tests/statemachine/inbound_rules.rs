//! Port forwards, floating IP addresses, and IPv6 on overlays.

use std::net::Ipv4Addr;

use statemachine::command::{Command, InboundCommand, NetworkSettings, NicSelector};
use statemachine::event::ReleaseEvidence;
use statemachine::network::{Endpoint, Entry, FloatingRange, HostPlan, HostPort, IpProtocol, OverlayStatus, Verdict};
use statemachine::rejection::Rejection;
use statemachine::state::{ExitReason, Nic};

use crate::cluster::Cluster;
use crate::network_rules::{assert_rejected, nic, settings};

pub(crate) fn tcp(port: u16) -> HostPort {
    HostPort { protocol: IpProtocol::Tcp, port }
}

pub(crate) fn range() -> FloatingRange {
    FloatingRange { subnet: "10.0.0.0/24".parse().unwrap(), gateway: Some(lan(254)), first: lan(100), last: lan(101) }
}

fn lan(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, last)
}

impl Cluster {
    /// The VMs `a` and `b` on the overlay `lan`, and the physical network `office` with [`range`].
    pub(crate) fn with_range() -> Cluster {
        let mut cluster = Cluster::with_network(2);
        ["a", "b"].into_iter().for_each(|name| cluster.create_vm(name, vec![nic("lan", None)]).unwrap());
        cluster.create_physical("office", 20).unwrap();
        cluster.set_range("office", Some(range())).unwrap();
        cluster
    }

    pub(crate) fn inbound(&mut self, command: InboundCommand) -> Result<(), Rejection> {
        self.root(command.into()).map(drop)
    }

    fn only_nic(&self, vm: &str) -> NicSelector {
        NicSelector { vm: self.vm(vm), nic: None }
    }

    pub(crate) fn forward(&mut self, port: HostPort, vm: &str) -> Result<(), Rejection> {
        self.inbound(InboundCommand::ForwardCreate { port, to: self.only_nic(vm), target_port: 80 })
    }

    pub(crate) fn set_range(&mut self, network: &str, range: Option<FloatingRange>) -> Result<(), Rejection> {
        self.inbound(InboundCommand::RangeSet { network: network.to_owned(), range })
    }

    pub(crate) fn create_floating(&mut self, ip: Option<Ipv4Addr>, vm: Option<&str>) -> Result<(), Rejection> {
        self.inbound(InboundCommand::FloatingCreate { network: None, ip, to: vm.map(|vm| self.only_nic(vm)) })
    }

    fn change_lan(&mut self, settings: NetworkSettings) -> Result<(), Rejection> {
        self.root(Command::NetworkChange { name: "lan".to_owned(), settings }).map(drop)
    }
}

#[test]
fn a_forward_takes_no_port_of_the_hosts_and_needs_a_nic_that_can_respond() {
    let mut cluster = Cluster::with_range();
    let udp = |port| HostPort { protocol: IpProtocol::Udp, port };
    cluster.forward(tcp(8080), "a").and(cluster.forward(tcp(8080), "a")).and(cluster.forward(udp(8080), "b")).unwrap();
    cluster.create_network("closed", NetworkSettings { nat: Some(false), ..settings("10.8.0.0/24") }).unwrap();
    cluster.create_vm("closed", vec![nic("closed", None)]).unwrap();
    cluster.create_vm("physical", vec![nic("office", None)]).unwrap();
    cluster.create_vm("two", vec![nic("lan", None), Nic::on_network("net1", "lan")]).unwrap();
    for (port, vm, expected) in [
        (tcp(8080), "b", "tcp/8080 already leads to VM a"),
        (tcp(22), "b", "for SSH"),
        (tcp(7443), "b", "for the cluster"),
        (udp(7444), "b", "for the cluster"),
        (udp(67), "b", "reserved for DHCP"),
        (tcp(0), "b", "ports from 1 to 65535"),
        (tcp(80), "closed", "network set closed --nat on"),
        (tcp(80), "physical", "has no NIC on an overlay network"),
        (tcp(80), "two", "specify one of net0, net1"),
    ] {
        assert_rejected(cluster.forward(port, vm), expected);
    }
    assert_rejected(
        cluster.change_lan(NetworkSettings { nat: Some(false), ..Default::default() }),
        "VMs a, b need its NAT",
    );
    assert_rejected(cluster.create_floating(None, Some("a")), "first delete tcp/8080 with");
}

#[test]
fn a_range_has_only_addresses_that_nothing_else_uses() {
    let mut cluster = Cluster::with_range();
    cluster.create_physical("dmz", 30).unwrap();
    let other = FloatingRange { first: lan(110), last: lan(120), ..range() };
    let overlay = "10.9.0.0/24".parse().unwrap();
    for (range, expected) in [
        (FloatingRange { first: lan(101), ..other }, "overlaps 10.0.0.100-10.0.0.101 of network office"),
        (FloatingRange { first: lan(1), last: lan(9), ..other }, "10.0.0.1, which belongs to a host"),
        (FloatingRange { last: lan(254), ..other }, "contains the gateway"),
        (FloatingRange { last: lan(255), ..other }, "10.0.0.255 is not a host address"),
        (FloatingRange { last: lan(109), ..other }, "lower address first"),
        (FloatingRange { gateway: Some([10, 0, 1, 1].into()), ..other }, "10.0.1.1 is not a host address"),
        (
            FloatingRange { subnet: overlay, gateway: None, first: [10, 9, 0, 9].into(), last: [10, 9, 0, 9].into() },
            "of network lan",
        ),
    ] {
        assert_rejected(cluster.set_range("dmz", Some(range)), expected);
    }
    assert_rejected(cluster.set_range("lan", Some(other)), "it is an overlay");
    cluster.create_floating(Some(lan(101)), None).and(cluster.create_floating(None, Some("a"))).unwrap();
    assert_eq!(cluster.fold.state.floating_ips_of(cluster.vm("a")).collect::<Vec<_>>(), [(lan(100), "net0")]);
    assert_rejected(cluster.create_floating(None, None), "all 2 floating addresses are in use");
    assert_rejected(cluster.create_floating(Some(lan(101)), None), "10.0.0.101 is in use");
    assert_rejected(cluster.create_floating(Some(lan(102)), None), "outside the range 10.0.0.100-10.0.0.101");
    assert_rejected(cluster.set_range("office", Some(other)), "10.0.0.100 would be outside");
    assert_rejected(cluster.root(Command::NetworkRemove { name: "office".to_owned() }), "has floating addresses");
    assert_rejected(cluster.inbound(InboundCommand::FloatingRemove { ip: lan(100) }), "in use by VM a");
    let to = Some(cluster.only_nic("a"));
    assert_rejected(cluster.inbound(InboundCommand::FloatingAttach { ip: lan(101), to }), "already has 10.0.0.100");
    assert_rejected(cluster.forward(tcp(80), "a"), "has the floating address 10.0.0.100");
}

#[test]
fn forwards_and_attachments_end_with_their_nic() {
    let mut cluster = Cluster::with_range();
    cluster.forward(tcp(8080), "a").and(cluster.create_floating(None, Some("b"))).unwrap();
    cluster.start("a").and(cluster.root(Command::VmDelete { vm: cluster.vm("b") })).unwrap();
    assert_eq!(cluster.fold.state.floating_ips.get(&lan(100)).unwrap().vm, None);
    assert!(cluster.fold.state.floating_attachments.is_empty());
    cluster.set_nics("a", vec![nic("office", None)]).unwrap();
    assert_eq!(cluster.fold.state.forwarded_to(tcp(8080)), Some(cluster.vm("a")), "the running guest has its old NIC");
    cluster.exit("a", ExitReason::GuestPoweredOff);
    assert_eq!(cluster.fold.state.forwarded_to(tcp(8080)), None);
}

#[test]
fn a_guest_with_a_floating_address_avoids_a_host_without_its_network() {
    for broken in [0, 1] {
        let mut cluster = Cluster::with_range();
        cluster.create_floating(None, Some("a")).unwrap();
        cluster.report_overlay(
            cluster.host(broken),
            OverlayStatus { networks_without_link: ["office".to_owned()].into(), ..Default::default() },
        );
        cluster.start("a").unwrap();
        assert_eq!(cluster.permit("a").host, cluster.host(1 - broken));
        let held = |host| {
            let mut plan = HostPlan::new(cluster.host(host));
            plan.update(&cluster.fold.state);
            plan.contains(1, Entry::FloatingHeld { ip: lan(100), is_leased: false })
        };
        assert_eq!([held(broken), held(1 - broken)], [false, true]);
    }
}

#[test]
fn a_permanent_address_stays_with_a_host_that_does_not_respond() {
    let mut cluster = Cluster::with_range();
    let (host, to) = (cluster.host(1), Some(cluster.only_nic("b")));
    cluster.create_floating(None, Some("a")).unwrap();
    cluster.root(Command::VmStart { vm: cluster.vm("a"), host: Some(host) }).unwrap();
    cluster.duty(Command::HostLost { host }).unwrap();
    let attach = InboundCommand::FloatingAttach { ip: lan(100), to };
    assert_rejected(cluster.inbound(attach.clone()), "may still serve 10.0.0.100");
    cluster.root(Command::HostConfirmOff { host }).unwrap();
    cluster
        .duty(Command::HostFence {
            host,
            lost_at: cluster.fold.state.lost_hosts.get(&host).unwrap().at,
            evidence: ReleaseEvidence::Operator,
        })
        .unwrap();
    cluster.inbound(attach).unwrap();
}

#[test]
fn an_explanation_knows_the_ways_in() {
    let mut cluster = Cluster::with_range();
    cluster.forward(tcp(8080), "a").and(cluster.create_floating(None, Some("b"))).unwrap();
    cluster.start("a").and(cluster.start("b")).unwrap();
    let at = |ip: Ipv4Addr| Endpoint { ip: Some(ip.into()), ..Default::default() };
    let a = Endpoint { vm: Some(cluster.vm("a")), ..Default::default() };
    let verdict =
        |to, port| cluster.fold.state.explain_traffic((&at(lan(50)), to), IpProtocol::Tcp, Some(port)).unwrap().verdict;
    let (floating, host) = (at(lan(100)), at(lan(2)));
    assert_eq!(verdict(&host, 8080), Verdict::Allowed);
    assert_eq!(
        [verdict(&a, 80), verdict(&a, 81), verdict(&floating, 81)],
        [Verdict::Allowed, Verdict::Blocked, Verdict::Allowed]
    );
}

#[test]
fn ipv6_is_switched_on_at_any_time_and_off_without_guests() {
    let mut cluster = Cluster::with_range();
    let ipv6 = |is_on| NetworkSettings { ipv6: Some(is_on), ..Default::default() };
    cluster.start("a").unwrap();
    cluster.change_lan(ipv6(true)).unwrap();
    cluster.create_network("second", NetworkSettings { ipv6: Some(true), ..settings("10.8.0.0/24") }).unwrap();
    let [one, other] = ["lan", "second"].map(|name| {
        cluster.fold.state.networks.get(name).unwrap().ipv6_address([10, 9, 0, 2].into()).unwrap().segments()
    });
    assert_eq!((one[0] >> 8, &one[..3]), (0xfd, &other[..3]));
    assert_eq!((&one[3..], other[3]), (&[1, 0, 0, 0x0a09, 2][..], 3));
    assert_rejected(cluster.change_lan(ipv6(false)), "first stop VM a");
    let small = NetworkSettings { ipv6: Some(true), mtu: Some(1279), ..settings("10.7.0.0/24") };
    assert_rejected(cluster.create_network("small", small), "IPv6 needs at least 1280");
}
