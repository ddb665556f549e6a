//! The servers that the hosts use. The router has all their addresses, and runs the mock server.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use statemachine::backup::{Repository, RepositoryLocation};
use statemachine::command::{BackupCommand, Command, NetworkSettings, OverlayOptionsChange};
use statemachine::network::{Endpoint, IpProtocol, Verdict};
use statemachine::state::{Sealed, Webhook};

use crate::machine::{Machine, until};
use crate::site::{Site, cover};

/// Outside all private ranges, and assigned to no one (RFC 7526).
const PUBLIC: &str = "192.88.99.1";

impl Site {
    fn add_repository(&mut self, name: &str, location: RepositoryLocation) {
        let secret_access_key = matches!(location, RepositoryLocation::S3 { .. }).then(|| Sealed(vec![1]));
        let definition = Repository {
            location,
            key: Sealed(vec![1]),
            secret_access_key,
            key_confirmed: true,
            runs_maintenance: false,
            stores_site_backup: false,
        };
        self.cluster.root(BackupCommand::RepositoryAdd { name: name.to_owned(), definition }.into()).unwrap();
        self.update();
    }

    pub(crate) fn add_webhook(&mut self, name: &str, url: &str) {
        let (shown_url, secret) = (url.to_owned(), Sealed(vec![1]));
        let webhook = Box::new(Webhook { shown_url, kinds: BTreeSet::new(), cloud_events: false, secret });
        self.cluster.root(Command::WebhookSet { name: name.to_owned(), webhook }).unwrap();
        self.update();
    }

    /// Does the work of the first host's resolver task.
    fn resolve(&mut self, records: &[(&str, &str)]) {
        self.hosts[0].with(|overlay| {
            for name in overlay.server_names() {
                let addresses = records.iter().filter(|(known, _)| *known == name);
                let addresses: BTreeSet<IpAddr> = addresses.map(|(_, ip)| ip.parse().unwrap()).collect();
                overlay.set_server_addresses(name, addresses);
            }
        });
    }

    /// The targets that a guest on the first host connects to. Requires that `explain` predicts each result.
    #[track_caller]
    fn reached<'a>(&mut self, (vm, guest): (&str, &Machine), targets: &[&'a str]) -> Vec<&'a str> {
        // The kernel limits the rate of the ICMP errors that end these attempts.
        self.hosts[0].in_network("sh -c 'echo 0 >/proc/sys/net/ipv4/icmp_ratelimit'");
        self.hosts[0].in_network("sh -c 'echo 0 >/proc/sys/net/ipv6/icmp/ratelimit'");
        let (state, deny_list) = (self.state(), self.hosts[0].with(|overlay| overlay.deny_list()));
        let from = Endpoint { vm: Some(self.cluster.vm(vm)), ..Endpoint::default() };
        let mut reached = Vec::new();
        for target in targets {
            let address: SocketAddr = target.parse().unwrap();
            let _server = self.router.listen(target);
            let verdict = match guest.connect(target).map_err(|error| error.kind()) {
                Ok(_) => Verdict::Allowed,
                Err(ErrorKind::HostUnreachable | ErrorKind::PermissionDenied) => Verdict::Blocked,
                Err(error) => panic!("{target}: {error}"),
            };
            let to = Endpoint { ip: Some(address.ip()), ..Endpoint::default() };
            let explanation =
                state.explain_with_deny_list((&from, &to), IpProtocol::Tcp, Some(address.port()), Some(&deny_list));
            assert_eq!(explanation.as_ref().unwrap().verdict, verdict, "{target}: {explanation:?}");
            reached.extend((verdict == Verdict::Allowed).then_some(*target));
        }
        reached
    }
}

fn s3(url: &str) -> RepositoryLocation {
    RepositoryLocation::S3 { url: url.to_owned(), region: String::new(), access_key_id: "id".to_owned(), ca: None }
}

