//! Routers, layer 2 overlays, further addresses and port ranges through the CLI. The kernel's part is tested in
//! `overlay`.

use nix::sched::{CloneFlags, unshare};
use serde_json::{Value, json};

use crate::access::user_options;
use crate::site::{Host, TestDir, until};

/// Deletes the networks, whose DHCP servers would outlive hostd.
struct Site {
    host: Host,
    dir: TestDir,
}

impl Site {
    /// Moves the calling thread and its children to new namespaces.
    fn new() -> Site {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
        let dir = TestDir::new();
        dir.sh("mount --make-rprivate /; mount -t sysfs none /sys; ip link set lo up");
        dir.sh("ip link add br0 up type bridge; ip address add 192.0.2.11/24 dev br0");
        Site { host: dir.site("n1"), dir }
    }

    /// The test's kernel may lack WireGuard.
    #[track_caller]
    fn create_network(&self, options: &str) {
        self.host.ok(&format!("network create {options} --encrypt false"));
    }

    /// Returns the command's warnings.
    #[track_caller]
    fn create_vm(&self, options: &str, nic: &str) -> String {
        self.host.warnings(&format!("vm create {options} --kernel /k --memory 64MiB --nic id=net0,network={nic}"))
    }

    #[track_caller]
    fn network(&self, name: &str) -> Value {
        self.host.json(&format!("network show {name}"))["item"].take()
    }

    /// Each of `lines` is a line of the output, whose columns are separated by one space.
    #[track_caller]
    fn assert_prints(&self, command: &str, lines: &[&str]) {
        let output = self.host.ok(command);
        let has = |line: &str| output.lines().any(|it| it.split_whitespace().eq(line.split(' ')));
        lines.iter().for_each(|line| assert!(has(line), "{command} lacks `{line}`:\n{output}"));
    }

    #[track_caller]
    fn assert_events(&self, sentences: &[&str]) {
        let events = self.host.ok("events");
        sentences.iter().for_each(|it| assert!(events.contains(it), "no event is `{it}`:\n{events}"));
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.dir.sh("rm -f n1/run/netd/*/table.json");
    }
}

#[test]
fn a_router_and_outbound_settings_are_set_kept_and_cleared_with_tun() {
    let site = Site::new();
    let host = &site.host;
    site.create_network("front --subnet 10.60.1.0/24 --router shop");
    site.create_network("back --subnet 10.60.2.0/24");
    site.create_vm("web", "front");
    site.create_vm("db", "back");
    let explanation = || host.ok("network explain web db:5432");
    assert!(!explanation().contains("is routed to"));
    host.ok("network set back --router shop");
    assert!(explanation().contains("network front is routed to network back"));

    host.rejects("network set front --outbound-ipv6", "outbound IPv6 needs NAT and IPv6");
    host.rejects("network set front --router Shop!", "router name");
    host.rejects("network set front --outbound-addresses 192.0.2.0/28", "expected two IPv4 addresses");
    host.rejects("network set front --outbound-addresses 198.51.100.1-198.51.100.9", "not within a subnet of a host");
    host.rejects("network set front --router none --require-group none", "conflicts with other options");
    host.rejects("network create lan --vlan 20 --router shop", "a physical network has no router");
    let set = "network set front --outbound-addresses 192.0.2.200-192.0.2.215 --ipv6 --outbound-ipv6";
    until("the host has reported its subnet", || host.try_to(set).is_ok());
    site.dir.sh("ip route add default via 192.0.2.1");
    host.rejects("network set front --outbound-addresses 192.0.2.1-192.0.2.3", "is this host's default gateway");
    site.dir.sh("ip route delete default");
    host.ok("network set front --allow 192.0.2.20");
    let (front, range) = (site.network("front"), json!({"first": "192.0.2.200", "last": "192.0.2.215"}));
    assert_eq!(front["options"], json!({"router": "shop", "outbound_addresses": range, "outbound_ipv6": true}));
    assert_eq!(front["routed_networks"], json!(["back"]));
    site.assert_prints("network show front", &["router: shop", "routed to: back", "outbound IPv6: yes"]);
    until("the host has its address", || {
        site.network("front")["host_outbound_addresses"] == json!({"n1": "192.0.2.200"})
    });
    site.assert_prints("network show front", &["outbound address: 192.0.2.200 on host n1"]);

    host.ok("network set front --router none --outbound-addresses none --outbound-ipv6 false");
    let cleared = json!({"router": null, "outbound_addresses": null, "outbound_ipv6": false});
    assert_eq!(site.network("front")["options"], cleared);
    assert_eq!(site.network("back")["routed_networks"], Value::Null);
    site.assert_events(&[
        "Network front now has router shop and the outbound addresses 192.0.2.200-192.0.2.215 and outbound IPv6",
        "Network front now has no router",
    ]);
}

