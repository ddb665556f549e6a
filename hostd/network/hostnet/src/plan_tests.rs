//! What the containers of `tools/tests/host_network` cannot have: NICs with permanent addresses, bonds and VLANs.

use serde_json::{Value, json};

use super::*;

pub(super) const ADDRESS: &str = "192.0.2.11/24";

fn nic(name: &str, last: u8, master: Option<&str>) -> Value {
    let mac = format!("52:54:00:00:00:{last:02x}");
    json!({"ifname": name, "link_type": "ether", "mtu": 1500, "address": "02:00:00:00:00:01", "permaddr": mac, "master": master})
}

fn virtual_link(name: &str, kind: &str, parent: Option<&str>, address: &str) -> Value {
    let (ip, length) = address.split_once('/').unwrap();
    let addresses = json!([{"local": ip, "prefixlen": length.parse::<u8>().unwrap(), "scope": "global"}]);
    json!({"ifname": name, "link_type": "ether", "mtu": 1500, "linkinfo": {"info_kind": kind}, "link": parent, "addr_info": addresses})
}

/// A bond of networkd with a VLAN, and a spare NIC.
pub(super) fn host() -> ObservedHost {
    let links = json!([
        nic("eno1", 1, Some("bond0")),
        nic("eno2", 2, Some("bond0")),
        nic("eno3", 3, None),
        virtual_link("bond0", "bond", None, ADDRESS),
        virtual_link("bond0.30", "vlan", Some("bond0"), "198.51.100.11/24"),
    ]);
    let routes = json!([
        {"dst": "default", "gateway": "192.0.2.1", "dev": "bond0", "protocol": "static"},
        {"dst": "203.0.113.0/24", "gateway": "198.51.100.1", "dev": "bond0.30"},
    ]);
    let kernel = KernelNetworkState {
        links: serde_json::from_value(links).unwrap(),
        routes: serde_json::from_value(routes).unwrap(),
    };
    ObservedHost {
        kernel,
        networkd_links: Some(["bond0".to_owned(), "bond0.30".to_owned()].into()),
        ..ObservedHost::default()
    }
}

fn planned(
    current: &Generation,
    host: &ObservedHost,
    interfaces: Value,
    discard: bool,
) -> std::result::Result<Generation, String> {
    planned_with(current, host, interfaces, json!({}), discard)
}

pub(super) fn planned_with(
    current: &Generation,
    host: &ObservedHost,
    interfaces: Value,
    options: Value,
    discard_unlisted: bool,
) -> std::result::Result<Generation, String> {
    let options = serde_json::from_value(json!({"interfaces": options})).unwrap();
    let config = serde_json::from_value(json!({"interfaces": interfaces})).unwrap();
    let change = HostNetworkChange { config, timeout_s: 90, discard_unlisted, skip_checks: false };
    plan(current, host, &change, &options, "192.0.2.11".parse().unwrap()).map_err(|error| error.to_string())
}

#[test]
fn a_takeover_names_all_that_it_would_drop_from_the_whole_stack() {
    let only_eno1 = json!({"eno1": {"addresses": [ADDRESS]}});
    assert_eq!(
        planned(&Generation::default(), &host(), only_eno1.clone(), false).unwrap_err().split(';').next().unwrap(),
        "the change would drop the interface eno2, the interface bond0, the default route via 192.0.2.1, the interface \
         bond0.30, the address 198.51.100.11/24 of bond0.30, the route to 203.0.113.0/24 via 198.51.100.1"
    );
    let next = planned(&Generation::default(), &host(), only_eno1, true).unwrap();
    assert_eq!(next.managed_nics.keys().collect::<Vec<_>>(), ["bond0", "bond0.30", "eno1", "eno2"]);
    assert!(next.files[&PathBuf::from("/etc/systemd/network/01-quorate-bond0.network")].contains("Unmanaged=yes"));
}

#[test]
fn a_spare_nic_is_configured_without_touching_the_others() {
    let next =
        planned(&Generation::default(), &host(), json!({"eno3": {"addresses": ["10.0.0.1/24"]}}), false).unwrap();
    assert_eq!(next.interface_names(), ["eno3".to_owned()].into());
    assert!(!next.boot_file.unwrap().contains("wait-online"), "a NIC without a link would delay hostd");
}

