//! Tests of the binary against BusyBox's DHCP and DNS clients. They need root and network namespaces.

mod fixture;
mod ipv6;

use std::fs::{self, File};
use std::io::Read;
use std::net::{TcpStream, UdpSocket};

use fixture::{Fixture, TIMEOUT, read_message, replace, table, wait_until, write_message};

const SERVFAIL: u8 = 2;

fn configured_guest() -> Fixture {
    let fixture = Fixture::start();
    fixture.guest.ip("address add 10.1.16.2/20 dev eth0");
    fixture
}

#[track_caller]
fn assert_lookup(fixture: &Fixture, arguments: &str, expected: &str) {
    let (_, output) = fixture.guest.run("busybox", &format!("nslookup {arguments} 10.1.16.1"));
    assert!(output.contains(expected), "nslookup {arguments}: no {expected:?} in:\n{output}");
}

fn query(name: &[u8]) -> Vec<u8> {
    [&[0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0], name, &[0, 0, 1, 0, 1]].concat()
}

fn connect(fixture: &Fixture) -> TcpStream {
    let stream = fixture.guest.enter(|| TcpStream::connect("10.1.16.1:53")).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

#[test]
fn udhcpc_gets_its_lease_with_tun() {
    let fixture = Fixture::start();
    let variables = "$ip/$mask router=$router dns=$dns $hostname $domain $search $mtu $broadcast $lease";
    replace(fixture.path("script"), &format!("#!/bin/sh\n[ $1 != bound ] || echo \"{variables}\"\n"));
    let lease = |flags: &str| {
        let script = fixture.path("script");
        let (succeeded, output) =
            fixture.guest.run("busybox", &format!("udhcpc -i eth0 -s {} -t 10 -T 1 {flags}", script.display()));
        assert!(succeeded, "{output}");
        output.lines().next().unwrap().to_owned()
    };
    let common = "default.internal default.internal 1390 10.1.31.255 86400";
    assert_eq!(lease("-fqn"), format!("10.1.16.2/20 router=10.1.16.1 dns=10.1.16.1 web {common}"));

    // The new address has no neighbour entry, so only a broadcast reaches the client.
    let mut changed = table();
    changed.has_nat = false;
    changed.records[0].ip = [10, 1, 16, 9].into();
    fixture.set_table(&changed);
    assert_eq!(lease("-fqnB -r 10.1.16.2"), format!("10.1.16.9/20 router= dns=10.1.16.1 web {common}"));
}

#[test]
fn nslookup_resolves_names_of_the_last_valid_table_with_tun() {
    let fixture = configured_guest();
    assert_lookup(&fixture, "Web.default.internal", "Name:\tWeb.default.internal\nAddress: 10.1.16.2\n");
    assert_lookup(&fixture, "10.1.16.2", "name = web.default.internal\n");
    assert_lookup(&fixture, "db.default.internal", "NXDOMAIN");

    let mut changed = table();
    changed.has_nat = false;
    changed.records[0].name = Some("db".into());
    fixture.set_table(&changed);
    assert_lookup(&fixture, "db.default.internal", "Address: 10.1.16.2\n");
    replace(fixture.path("table.json"), "{");
    assert_lookup(&fixture, "db.default.internal", "Address: 10.1.16.2\n");
    assert_lookup(&fixture, "example.org", "REFUSED");
    let log = fs::read_to_string(fixture.path("log")).unwrap();
    assert_eq!(log.lines().count(), 1, "the invalid table is logged once:\n{log}");
}

#[test]
fn queries_are_forwarded_to_the_current_name_servers_with_tun() {
    let fixture = configured_guest();
    fixture.start_upstream(2);
    fixture.start_upstream(3);
    assert_lookup(&fixture, "-type=a example.org", "Address: 192.0.2.2\n");
    replace(fixture.path("resolv.conf"), "nameserver 127.0.0.9\r\nnameserver 127.0.0.3\r\n");
    assert_lookup(&fixture, "-type=a example.org", "Address: 192.0.2.3\n");

    let mut stream = connect(&fixture);
    write_message(&mut stream, &query(b"\x07example\x03org"));
    write_message(&mut stream, &query(b"\x03web"));
    for address in [[198, 51, 100, 3], [10, 1, 16, 2]] {
        let response = read_message(&mut stream);
        assert_eq!((response.first_chunk(), response.last_chunk()), (Some(&[0x12, 0x34]), Some(&address)));
    }

    replace(fixture.path("resolv.conf"), "nameserver 127.0.0.9\n");
    write_message(&mut stream, &query(b"\x07example\x03org"));
    assert_eq!(read_message(&mut stream)[3] & 0xf, SERVFAIL);
}

#[test]
fn one_source_at_its_limits_does_not_starve_others_with_tun() {
    let fixture = configured_guest();
    let mut connections: Vec<_> = (0..17).map(|_| connect(&fixture)).collect();
    assert_eq!(connections[16].read(&mut [0]).unwrap(), 0, "the 17th connection is closed");
    write_message(&mut connections[15], &query(b"\x03web"));
    assert!(read_message(&mut connections[15]).ends_with(&[10, 1, 16, 2]));

    fixture.guest.ip("address add 10.1.16.3/20 dev eth0");
    let [greedy, other] = ["10.1.16.2:0", "10.1.16.3:0"].map(|address| {
        let socket = fixture.guest.enter(|| UdpSocket::bind(address)).unwrap();
        socket.connect("10.1.16.1:53").unwrap();
        socket
    });
    let silent = fixture.host.enter(|| UdpSocket::bind("127.0.0.2:53")).unwrap();
    let exchange = |sender: &UdpSocket, name: &[u8], receiver: &UdpSocket| {
        let mut buffer = [0; 512];
        sender.send(&query(name)).unwrap();
        receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
        let length = receiver.recv(&mut buffer).unwrap();
        buffer[..length].to_vec()
    };
    for _ in 0..64 {
        exchange(&greedy, b"\x04slow", &silent);
    }
    let rejected = exchange(&greedy, b"\x04over", &greedy);
    assert_eq!((rejected[3] & 0xf, &rejected[13..17]), (SERVFAIL, &b"over"[..]));
    assert!(exchange(&greedy, b"\x03web", &greedy).ends_with(&[10, 1, 16, 2]));
    assert_eq!(exchange(&other, b"\x04next", &silent)[2..], query(b"\x04next")[2..]);
}

#[test]
fn the_server_is_unprivileged_and_exits_when_the_table_is_removed_with_tun() {
    let mut fixture = configured_guest();
    assert_lookup(&fixture, "web.default.internal", "Address: 10.1.16.2\n");
    let pid = fixture.server.id();
    assert_eq!(fs::read_to_string(fixture.path("lock")).unwrap(), format!("{pid}\n"));
    assert!(File::open(fixture.path("lock")).unwrap().try_lock().is_err());
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim();
    assert_eq!(["Uid:", "Gid:"].map(field), ["65534\t65534\t65534\t65534"; 2]);
    assert_eq!(["Groups:", "CapPrm:", "NoNewPrivs:", "Threads:"].map(field), ["", "0000000000000000", "1", "1"]);

    fs::remove_file(fixture.path("table.json")).unwrap();
    wait_until("the server exits", || fixture.server.try_wait().unwrap().is_some());
    assert_eq!(fixture.server.wait().unwrap().code(), Some(0));
    assert_eq!(fs::read_to_string(fixture.path("log")).unwrap(), "");
}
