//! Which servers of the state guests are denied. `overlay` tests the filter with real packets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use statemachine::State;
use statemachine::command::{Command, NetworkSettings};
use statemachine::network::{DenyList, Endpoint, Infrastructure, IpProtocol, Verdict};
use statemachine::state::{HostMachine, HostNic, Nic};
use statemachine::storage::{DiskId, DomainId};

use crate::cluster::Cluster;

/// Outside all private ranges, and assigned to no one (RFC 7526).
const PUBLIC: &str = "192.88.99.1";

fn parse<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Adds an entry of one kind that specifies `server`.
fn insert(state: &mut State, kind: &str, server: &str) {
    let (name, id) = ("test".to_owned(), uuid::Uuid::from_u128(1));
    let repository = |location| {
        parse(
            json!({"location": location, "key": "", "key_confirmed": true, "maintenance": false, "site_backup": false}),
        )
    };
    let directory = |protocol| Arc::new(parse(json!({"protocol": protocol, "ca": ""})));
    let image_source = |url, checksums| {
        let [url, checksum_url] = [url, checksums].map(|url| json!({"shown": url, "sealed": ""}));
        let schedule = json!({"every_minutes": 60, "keep": 1});
        let settings = json!({"url": url, "checksum_url": checksum_url, "domain": DomainId(id), "schedule": schedule});
        parse(json!({"settings": settings, "is_requested": false}))
    };
    let fence_device = |option: &str| {
        parse(json!([{"name": "bmc", "agent": "", "options": {option: server}, "secrets": {}, "order": 1}]))
    };
    let host = *state.hosts.iter().next().unwrap().0;
    match kind {
        "s3" => {
            let location = json!({"s3": {"url": server, "region": "", "access_key_id": ""}});
            state.repositories.insert(name, repository(location));
        }
        "nfs" => state.repositories.insert(name, repository(json!({"nfs": {"export": server}}))),
        "proxy" => state.repository_settings.insert(name, parse(json!({"proxy": server}))),
        "lun" => {
            let lun = json!({"name": name, "description": "", "wwid": "", "iscsi": {"portal": server, "target": ""}});
            state.luns.insert(DiskId(id), parse(lun));
        }
        "fence" => state.fence_devices.insert(host, fence_device("ip")),
        "fence url" => state.fence_devices.insert(host, fence_device("auth_url")),
        "ldap" => state.directories.insert(name, directory(json!({"ldap": {"urls": [server], "base_dn": ""}}))),
        "oidc" => state.directories.insert(name, directory(json!({"oidc": {"issuer": server, "client_id": ""}}))),
        "webhook" => {
            let webhook = json!({"shown_url": server, "kinds": [], "cloud_events": false, "secret": ""});
            state.webhooks.insert(name, parse(webhook));
        }
        "image" => state.image_sources.insert(name, image_source(server, "https://mirror.example/sums")),
        "checksums" => state.image_sources.insert(name, image_source("https://mirror.example/disk", server)),
        "import" => {
            let record = json!({
                "name": name, "source": server, "phase": "copying", "revision": 1, "progress": "", "summary": "",
                "changed_ms": 0,
            });
            state.vm_imports.insert(statemachine::VmId(id), parse(record));
        }
        other => panic!("unknown kind {other}"),
    }
}

/// What `after` denies and `before` does not, if the name `server` has these addresses.
fn newly_denied(before: &State, after: &State, addresses: &str) -> String {
    let addresses: BTreeSet<IpAddr> = addresses.split(' ').map(|ip| ip.parse().unwrap()).collect();
    let infrastructure = Infrastructure::from_state(after);
    let names = infrastructure.all_names().into_iter().filter(|name| name == "server");
    let resolved: BTreeMap<_, _> = names.map(|name| (name, addresses.clone())).collect();
    let (old, new) = (DenyList::from_log(before), DenyList::new(after, &infrastructure, &resolved));
    let ranges = new.ipv4.difference(&old.ipv4).map(ToString::to_string);
    let ranges = ranges.chain(new.ipv6.difference(&old.ipv6).map(ToString::to_string));
    ranges.chain(new.ports.iter().map(SocketAddr::to_string)).collect::<Vec<_>>().join(" ")
}