#[test]
fn backup_servers_and_the_ports_of_services_are_denied_unless_public_or_allowed() {
    let mut site = Site::new();
    site.router.sh(&format!(
        "for last in 60 61 62 63 64; do ip address add 10.0.0.$last/24 dev lan; done; ip address add {PUBLIC} dev lo"
    ));
    let guest = site.boot("web", 0);
    let (relay, public_s3) = (format!("{PUBLIC}:25"), format!("{PUBLIC}:443"));
    let denied = [
        "10.0.0.60:9000",
        "10.0.0.60:9001",
        "10.0.0.61:2049",
        "10.0.0.62:443",
        "10.0.0.62:22",
        "10.0.0.63:8080",
        "10.0.0.64:5432",
        &relay,
    ];
    let shared = ["10.0.0.63:80", "10.0.0.64:80", &public_s3, "10.0.0.254:9000"];
    let all = [&denied[..], &shared].concat();
    assert_eq!(site.reached(("web", &guest), &all), all);

    fs::create_dir(site.path("default")).unwrap();
    fs::write(site.path("default/dwhd"), "QUORATE_DATABASE=postgres://dwh:secret@10.0.0.64/quorate\n").unwrap();
    cover(Path::new("/etc/default"), &site.path("default"));
    site.add_repository("minio", s3("http://10.0.0.60:9000/backups"));
    site.add_repository("nas", RepositoryLocation::Nfs { export: "nas.example:/backups".to_owned(), version: None });
    site.add_repository("internal", s3("https://s3.corp.example/backups"));
    site.add_repository("cloud", s3("https://s3.cloud.example/backups"));
    site.add_webhook("alerts", "http://10.0.0.63:8080/...");
    site.add_webhook("mail", "smtp://relay.example/...");
    site.resolve(&[
        ("nas.example", "10.0.0.61"),
        ("s3.corp.example", "10.0.0.62"),
        ("s3.cloud.example", PUBLIC),
        ("relay.example", PUBLIC),
    ]);
    assert_eq!(site.reached(("web", &guest), &all), shared);

    let allow = ["10.0.0.61/32", "10.0.0.63/32"].map(|range| range.parse().unwrap());
    site.change_network(NetworkSettings { allow: Some(allow.into()), ..NetworkSettings::default() });
    assert_eq!(site.reached(("web", &guest), &denied), ["10.0.0.61:2049", "10.0.0.63:8080"]);

    site.cluster.root(BackupCommand::RepositoryRemove { name: "minio".to_owned() }.into()).unwrap();
    site.update();
    assert_eq!(site.reached(("web", &guest), &denied[..1]), denied[..1]);
}

#[test]
fn backup_servers_and_the_ports_of_services_are_denied_over_ipv6() {
    let mut site = Site::new();
    site.router.sh(
        "ip address add 2001:db8:1::fe/64 dev lan nodad
        for ip in 2001:db8:5::1 2001:db8:6::1 2001:db8:7::1 2002:c000:201::1; do ip address add $ip dev lo nodad; done",
    );
    site.hosts[0].machine.sh("ip address add 2001:db8:1::1/64 dev eth0 nodad; ip route add default via 2001:db8:1::fe
        echo 1 >/proc/sys/net/ipv6/conf/all/forwarding");
    let [(guest, _)] = site.boot_with_ipv6([0]);
    site.change_options("lan", OverlayOptionsChange { outbound_ipv6: Some(true), ..Default::default() });
    until("the guest has a default route", || guest.sh("ip -6 route show default").contains("fe80::1"));
    let all = ["[2001:db8:5::1]:9000", "[2001:db8:6::1]:443", "[2001:db8:7::1]:443", "[2001:db8:7::1]:80"];
    assert_eq!(site.reached(("vm0", &guest), &all), all);
    assert_eq!(site.reached(("vm0", &guest), &["[2001:db8:1::fe]:80", "[2002:c000:201::1]:80"]), [""; 0]);

    site.add_repository("minio", s3("http://[2001:db8:5::1]:9000/backups"));
    site.add_repository("internal", s3("https://s3.corp.example/backups"));
    site.add_webhook("alerts", "https://[2001:db8:7::1]/...");
    site.resolve(&[("s3.corp.example", "2001:db8:6::1")]);
    assert_eq!(site.reached(("vm0", &guest), &all), ["[2001:db8:7::1]:80"]);
}