#[test]
fn a_layer_2_overlay_takes_only_its_own_settings_with_tun() {
    let site = Site::new();
    let host = &site.host;
    site.create_network("lab --layer2");
    let lab = site.network("lab");
    assert_eq!((&lab["mtu"], &lab["layer2"]), (&json!(1386), &json!({"encrypted": false})));
    assert_eq!(lab["kind"], "layer2");
    site.assert_prints(
        "network show lab",
        &["kind: layer 2 overlay", "encrypted: no", "profile: default: filter none"],
    );
    for shown in ["network list", "network show lab"].map(|line| host.ok(line)) {
        assert!(
            shown.contains("layer 2 overlay") && !shown.contains("vxlan") && !shown.contains("untagged"),
            "{shown}"
        );
    }
    site.assert_prints("network check lab", &["n1 0 of 0 ok"]);

    for option in ["--subnet 10.9.0.0/24", "--nat false", "--vlan 20", "--uplink br0", "--router shop"] {
        host.rejects(&format!("network create other --layer2 {option}"), "a layer 2 overlay has no subnet");
        host.rejects(&format!("network set lab {option}"), "a layer 2 overlay has no subnet");
    }
    host.rejects("network create other --layer2 --required", "cannot be required");
    host.rejects("network create other --layer2 --mtu 1500", "use at most 1390");
    host.rejects("network set lab --mtu 1451", "use at most 1450");
    host.ok("network set lab --mtu 1450 --required");
    host.rejects("network set lab --encrypt", "use at most 1390");
    let lab = site.network("lab");
    assert_eq!((&lab["mtu"], &lab["required"]), (&json!(1450), &json!(true)));
    site.assert_events(&["Layer 2 overlay lab created with MTU 1386, unencrypted"]);

    let warning = "set an MTU of 1450 in the guest";
    assert!(site.create_vm("old", "lab,model=e1000e").contains(warning));
    assert!(host.warnings("vm show old").contains(warning));
    assert!(!site.create_vm("new", "lab").contains(warning));

    // An import matches a bridge with the physical network of its name.
    site.dir.sh("printf 'name: moved\nmemory: 128\nnet0: virtio=52:54:00:00:01:01,bridge=lab\n' > 101.conf");
    let imported = host.ok("vm import 101.conf --show");
    assert!(imported.contains("bridge: lab") && !imported.contains("network: lab"), "{imported}");
}

#[test]
fn a_nic_gets_further_addresses_and_moves_to_a_filtered_profile_with_tun() {
    let site = Site::new();
    let host = &site.host;
    site.create_network("front --subnet 10.60.1.0/24");
    site.create_network("lab --layer2");
    site.create_vm("lb1", "front");
    site.create_vm("lb2", "front");
    host.ok("vm nic lb1 net0 --addresses 10.60.1.100,10.8.0.0/24");
    host.ok("vm nic lb2 net0 --addresses 10.60.1.100");
    site.assert_prints("vm show lb1", &["addresses of net0: 10.8.0.0/24, 10.60.1.100/32"]);
    site.assert_prints("network show front", &["lb1 net0 10.8.0.0/24, 10.60.1.100/32", "lb2 net0 10.60.1.100/32"]);
    assert!(!host.ok("vm show lb2").contains("10.8.0.0"));
    for (options, error) in [
        ("--addresses 10.60.1.3", "assigned to VM lb2"),
        ("--addresses=", "expected an IPv4 address"),
        ("--addresses fd00::1", "expected an IPv4 address"),
        ("--addresses none --mirror", "cannot be used with"),
        ("--addresses none --network lab", "cannot be used with"),
        ("--network lab --groups none", "cannot be used with"),
        ("--ip 10.60.1.9", "--network"),
        ("--ip 10.60.1.9 --mirror", "cannot be used with"),
        ("--network missing", "does not exist"),
        ("--network front --ip 10.60.1.100", "in use"),
    ] {
        host.rejects(&format!("vm nic lb1 net0 {options}"), error);
    }
    host.ok("vm nic lb2 net0 --addresses none");
    host.ok("vm nic lb2 net0 --network front --ip 10.60.1.9");
    assert_eq!(host.json("vm show lb2")["item"]["addresses"][0]["ip"], "10.60.1.9");

    host.rejects("network profile set lab default --isolated", "only with the filter `mac`");
    host.ok("network profile set lab tenant --address-filter --isolated");
    host.ok("network profile set lab tenant --isolated false");
    let options = json!({"tenant": {"address_filter": true, "isolated": false}});
    assert_eq!(site.network("lab")["profile_options"], options);
    site.assert_prints("network show lab", &["profile: tenant: filter mac, address filter"]);
    let warnings = host.warnings("vm nic lb1 net0 --network lab --profile tenant");
    assert!(warnings.contains("10.60.1.100/32 is no longer among the further addresses"), "{warnings}");
    assert!(warnings.contains("has an address filter and no address"), "{warnings}");
    host.ok("vm nic lb1 net0 --network lab");
    assert_eq!(host.json("vm show lb1")["item"]["spec"]["nics"][0]["profile"], "tenant");
    assert!(!host.warnings("vm nic lb1 net0 --addresses 10.1.0.5").contains("no address"));
    assert_eq!(site.network("front")["further_addresses"], Value::Null);
    site.assert_events(&[
        "Further addresses of NIC net0 of VM lb1 set to 10.1.0.5/32",
        "Further addresses of NIC net0 of VM lb2 removed",
        "Profile tenant of network lab now has an address filter and no isolated ports",
    ]);
}