#[test]
fn every_kind_of_server_is_denied_in_every_notation() {
    let before = Cluster::with_network(1).fold.state;
    for (kind, server, expected) in [
        ("s3", "http://10.5.0.1:9000/bucket", "10.5.0.1/32"),
        ("s3", "https://192.88.99.1/bucket", "192.88.99.1/32"),
        ("s3", "https://[2001:db8:5::1]/bucket", "2001:db8:5::/64"),
        ("s3", "https://[::ffff:10.5.0.1]:9000", "10.5.0.1/32"),
        ("s3", "HTTPS://server/a@b", "10.5.0.9/32"),
        ("nfs", "10.5.0.1:/backups", "10.5.0.1/32"),
        ("nfs", "[2001:db8:5::1]:/backups", "2001:db8:5::/64"),
        ("nfs", "server:/", "10.5.0.9/32"),
        ("lun", "10.5.0.1:3260,server:3260,[2001:db8:5::1]:3260", "10.5.0.1/32 10.5.0.9/32 2001:db8:5::/64"),
        ("fence", "2001:db8:5::1%eth0", "2001:db8:5::/64"),
        ("fence url", "https://server:5000/v3", "10.5.0.9:5000"),
        ("proxy", "http://user@server:3128", "10.5.0.9:3128"),
        ("ldap", "ldap://server", "10.5.0.9:389"),
        ("ldap", "ldaps://[2001:db8:5::1]", "[2001:db8:5::1]:636"),
        ("oidc", "https://server/realms/corp", "10.5.0.9:443"),
        ("webhook", "http://10.5.0.1?token", "10.5.0.1:80"),
        ("webhook", "smtp://server/...", "10.5.0.9:25 10.5.0.9:587"),
        ("webhook", "smtps://server/...", "10.5.0.9:465"),
        ("webhook", "snmp://server/...", "10.5.0.9:162"),
        ("image", "http://server:8080/disk.qcow2", "10.5.0.9:8080"),
        ("checksums", "https://server/SHA256SUMS", "10.5.0.9:443"),
        ("import", "https://server/ovirt-engine/api", "10.5.0.9:443"),
    ] {
        let mut after = before.clone();
        insert(&mut after, kind, server);
        assert_eq!(newly_denied(&before, &after, "10.5.0.9"), expected, "{kind} {server}");
        assert!(Infrastructure::has_changed(&before, &after), "{kind} {server}");
    }
}

#[test]
fn only_a_named_service_with_public_addresses_and_a_standard_port_stays_open() {
    let mut before = Cluster::with_network(1).fold.state;
    let nic = HostNic { addresses: ["192.88.99.130/25".parse().unwrap()].into(), ..HostNic::default() };
    let host = *before.hosts.iter().next().unwrap().0;
    before.host_inventories.insert(host, HostMachine { nics: [nic].into(), ..HostMachine::default() });
    for (kind, server, addresses, expected) in [
        ("s3", "https://server/bucket", PUBLIC, ""),
        ("image", "http://server/disk.qcow2", PUBLIC, ""),
        ("ldap", "ldaps://server", PUBLIC, ""),
        ("s3", "https://server:9000/bucket", PUBLIC, "192.88.99.1/32"),
        ("s3", "https://server/bucket", "192.88.99.131", "192.88.99.131/32"),
        ("s3", "https://server/bucket", "100.64.0.1", "100.64.0.1/32"),
        ("s3", "https://server/bucket", "192.88.99.1 fd00::1", "192.88.99.1/32 fd00::/64"),
        ("nfs", "server:/backups", PUBLIC, "192.88.99.1/32"),
        ("webhook", "smtp://server/...", PUBLIC, "192.88.99.1:25"),
    ] {
        let mut after = before.clone();
        insert(&mut after, kind, server);
        assert_eq!(newly_denied(&before, &after, addresses), expected, "{kind} {server} at {addresses}");
    }
}

#[test]
fn the_progress_of_an_import_makes_no_host_reconcile() {
    let mut before = Cluster::with_network(1).fold.state;
    insert(&mut before, "import", "https://server");
    let (mut after, vm) = (before.clone(), *before.vm_imports.iter().next().unwrap().0);
    after.vm_imports.update(&vm, |record| record.revision += 1);
    assert!(!Infrastructure::has_changed(&before, &after));
}

#[test]
fn without_the_deny_list_of_its_host_a_guests_outbound_traffic_is_at_best_unknown() {
    let mut cluster = Cluster::with_network(1);
    cluster.create_vm("web", vec![Nic::on_network("net0", "lan")]).unwrap();
    cluster.start("web").unwrap();
    let settings = NetworkSettings { allow: Some(vec!["10.0.0.1/32".parse().unwrap()]), ..NetworkSettings::default() };
    cluster.root(Command::NetworkChange { name: "lan".to_owned(), settings }).unwrap();
    let mut state = cluster.fold.state.clone();
    insert(&mut state, "webhook", "snmp://10.5.0.1");
    let verdict = |ip: &str, port| {
        let from = Endpoint { vm: Some(cluster.vm("web")), ..Endpoint::default() };
        let to = Endpoint { ip: ip.parse().ok(), ..Endpoint::default() };
        state.explain_with_deny_list((&from, &to), IpProtocol::Udp, Some(port), None).unwrap().verdict
    };
    assert_eq!([verdict("10.5.0.1", 162), verdict("10.5.0.1", 161)], [Verdict::Blocked, Verdict::Unknown]);
    // `--allow` does not open the port of plain VXLAN.
    assert_eq!([verdict("10.0.0.1", 7445), verdict("10.0.0.1", 53)], [Verdict::Blocked, Verdict::Unknown]);
}
