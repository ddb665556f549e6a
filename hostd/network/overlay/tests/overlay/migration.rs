//! Connections across live migrations, and the cost of one.

use std::net::TcpStream;

use statemachine::Seq;
use statemachine::event::{AddressAssigned, VmDefined, VmPermitGranted};
use statemachine::evolve::{BatchPosition, evolve};
use statemachine::state::{ReleaseClass, RunStrategy};

use crate::machine::{DEADLINE, receive, transfer};
use crate::site::{INTERNET, Site};

const ALL: &[usize] = &[0, 1, 2];

#[test]
fn connections_survive_twenty_migrations() {
    let mut site = Site::new();
    let (mut guest, peer) = (site.boot("web", 0), site.boot("peer", 1));
    let (outside, inside, own) =
        (site.router.listen("0.0.0.0:80"), peer.listen("0.0.0.0:80"), guest.listen("0.0.0.0:22"));
    let open =
        |guest: &crate::guest::Guest| (guest.connect(format!("{INTERNET}:80")).unwrap(), outside.accept().unwrap().0);
    let (idle_client, idle_server) = (open(&guest), open(&guest));
    let namespace = site.hosts[0].with(|overlay| overlay.namespace("lan")).unwrap();
    let ssh =
        namespace.run(|| Ok(TcpStream::connect_timeout(&"10.9.0.2:22".parse().unwrap(), DEADLINE).unwrap())).unwrap();
    // Each is the guest's end, then the other end.
    let mut connections =
        vec![(guest.connect("10.9.0.3:80").unwrap(), inside.accept().unwrap().0), (own.accept().unwrap().0, ssh)];
    let (udp_client, udp_server) = (guest.udp("0.0.0.0:0"), site.router.udp(&format!("{INTERNET}:1194")));
    let mut udp_source = None;
    for round in 0..20 {
        udp_client.send_to(b"request", (INTERNET, 1194)).unwrap();
        let (_, source) = receive(&udp_server);
        assert_eq!(source, *udp_source.get_or_insert(source), "the UDP flow keeps its address in round {round}");
        udp_server.send_to(b"response", source).unwrap();
        assert_eq!(receive(&udp_client).0, "response");
        connections.push(open(&guest));
        let to = (site.host_of("web") + 1 + round / 3 % 2) % 3;
        site.migrate("web", &mut guest, to, ALL);
        for (index, (near, far)) in connections.iter().enumerate() {
            let (first, second) = if round % 2 == 0 { (near, far) } else { (far, near) };
            transfer(first, second, 100_000, &format!("connection {index} in round {round}"));
            transfer(second, first, 100_000, &format!("connection {index} in round {round}, back"));
        }
    }
    assert_ne!(site.host_of("web"), 0);
    transfer(&idle_client.0, &idle_client.1, 100_000, "idle, the guest sends first");
    transfer(&idle_server.1, &idle_server.0, 100_000, "idle, the server sends first");
    transfer(&connections[2].0, &connections[2].1, 8 << 20, "a large upload through the first host");
}

#[test]
fn a_host_that_lags_still_reaches_a_migrated_guest() {
    let mut site = Site::new();
    let (mut guest, peer) = (site.boot("web", 0), site.boot("peer", 2));
    let listener = guest.listen("0.0.0.0:80");
    let (client, (server, _)) = (peer.connect("10.9.0.2:80").unwrap(), listener.accept().unwrap());
    for to in [1, 0, 1] {
        site.migrate("web", &mut guest, to, &[0, 1]);
        transfer(&client, &server, 1 << 20, "from the host that lags");
    }
}

/// The netlink requests of each host for one migration on a network with `others` more running guests.
fn requests_for_one_migration(others: u32) -> Vec<u64> {
    let mut site = Site::new();
    let mut guest = site.boot("web", 0);
    let _others = [site.boot("one", 0), site.boot("two", 1), site.boot("three", 2)];
    let (state, at) = (&mut site.cluster.fold.state, BatchPosition { seq: Seq(1), at_ms: 0 });
    let web = state.vm_by_name("web").unwrap().1.clone();
    for number in 0..others {
        let (vm, name) = (statemachine::VmId(uuid::Uuid::from_u128(number.into())), format!("vm{number}"));
        let (nic, network, ip) = ("net0".to_owned(), "lan".to_owned(), (0x0a09_0100 + number).into());
        let (cluster, spec, run_strategy) = (web.cluster, web.spec.clone(), RunStrategy::Manual);
        evolve(state, &VmDefined { vm, name, cluster, spec, run_strategy }.into(), at);
        evolve(state, &AddressAssigned { vm, nic, network, ip, is_fixed: true }.into(), at);
        let (host, boot, release) = (site.hosts[2].id, Default::default(), ReleaseClass::Operator);
        evolve(state, &VmPermitGranted { vm, host, boot, release }.into(), at);
    }
    site.update();
    let neighbors = site.hosts[0].in_network("ip neigh show dev br0 nud permanent");
    assert_eq!(neighbors.lines().count(), others as usize + 5);
    let count = |site: &mut Site| -> Vec<u64> {
        site.hosts.iter_mut().map(|host| host.with(|it| it.netlink_requests())).collect()
    };
    let before = count(&mut site);
    site.migrate("web", &mut guest, 1, ALL);
    count(&mut site).iter().zip(before).map(|(after, before)| after - before).collect()
}

#[test]
fn a_migration_takes_the_same_netlink_requests_on_a_large_network() {
    let small = requests_for_one_migration(0);
    assert!(small.iter().all(|count| (1..20).contains(count)), "{small:?}");
    assert_eq!(requests_for_one_migration(2000), small);
}
