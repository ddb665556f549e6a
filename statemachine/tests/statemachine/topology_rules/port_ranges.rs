//! Port forwards for ranges of ports.

use statemachine::network::PortRange;

use super::*;
use crate::inbound_rules::tcp;

fn create(vm: VmId, first: u16, last: u16, target_port: u16) -> InboundCommand {
    let (ports, to) = (PortRange { first, last }, NicSelector { vm, nic: None });
    InboundCommand::ForwardRangeCreate { protocol: IpProtocol::Tcp, ports, to, target_port }
}

fn remove(protocol: IpProtocol, first: u16, last: u16) -> InboundCommand {
    InboundCommand::ForwardRangeRemove { protocol, ports: PortRange { first, last } }
}

fn forwards(cluster: &Cluster) -> Vec<(u16, u16)> {
    let mut all: Vec<_> = cluster.fold.state.port_forwards.iter().map(|((_, from), to)| (from.port, to.port)).collect();
    all.sort();
    all
}

#[test]
fn a_range_is_forwarded_entirely_or_not_at_all() {
    let mut cluster = Cluster::with_range();
    let vm = cluster.vm("a");
    cluster.forward(tcp(8005), "b").unwrap();
    for (command, expected) in [
        (create(vm, 9009, 9000, 80), "write 9000-9009"),
        (create(vm, 9000, 10_024, 80), "at most 1024 ports"),
        (create(vm, 0, 9, 80), "ports from 1 to 65535"),
        (create(vm, 9000, 9009, 65_530), "would exceed 65535"),
        (create(vm, 20, 29, 20), "for SSH"),
        (create(vm, 7440, 7449, 80), "for the cluster"),
        (create(vm, 8000, 8009, 80), "tcp/8005 already leads to VM b"),
    ] {
        cluster.reject(command, expected);
    }
    cluster.accept(create(vm, 65_534, 65_535, 21));
    cluster.assert_no_change(create(vm, 65_534, 65_535, 21));
    cluster.accept(create(vm, 65_533, 65_535, 20));
    assert_eq!(forwards(&cluster), [(8005, 80), (65_533, 20), (65_534, 21), (65_535, 22)]);
    cluster.start("a").unwrap();
    cluster.report_up("a");
    cluster.assert_explained("192.0.2.7", "a", Verdict::Allowed, "tcp/65535");
}

#[test]
fn a_range_counts_toward_the_limit_of_the_site() {
    let mut cluster = Cluster::with_range();
    let vm = cluster.vm("a");
    (0..4).map(|it| 10_000 + 1000 * it).for_each(|first| cluster.accept(create(vm, first, first + 999, first)));
    cluster.reject(create(vm, 20_000, 20_096, 80), "4096");
    cluster.accept(create(vm, 20_000, 20_095, 80));
    cluster.accept(Command::VmDelete { vm });
    assert_eq!(forwards(&cluster), []);
}

#[test]
fn removing_a_range_removes_the_forwards_of_all_vms_within_it() {
    let mut cluster = Cluster::with_range();
    cluster.accept(create(cluster.vm("a"), 8000, 8002, 80));
    cluster.accept(create(cluster.vm("b"), 8004, 8005, 90));
    cluster.reject(remove(IpProtocol::Udp, 8000, 8005), "no port of udp/8000-8005");
    cluster.reject(remove(IpProtocol::Tcp, 8005, 8000), "is reversed");
    cluster.accept(remove(IpProtocol::Tcp, 8001, 8004));
    assert_eq!(forwards(&cluster), [(8000, 80), (8005, 91)]);
}
