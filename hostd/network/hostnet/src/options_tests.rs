//! Bond options, metrics and on-link gateways: the files of each backend, and what a takeover keeps.

use serde_json::{Value, json};

use super::tests::{ADDRESS, host, keyfile, network_manager_host, planned_with, takeover_losses};
use super::*;

fn networkd_file<'a>(generation: &'a Generation, name: &str) -> &'a str {
    &generation.files[&PathBuf::from(format!("/etc/systemd/network/00-quorate-{name}"))]
}

/// The lines from this one to the next empty one, with spaces in place of line breaks.
fn section(file: &str, header: &str) -> String {
    let lines = file.lines().skip_while(|line| *line != header).skip(1).take_while(|line| !line.is_empty());
    lines.collect::<Vec<_>>().join(" ")
}

fn for_both_backends(interfaces: &Value, options: &Value) -> [Generation; 2] {
    [host(), network_manager_host()]
        .map(|host| planned_with(&Generation::default(), &host, interfaces.clone(), options.clone(), true).unwrap())
}

#[test]
fn each_backend_gets_all_options_of_a_bond() {
    let arp = json!({
        "primary": "eno2", "primary_reselect": "failure", "arp_interval": 500, "arp_validate": "all",
        "arp_ip_target": ["192.0.2.1", "192.0.2.2"],
    });
    for (base, bond, netdev, profile) in [
        (
            "802.3ad",
            json!({}),
            "Mode=802.3ad MIIMonitorSec=100ms LACPTransmitRate=fast TransmitHashPolicy=layer3+4",
            "mode=802.3ad miimon=100 lacp_rate=fast xmit_hash_policy=layer3+4",
        ),
        (
            "802.3ad",
            json!({"lacp_rate": "slow", "min_links": 2, "xmit_hash_policy": "layer2+3"}),
            "Mode=802.3ad MIIMonitorSec=100ms LACPTransmitRate=slow MinLinks=2 TransmitHashPolicy=layer2+3",
            "mode=802.3ad miimon=100 lacp_rate=slow min_links=2 xmit_hash_policy=layer2+3",
        ),
        (
            "active-backup",
            json!({"mode": "balance-alb", "miimon": 50, "updelay": 200, "downdelay": 100}),
            "Mode=balance-alb MIIMonitorSec=50ms UpDelaySec=200ms DownDelaySec=100ms",
            "mode=balance-alb miimon=50 updelay=200 downdelay=100",
        ),
        (
            "active-backup",
            arp,
            "Mode=active-backup MIIMonitorSec=0ms PrimaryReselectPolicy=failure ARPIntervalSec=500ms \
             ARPIPTargets=192.0.2.1 192.0.2.2 ARPValidate=all",
            "mode=active-backup miimon=0 primary=eno2 primary_reselect=failure arp_interval=500 \
             arp_ip_target=192.0.2.1,192.0.2.2 arp_validate=all",
        ),
    ] {
        let kind = json!({"bond": {"mode": base, "members": ["eno1", "eno2"]}});
        let interfaces = json!({"bond0": {"kind": kind, "addresses": [ADDRESS]}});
        let [networkd, network_manager] = for_both_backends(&interfaces, &json!({"bond0": {"bond": bond}}));
        assert_eq!(section(networkd_file(&networkd, "bond0.netdev"), "[Bond]"), netdev);
        assert_eq!(section(keyfile(&network_manager, "bond0"), "[bond]"), profile);
        let is_primary = |file| networkd_file(&networkd, file).contains("PrimarySlave=yes");
        assert_eq!(["eno1.network", "eno2.network"].map(is_primary), [false, bond["primary"] == "eno2"]);
    }
}

#[test]
fn each_backend_gets_metrics_and_a_route_to_a_gateway_outside_the_subnet() {
    let route = json!({"to": "10.8.0.0/16", "via": "10.0.0.1"});
    let interfaces = json!({
        "eno1": {"addresses": ["192.0.2.11/32"], "gateways": ["198.51.100.1"]},
        "eno2": {"addresses": ["10.0.0.2/24"], "dhcp": true, "gateways": ["10.0.0.1"], "routes": [route]},
        "eno3": {"dhcp": true},
    });
    let options = json!({
        "eno1": {"onlink": true, "metric": 10},
        "eno2": {"metric": 20, "route_metrics": [{"to": "10.8.0.0/16", "via": "10.0.0.1", "metric": 7}]},
        "eno3": {"metric": 30},
    });
    let [networkd, network_manager] = for_both_backends(&interfaces, &options);
    for (file, end) in [
        (
            networkd_file(&networkd, "eno1.network"),
            "Address=192.0.2.11/32\n\n[Route]\nDestination=198.51.100.1/32\nScope=link\n\n\
             [Route]\nGateway=198.51.100.1\nMetric=10\nGatewayOnLink=yes\n",
        ),
        (
            networkd_file(&networkd, "eno2.network"),
            "RouteMetric=21\n\n[Route]\nGateway=10.0.0.1\nMetric=20\n\n\
             [Route]\nDestination=10.8.0.0/16\nGateway=10.0.0.1\nMetric=7\n",
        ),
        (networkd_file(&networkd, "eno3.network"), "RouteMetric=30\n"),
    ] {
        assert!(file.ends_with(end), "{file}");
    }
    for (name, expected) in [
        ("eno1", "route1=198.51.100.1/32 route2=0.0.0.0/0,198.51.100.1,10 route2_options=onlink=true"),
        ("eno2", "route-metric=21 route1=10.8.0.0/16,10.0.0.1,7 route2=0.0.0.0/0,10.0.0.1,20"),
        ("eno3", "route-metric=30"),
    ] {
        let lines =
            keyfile(&network_manager, name).lines().filter(|it| it.starts_with("route") || it.starts_with("gate"));
        assert_eq!(lines.collect::<Vec<_>>().join(" "), expected);
    }
}