#[test]
fn mistakes_are_rejected_before_anything_is_touched() {
    let mut with_macvlan = host();
    with_macvlan
        .kernel
        .links
        .push(serde_json::from_value(virtual_link("mv0", "macvlan", Some("eno3"), "10.0.0.9/24")).unwrap());
    let unmanaged = ObservedHost { networkd_links: Some(BTreeSet::new()), ..host() };
    let dormant = ObservedHost { networkd_links: None, foreign_networkd_files: vec!["old.network".into()], ..host() };
    for (host, interfaces, expected) in [
        (host(), json!({"eno9": {}}), "no NIC eno9; its NICs are eno1, eno2, eno3"),
        (host(), json!({"bond0": {"addresses": [ADDRESS]}}), "bond0 is a bond"),
        (host(), json!({"eno3": {"kind": {"bridge": {"port": "eno1"}}}}), "eno3 already exists"),
        (host(), json!({"eno1": {"addresses": ["192.0.2.12/24"]}}), "lacks the host's cluster address 192.0.2.11"),
        (host(), json!({"eno3": {"addresses": ["192.0.2.12/24"]}}), "bond0 already has an address in 192.0.2.0/24"),
        (host(), json!({"eno3": {"dhcp": true, "gateways": ["10.0.0.1"]}}), "bond0 already has the default route"),
        (with_macvlan, json!({"eno3": {}}), "cannot restore a macvlan interface"),
        (unmanaged, json!({"eno1": {"addresses": [ADDRESS]}}), "a rollback could not restore it"),
        (dormant, json!({"eno3": {}}), "would also apply old.network"),
    ] {
        let error = planned(&Generation::default(), &host, interfaces, true).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_vlan_of_the_cluster_address_is_not_freed_for_a_physical_network() {
    let mut host = host();
    host.kernel.links[4].info.data = json!({"id": 30});
    let next = planned(&Generation::default(), &host, json!({"eno1": {"addresses": [ADDRESS]}}), true).unwrap();
    let is_allowed = |vlan| check_freed_vlans(&next, &host.kernel, "198.51.100.11".parse().unwrap(), &[vlan]).is_ok();
    assert_eq!([30, 31].map(is_allowed), [false, true]);
}

#[test]
fn a_renamed_nic_is_recognized_and_a_replaced_one_gets_its_new_address() {
    let first =
        planned(&Generation::default(), &host(), json!({"eno3": {"addresses": ["10.0.0.1/24"]}}), false).unwrap();
    for (name, last) in [("enp3s0", 3), ("eno3", 9)] {
        let mut changed = host();
        changed.kernel.links[2] = serde_json::from_value(nic(name, last, None)).unwrap();
        let next = planned(&first, &changed, json!({name: {}}), false).unwrap();
        assert_eq!(next.managed_nics.keys().collect::<Vec<_>>(), [name]);
        let file = &next.files[&PathBuf::from(format!("/etc/systemd/network/00-quorate-{name}.network"))];
        assert!(file.contains(&format!("[Match]\nPermanentMACAddress=52:54:00:00:00:0{last}\n")), "{file}");
    }
}

/// Like [`host`], under NetworkManager. The bond has a lease with a name server.
pub(super) fn network_manager_host() -> ObservedHost {
    let bond = "connection.zone:work\nipv4.dns:\nipv4.dns-search:a.example,b;c\nIP4.DNS[1]:192.0.2.53\n";
    let profiles = [("bond0", bond), ("bond0.30", "connection.zone:trusted\n")];
    ObservedHost {
        has_network_manager: true,
        runs_network_manager: true,
        connection_uuids: ["eno1", "eno2", "bond0", "bond0.30"].map(|it| (it.to_owned(), format!("uuid-{it}"))).into(),
        profiles: profiles.map(|(name, text)| (name.to_owned(), Profile::parse(text))).into(),
        networkd_links: None,
        ..host()
    }
}

pub(super) fn keyfile<'a>(generation: &'a Generation, name: &str) -> &'a str {
    &generation.files[&PathBuf::from(format!("/etc/NetworkManager/system-connections/quorate-{name}.nmconnection"))]
}

#[test]
fn the_first_change_selects_the_backend_and_a_released_record_means_networkd() {
    let backend = |current: &Generation, host: ObservedHost| {
        planned(current, &host, json!({"eno3": {}}), false).map(|next| next.backend)
    };
    let none = Generation::default();
    assert_eq!(backend(&none, network_manager_host()), Ok(Backend::NetworkManager));
    assert_eq!(backend(&none, ObservedHost { runs_network_manager: true, ..host() }), Ok(Backend::Networkd));
    let released: Generation = serde_json::from_value(json!({"config": {"interfaces": {"eno3": {}}}})).unwrap();
    assert_eq!(backend(&released, network_manager_host()), Ok(Backend::Networkd));
    let error = backend(&none, ObservedHost { lacks_networkd: true, ..host() }).unwrap_err();
    assert!(error.contains("neither systemd-networkd nor NetworkManager"), "{error}");
    let error = backend(&Generation { backend: Backend::NetworkManager, ..released }, host()).unwrap_err();
    assert!(error.contains("NetworkManager does not run"), "{error}");
}

