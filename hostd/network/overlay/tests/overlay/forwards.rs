//! Port forwards. The router is the client.

use std::io::{ErrorKind, Read, Write};
use std::net::UdpSocket;

use statemachine::command::{InboundCommand, NicSelector};
use statemachine::network::{HostPort, IpProtocol};

use super::security_groups::connect_from;
use crate::machine::{DEADLINE, receive, transfer};
use crate::site::{INTERNET, Site};

const ALL: &[usize] = &[0, 1, 2];
const TCP: HostPort = HostPort { protocol: IpProtocol::Tcp, port: 8080 };
const UDP: HostPort = HostPort { protocol: IpProtocol::Udp, port: 8053 };

impl Site {
    pub(crate) fn inbound(&mut self, command: InboundCommand) {
        self.cluster.root(command.into()).unwrap();
        self.update();
    }

    pub(crate) fn forward(&mut self, port: HostPort, vm: &str) {
        let to = NicSelector { vm: self.cluster.vm(vm), nic: None };
        self.inbound(InboundCommand::ForwardCreate { port, to, target_port: 80 });
    }
}

/// A request to `host` and its response, which must come from there.
#[track_caller]
fn exchange(client: &UdpSocket, server: &UdpSocket, host: usize) {
    let (target, text) = (format!("10.0.0.{host}:8053"), format!("through host {host}"));
    client.send_to(text.as_bytes(), &target).unwrap();
    assert_eq!(receive(server), (text, client.local_addr().unwrap()));
    server.send_to(b"response", client.local_addr().unwrap()).unwrap();
    assert_eq!(receive(client), ("response".to_owned(), target.parse().unwrap()));
}

#[test]
fn a_forward_works_from_every_host_keeps_the_client_address_and_survives_migrations() {
    let mut site = Site::new();
    let mut guest = site.boot("web", 0);
    [TCP, UDP].into_iter().for_each(|port| site.forward(port, "web"));
    let (listener, server) = (guest.listen("0.0.0.0:80"), guest.udp("0.0.0.0:80"));
    let mut connections = Vec::new();
    for (client, host) in [(&site.router, 1), (&site.router, 2), (&site.router, 3), (&site.hosts[2].machine, 3)] {
        let client = client.connect(format!("10.0.0.{host}:8080")).unwrap();
        let (server, from) = listener.accept().unwrap();
        assert_eq!(from, client.local_addr().unwrap());
        connections.push((client, server));
    }
    let clients = [1, 2, 3].map(|host| (site.router.udp("10.0.0.254:0"), host));
    clients.iter().for_each(|(client, host)| exchange(client, &server, *host));
    for (round, to) in [1, 2, 0].into_iter().enumerate() {
        site.migrate("web", &mut guest, to, ALL);
        for (index, (client, server)) in connections.iter().enumerate() {
            let (first, second) = if round == 1 { (client, server) } else { (server, client) };
            transfer(first, second, 200_000, &format!("connection {index} in round {round}"));
            transfer(second, first, 200_000, &format!("connection {index} in round {round}, back"));
        }
        clients.iter().for_each(|(client, host)| exchange(client, &server, *host));
    }
    let denied = guest.connect("10.0.0.2:8080").unwrap_err();
    assert_eq!(denied.kind(), ErrorKind::HostUnreachable, "a forward must not open the hosts to guests");
}

/// As when the API address moves, or a client fails over with its port unchanged.
#[test]
fn a_client_can_change_to_another_host_with_the_same_port() {
    let mut site = Site::new();
    let guest = site.boot("web", 0);
    [TCP, UDP].into_iter().for_each(|port| site.forward(port, "web"));
    let (listener, server, client) =
        (guest.listen("0.0.0.0:80"), guest.udp("0.0.0.0:80"), site.router.udp("10.0.0.254:0"));
    for host in [2, 3, 1] {
        exchange(&client, &server, host);
        let connection = connect_from(&site.router, 4000, &format!("10.0.0.{host}:8080"));
        let (mut accepted, _) = listener.accept().unwrap();
        rustix::net::sockopt::set_socket_linger(&connection, Some(Default::default())).unwrap();
        drop(connection);
        assert_eq!(accepted.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
}

#[test]
fn flows_follow_the_creation_and_the_deletion_of_a_forward() {
    let mut site = Site::new();
    let guests = [site.boot("old", 0), site.boot("new", 1)];
    let (servers, client) = (guests.each_ref().map(|guest| guest.udp("0.0.0.0:80")), site.router.udp("10.0.0.254:0"));
    client.send_to(b"before the forward", "10.0.0.1:8053").unwrap();
    site.router.sh("ping -c1 10.0.0.1");
    [TCP, UDP].into_iter().for_each(|port| site.forward(port, "old"));
    exchange(&client, &servers[0], 1);
    let listener = guests[0].listen("0.0.0.0:80");
    let (mut connection, _accepted) = (site.router.connect("10.0.0.1:8080").unwrap(), listener.accept().unwrap());

    // The hosts see both changes at once, and with a new process.
    for port in [TCP, UDP] {
        site.cluster.root(InboundCommand::ForwardRemove { port }.into()).unwrap();
    }
    site.hosts[0].restart();
    site.forward(UDP, "new");
    exchange(&client, &servers[1], 1);
    connection.set_read_timeout(Some(DEADLINE)).and_then(|()| connection.write_all(b"more")).unwrap();
    assert_eq!(connection.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[test]
fn clients_cannot_fill_the_connection_tracking_of_a_host() {
    let mut site = Site::new();
    let _guest = site.boot("web", 0);
    site.forward(UDP, "web");
    site.router.sh("ping -c1 10.0.0.2");
    for address in ["10.0.0.254", INTERNET] {
        site.router.run(|| {
            for port in 20_000..24_500 {
                UdpSocket::bind((address, port)).unwrap().send_to(b"request", "10.0.0.2:8053").unwrap();
            }
        });
    }
    let tracked = site.hosts[1].machine.sh("grep -c dport=8053 /proc/net/nf_conntrack").parse::<u32>().unwrap();
    assert!((4500..=8192).contains(&tracked), "{tracked}");
}

#[test]
fn a_program_of_the_host_keeps_its_port() {
    let mut site = Site::new();
    let guest = site.boot("web", 0);
    let (own, _local) = (site.hosts[1].machine.listen("0.0.0.0:8080"), site.hosts[2].machine.listen("127.0.0.1:8080"));
    site.forward(TCP, "web");
    let errors = |site: &mut Site| -> Vec<Vec<String>> {
        site.hosts.iter_mut().map(|host| host.with(|it| it.inbound_errors()).into_keys().collect()).collect()
    };
    assert_eq!(errors(&mut site), [vec![], vec!["tcp/8080"], vec![]]);
    let client = site.router.connect("10.0.0.2:8080").unwrap();
    assert_eq!(own.accept().unwrap().1, client.local_addr().unwrap());

    drop(own);
    site.hosts[1].with(|overlay| overlay.repair());
    let (listener, client) = (guest.listen("0.0.0.0:80"), site.router.connect("10.0.0.2:8080").unwrap());
    assert_eq!(listener.accept().unwrap().1, client.local_addr().unwrap());
    assert_eq!(errors(&mut site).concat(), [""; 0]);
}