#[test]
fn a_takeover_keeps_the_bond_options_that_the_definition_has() {
    let stanza = "bond-slaves eno1\nbond-primary eno1\nbond-primary-reselect better\nbond-arp-ip-target 192.0.2.1\n\
                  bond-arp-validate all";
    let arp = json!({"arp_interval": 500, "arp_ip_target": ["192.0.2.1"], "arp_validate": "all"});
    let alb = json!({"mode": "balance-alb", "miimon": 50, "primary": "eno1", "primary_reselect": "better"});
    for (kernel, options, expected) in [
        (arp.clone(), arp.clone(), ""),
        (arp.clone(), json!({}), "`arp_interval 500`, `arp_ip_target 192.0.2.1`, `arp_validate all`"),
        (json!({"miimon": 100}), arp, ""),
        (alb.clone(), alb.clone(), ""),
        (alb.clone(), json!({"mode": "balance-alb", "miimon": 100}), "`primary eno1`, `primary_reselect better`"),
        (json!({"primary": "eno1"}), json!({"mode": "broadcast"}), "`primary eno1`"),
        (json!({"xmit_hash_policy": "layer2+3"}), json!({}), ""),
        (
            json!({"mode": "balance-xor", "xmit_hash_policy": "vlan+srcmac"}),
            json!({"mode": "balance-xor"}),
            "`xmit_hash_policy vlan+srcmac`",
        ),
    ] {
        let mut data = json!({"mode": "active-backup"});
        data.as_object_mut().unwrap().extend(kernel.as_object().unwrap().clone());
        let definition = json!({"kind": {"bond": {"mode": "active-backup", "members": ["eno1"]}}});
        assert_eq!(takeover_losses("bond", data, stanza, definition, json!({"bond": options})), expected, "{kernel}");
    }
}

#[test]
fn a_takeover_keeps_the_metric_and_the_peer_of_a_stanza() {
    let losses = |gateway: &str, metric: u32| {
        let definition = json!({"kind": {"bridge": {"port": "eno1"}}, "gateways": [gateway]});
        let options = json!({"onlink": true, "metric": metric});
        takeover_losses("bridge", json!({}), "metric 50\npointopoint 198.51.100.1", definition, options)
    };
    assert_eq!(losses("198.51.100.1", 50), "");
    assert_eq!(losses("198.51.100.2", 60), "the metric 50, the point-to-point peer 198.51.100.1");
}

#[test]
fn a_takeover_lists_a_backup_route_its_metric_and_a_gateways_own_route_unless_it_keeps_them() {
    let mut host = host();
    host.kernel.links.truncate(4);
    let route = |dst: &str, via: Option<&str>, metric: u32| json!({"dst": dst, "gateway": via, "dev": "bond0", "metric": metric});
    let losses = |routes: Value, settings: Value, options: Value| {
        let mut host = host.clone();
        host.kernel.routes = serde_json::from_value(routes).unwrap();
        let mut bond =
            json!({"kind": {"bond": {"mode": "active-backup", "members": ["eno1", "eno2"]}}, "addresses": [ADDRESS]});
        bond.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
        let planned =
            planned_with(&Generation::default(), &host, json!({"bond0": bond}), json!({"bond0": options}), false);
        planned.err().unwrap_or_default().split(';').next().unwrap().replace("the change would drop ", "")
    };
    let defaults = || json!([route("default", Some("192.0.2.1"), 10), route("default", Some("192.0.2.2"), 20)]);
    assert_eq!(losses(defaults(), json!({"gateways": ["192.0.2.1"]}), json!({})), "the default route via 192.0.2.2");
    assert_eq!(losses(defaults(), json!({"gateways": ["192.0.2.3"]}), json!({})), "");

    let both = || json!([route("10.8.0.0/16", Some("192.0.2.1"), 10), route("10.8.0.0/16", Some("192.0.2.2"), 20)]);
    let mut routes = json!([{"to": "10.8.0.0/16", "via": "192.0.2.1"}, {"to": "10.8.0.0/16", "via": "192.0.2.2"}]);
    let settings = json!({"routes": routes});
    assert_eq!(losses(both(), settings.clone(), json!({})), "the metric 20 of the route to 10.8.0.0/16 via 192.0.2.2");
    (routes[0]["metric"], routes[1]["metric"]) = (json!(10), json!(20));
    assert_eq!(losses(both(), settings, json!({"route_metrics": routes})), "");

    let rented = || json!([route("198.51.100.1", None, 0), route("default", Some("198.51.100.1"), 0)]);
    assert_eq!(losses(rented(), json!({"gateways": ["198.51.100.1"]}), json!({"onlink": true})), "");
    assert_eq!(losses(rented(), json!({"gateways": ["192.0.2.1"]}), json!({})), "the route to 198.51.100.1/32");
}

#[test]
fn a_gateway_beside_an_unmanaged_default_route_needs_another_metric() {
    let mut host = host();
    host.kernel.routes[0].metric = 100;
    let is_accepted = |metric: Option<u32>| {
        let interfaces = json!({"eno3": {"addresses": ["10.0.0.2/24"], "gateways": ["10.0.0.1"]}});
        planned_with(&Generation::default(), &host, interfaces, json!({"eno3": {"metric": metric}}), false).is_ok()
    };
    assert_eq!([None, Some(100), Some(200)].map(is_accepted), [false, false, true]);
}