#[test]
fn the_zone_and_the_name_servers_follow_the_address() {
    let with_bridge = |bridge: Value| {
        let interfaces = json!({
            "br0": bridge,
            "v30": {"kind": {"vlan": {"parent": "eno2", "id": 30}}, "addresses": ["198.51.100.11/24"]},
            "eno3": {"addresses": ["10.0.0.1/24"]},
        });
        planned(&Generation::default(), &network_manager_host(), interfaces, true).unwrap()
    };
    let fixed = with_bridge(json!({"kind": {"bridge": {"port": "eno1"}}, "addresses": [ADDRESS]}));
    let leased = with_bridge(json!({"kind": {"bridge": {"port": "eno1"}}, "dhcp": true}));
    for (generation, name, expected) in [
        (&fixed, "br0", "zone=work dns=192.0.2.53; dns-search=a.example;b\\;c;"),
        (&leased, "br0", "zone=work dns-search=a.example;b\\;c;"),
        (&fixed, "v30", "zone=trusted"),
        (&fixed, "eno3", ""),
    ] {
        let lines = keyfile(generation, name).lines().filter(|it| it.starts_with("zone") || it.starts_with("dns"));
        assert_eq!(lines.collect::<Vec<_>>().join(" "), expected, "{name}");
    }
    let nic = keyfile(&fixed, "eno1");
    assert!(nic.contains("\nmac-address=52:54:00:00:00:01\n") && !nic.contains("interface-name"), "{nic}");
    assert!(keyfile(&fixed, "v30").contains("\nparent=71656e6f-3200-0000-0000-000000000000\n"));
}