#[test]
fn a_range_of_ports_is_one_row_and_one_item_for_each_port_with_tun() {
    let site = Site::new();
    let host = &site.host;
    site.create_network("front --subnet 10.60.1.0/24");
    site.create_vm("one", "front");
    site.create_vm("two", "front");
    assert!(host.ok("network forward create 8000-8004 one:80").contains("leads to ports 80-84 of one"));
    for forward in ["8005 two:85", "8006 two:90", "8001-8002/udp one"] {
        host.ok(&format!("network forward create {forward}"));
    }
    host.rejects("network forward create 9010-9000 one", "an ascending range");
    host.rejects("network forward create 9000-11000 one", "at most 1024 ports");
    host.rejects("network forward create 7998-8000 two", "8000");
    host.rejects("network forward delete 9000-9010", "no port of tcp/9000-9010 is forwarded");
    assert!(host.warnings("vm show one").contains("tcp/8000-8004 of every host leads to ports 80-84 of NIC net0"));
    host.ok("network forward delete 8002-8003");
    assert_eq!(host.json("network forward list")["items"].as_array().unwrap().len(), 7);
    let listed = host.ok("network forward list");
    let rows = listed.lines().skip(1).map(|row| row.split_whitespace().take(4).collect::<Vec<_>>().join(" "));
    let expected = [
        "tcp/8000-8001 one net0 10.60.1.2:80-81",
        "udp/8001-8002 one net0 10.60.1.2:8001-8002",
        "tcp/8004 one net0 10.60.1.2:84",
        "tcp/8005 two net0 10.60.1.3:85",
        "tcp/8006 two net0 10.60.1.3:90",
    ];
    assert_eq!(rows.collect::<Vec<_>>(), expected);
}

#[test]
fn projects_have_the_same_subnet_and_see_nothing_of_each_other_with_tun() {
    let site = Site::new();
    let host = &site.host;
    site.create_network("shared --subnet 10.60.1.0/24 --router core");
    site.create_network("secret --subnet 10.60.2.0/24 --router core");
    for project in ["shop", "blog"] {
        host.ok(&format!("project create {project} --cluster Default --network shared"));
        site.create_network(&format!("{project}-net --project {project} --subnet 10.70.0.0/24 --router {project}"));
        site.create_vm(&format!("{project}-web --project {project}"), "shared");
        site.create_vm(&format!("{project}-db --project {project}"), &format!("{project}-net"));
        host.ok(&format!("vm nic {project}-web net0 --addresses 10.60.1.100"));
    }
    host.rejects("network create third --subnet 10.70.0.0/24 --encrypt false", "overlaps 10.70.0.0/24");
    host.rejects("network set shop-net --router blog", "has another owner");
    let set = "network set shared --outbound-addresses 192.0.2.200-192.0.2.215";
    until("the host has reported its subnet", || host.try_to(set).is_ok());

    let ann = user_options(&site.dir, host, "ann", "admin --project shop");
    let shared = host.json(&format!("{ann} network show shared"))["item"].take();
    assert_eq!(shared["further_addresses"][0]["vm_name"], "shop-web");
    assert_eq!(shared["host_outbound_addresses"], Value::Null);
    for line in ["network list", "network show shared", "network explain shop-web shop-db", "events"] {
        let output = host.ok(&format!("{ann} {line} -o json"));
        assert!(!output.contains("blog") && !output.contains("\"secret\""), "{line}: {output}");
    }
    site.assert_prints(&format!("{ann} vm show shop-web"), &["addresses of net0: 10.60.1.100/32"]);
    host.rejects(&format!("{ann} network explain shop-db 10.70.0.2"), "must be VMs of your projects");
    host.rejects(&format!("{ann} network set shop-net --router core"), "the role admin on the site");
    host.rejects(&format!("{ann} vm nic shop-web net0 --addresses 10.60.1.101"), "admin");
    host.rejects(&format!("{ann} vm nic blog-web net0 --addresses none"), "does not exist");
    let [foreign, missing] = ["blog-net", "missing"].map(|network| {
        host.try_to(&format!("{ann} vm nic shop-web net0 --network {network}")).unwrap_err().replace(network, "NAME")
    });
    assert_eq!(foreign, missing);
    host.ok(&format!("{ann} vm nic shop-web net0 --network shop-net"));
    assert_eq!(host.json("vm show shop-web")["item"]["addresses"][0]["ip"], "10.70.0.3");
}