#[test]
fn what_network_manager_cannot_keep_is_rejected() {
    let bond = json!({"bond": {"mode": "active-backup", "members": ["eno1", "eno2"]}});
    for (interfaces, expected) in [
        (json!({"eno3": {"dhcp": true, "dns": ["2001:db8::53"]}}), "no address of the family of its name server"),
        (json!({"bond0": {"kind": bond, "addresses": [ADDRESS]}}), "the firewalld zone trusted of bond0.30"),
    ] {
        let error = planned(&Generation::default(), &network_manager_host(), interfaces, false).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn link_settings_of_a_replaced_profile_are_listed_as_losses() {
    let mut host = network_manager_host();
    let forced = "802-3-ethernet.speed:1000\nethtool.feature-gro:off\nethtool.feature-tso:ignore\ntc.qdiscs:\n";
    for (name, output) in [("eno1", "802-3-ethernet.speed:0\n"), ("eno3", forced)] {
        host.link_settings.insert(name.to_owned(), profile::link_settings(output));
    }
    assert_eq!(host.link_settings["eno1"], [""; 0]);
    assert_eq!(
        planned(&Generation::default(), &host, json!({"eno3": {}}), false).unwrap_err().split(';').next().unwrap(),
        "the change would drop the setting 802-3-ethernet.speed of eno3, the setting ethtool.feature-gro of eno3"
    );
    host.link_settings = [("eno1".to_owned(), profile::link_settings(forced))].into();
    assert!(planned(&Generation::default(), &host, json!({"eno3": {}}), false).is_ok(), "eno1 keeps its profile");
}

#[test]
fn a_lease_that_moves_to_a_bridge_keeps_the_preferred_default_route() {
    for (mut host, metric) in [(network_manager_host(), "route-metric=99"), (host(), "RouteMetric=99")] {
        let other = json!({"dst": "default", "gateway": "10.0.0.1", "dev": "eno3", "protocol": "dhcp"});
        host.kernel.routes.push(serde_json::from_value(other).unwrap());
        let preferred = |host: &ObservedHost| {
            let bridge = json!({"kind": {"bridge": {"port": "eno1"}}, "dhcp": true});
            let next = planned(&Generation::default(), host, json!({"br0": bridge, "eno3": {"dhcp": true}}), true);
            let files = next.unwrap().files.into_iter().filter(|(_, text)| text.contains(metric));
            files.map(|(path, _)| path.file_stem().unwrap().to_str().unwrap().to_owned()).collect::<Vec<_>>().concat()
        };
        assert!(matches!(&*preferred(&host), "quorate-br0" | "00-quorate-br0"), "{}", preferred(&host));
        host.kernel.routes.reverse();
        assert!(matches!(&*preferred(&host), "quorate-eno3" | "00-quorate-eno3"), "{}", preferred(&host));
    }
}

/// The losses that reject a definition of `up0`, which exists with these options in the kernel and in its stanza.
fn losses_of_takeover(kind: &str, data: Value, stanza: &str, definition: Value) -> String {
    takeover_losses(kind, data, stanza, definition, json!({}))
}

/// Like [`losses_of_takeover`], for a definition with options.
pub(super) fn takeover_losses(kind: &str, data: Value, stanza: &str, mut definition: Value, options: Value) -> String {
    let mut link = virtual_link("up0", kind, (kind == "vlan").then_some("eno1"), ADDRESS);
    link["linkinfo"]["info_data"] = data;
    let links = serde_json::from_value(json!([nic("eno1", 1, (kind != "vlan").then_some("up0")), link])).unwrap();
    let text = format!("iface up0 inet static\naddress {ADDRESS}\n{stanza}");
    let host = ObservedHost {
        kernel: KernelNetworkState { links, routes: Vec::new() },
        interfaces_files: vec![InterfacesFile::new("interfaces".into(), text.as_bytes())],
        ifupdown_interfaces: ["up0".to_owned()].into(),
        ..ObservedHost::default()
    };
    definition["addresses"] = json!([ADDRESS]);
    let (interfaces, options) = (json!({"up0": definition}), json!({"up0": options}));
    let error = planned_with(&Generation::default(), &host, interfaces, options, false).err().unwrap_or_default();
    let losses = error.split(';').next().unwrap().trim_start_matches("the change would drop ");
    losses.replace(" of up0", "").replace(" (interfaces:1)", "").replace(&format!("the {kind} option "), "")
}

#[test]
fn the_options_of_a_bond_that_change_are_listed() {
    for (options, mode, expected) in [
        (json!({}), "active-backup", ""),
        (json!({}), "802.3ad", ""),
        (json!({"mode": "802.3ad", "xmit_hash_policy": "layer3+4", "ad_lacp_rate": "fast"}), "802.3ad", ""),
        (json!({"mode": "802.3ad"}), "802.3ad", "`xmit_hash_policy layer2`, `lacp_rate slow`"),
        (json!({"mode": "802.3ad"}), "active-backup", "`mode 802.3ad`"),
        (json!({"mode": "balance-alb"}), "active-backup", "`mode balance-alb`"),
        (json!({"mode": "balance-alb"}), "802.3ad", "`mode balance-alb`"),
        (json!({"primary": "eno1", "updelay": 200}), "active-backup", "`primary eno1`, `updelay 200`"),
        (json!({"miimon": 0, "arp_interval": 500}), "active-backup", "`miimon 0`, `arp_interval 500`"),
    ] {
        let mut all = json!({
            "mode": "active-backup", "miimon": 100, "updelay": 0, "downdelay": 0, "arp_interval": 0, "min_links": 0,
            "fail_over_mac": "none", "xmit_hash_policy": "layer2", "ad_lacp_rate": "slow", "ad_select": "stable",
        });
        all.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
        let definition = json!({"kind": {"bond": {"mode": mode, "members": ["eno1"]}}});
        let stanza = "bond-slaves eno1\nbond_mode 1\nbond-miimon 100";
        assert_eq!(losses_of_takeover("bond", all, stanza, definition), expected, "{options} to {mode}");
    }
}

#[test]
fn the_options_of_a_bridge_a_vlan_and_a_stanza_that_change_are_listed() {
    let bridge = || json!({"kind": {"bridge": {"port": "eno1"}}, "dns": ["192.0.2.53"]});
    for (stanza, expected) in [
        ("bridge_ports eno1\nbridge_stp off\nbridge_fd 0\nbridge-mcsnoop no\ndns-nameservers 192.0.2.53", ""),
        ("metric 50\ndns-search example.org", "the metric 50, the option `dns-search`"),
        ("privext 2\nbridge_ageing 0", "the option `privext`, the option `bridge_ageing`"),
        ("bond-num-grat-arp 5", "the option `bond-num-grat-arp`"),
        ("dns-nameservers 192.0.2.53 192.0.2.54", "the name server 192.0.2.54"),
    ] {
        let options = json!({"stp_state": 0, "vlan_filtering": 0});
        assert_eq!(losses_of_takeover("bridge", options, stanza, bridge()), expected);
    }
    let options = json!({"stp_state": 1, "vlan_filtering": 1});
    assert_eq!(losses_of_takeover("bridge", options, "", bridge()), "`stp_state 1`, `vlan_filtering 1`");
    for (protocol, expected) in [("802.1Q", ""), ("802.1ad", "`protocol 802.1ad`")] {
        let vlan = json!({"kind": {"vlan": {"parent": "eno1", "id": 5}}});
        assert_eq!(losses_of_takeover("vlan", json!({"protocol": protocol, "id": 5}), "", vlan), expected);
    }
}
