//! Networks through the CLI, on a host in a network namespace of its own. The kernel's part is tested in `overlay`.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Command, Stdio};

use hostd_api::problem::{Code, Problem};
use nix::sched::{CloneFlags, unshare};
use serde_json::json;

use crate::site::{Host, TestDir, until};

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl ann";

/// Deletes the network, whose DHCP server would outlive hostd.
struct Site {
    host: Host,
    dir: TestDir,
}

impl Site {
    /// Moves the calling thread and its children to new namespaces.
    fn new() -> Site {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
        let dir = TestDir::new();
        dir.sh("mount --make-rprivate /; ip link set lo up; mkdir .ssh");
        fs::write(dir.path(".ssh/id_ed25519.pub"), format!("{KEY}\n")).unwrap();
        Site { host: dir.site("n1"), dir }
    }

    /// Returns what the command prints to standard error.
    fn create_vm(&self, options: &str) -> String {
        let mut command = self.host.command(&format!("vm create {options} --memory 64MiB"));
        let output = command.env("HOME", self.dir.path("")).output().unwrap();
        let notes = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{options}: {notes}");
        notes
    }

    fn spec(&self, vm: &str, field: &str) -> serde_json::Value {
        self.host.json(&format!("vm show {vm}"))["item"]["spec"][field].take()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.dir.sh("rm -f n1/run/netd/*/table.json");
    }
}

#[test]
fn a_new_vm_gets_the_default_network_only_from_the_cli_with_tun() {
    let site = Site::new();
    let host = &site.host;
    assert_eq!(host.names("network"), [""; 0], "a site on loopback gets no network by itself");
    site.create_vm("before --image writer.raw --firmware bios");
    assert_eq!((site.spec("before", "nics"), site.spec("before", "first_boot")), (json!([]), json!(null)));

    site.dir.sh("ip route add 10.200.3.0/24 dev lo");
    host.ok("network create default --encrypt off");
    let network = host.json("network show default")["item"].take();
    assert_eq!((&network["subnet"], &network["mtu"]), (&json!("10.200.16.0/20"), &json!(1390)));
    let notes = site.create_vm("Web_1 --image writer.raw --firmware bios");
    assert!(notes.contains("creates the user quorate with the key"), "{notes}");
    assert_eq!(site.spec("Web_1", "first_boot")["user"], json!({"name": "quorate", "ssh_keys": [KEY]}));
    let address = host.json("network show default")["item"]["addresses"][0].take();
    assert_eq!((&address["ip"], &address["dns_name"]), (&json!("10.200.16.2"), &json!("web-1.default.internal")));

    site.create_vm("plain --image writer.raw --firmware bios --no-cloud-init");
    assert_eq!(
        (&site.spec("plain", "nics")[0]["network"], site.spec("plain", "first_boot")),
        (&json!("default"), json!(null))
    );
    fs::write(site.dir.path("vm.json"), r#"{"name": "file", "spec": {"kernel": "/k"}}"#).unwrap();
    site.create_vm("--file vm.json");
    site.create_vm("none --kernel /k --no-nics");
    assert_eq!([site.spec("file", "nics"), site.spec("none", "nics")], [json!([]), json!([])]);

    host.ok("vm set Web_1 --nic id=net0,network=default,ip=10.200.16.50");
    host.when_idle("vm clone Web_1 copy");
    assert_eq!(host.json("vm show copy")["item"]["addresses"][0]["ip"], "10.200.16.4");
    host.rejects("vm set plain --nic id=net0,network=default,ip=10.200.16.50", "in use by VM Web_1");
    host.rejects("network delete default", "in use by VMs Web_1, copy, plain");
    host.rejects("network create second --subnet 10.200.17.0/24", "overlaps 10.200.16.0/20 of network default");
    host.rejects("vm connect none 22", "has no NIC on an overlay network");
    host.rejects("vm connect plain 22", "is not running");
    assert!(host.ok("events --entity network/default").contains("AddressReleased"));
}

#[test]
fn settings_that_would_leave_a_guest_offline_are_rejected_or_reported_with_tun() {
    let site = Site::new();
    let host = &site.host;
    host.rejects("network create lan --encrypt off --mtu 1451", "use at most 1450");
    host.ok("network create lan --encrypt off --mtu 1450 --subnet 10.9.0.0/24");
    host.rejects("network set lan --encrypt on", "use at most 1390");

    let image = "--image writer.raw --firmware bios";
    let notes = site.create_vm(&format!("web {image} --nic id=net0,network=lan,ip=10.9.0.50"));
    assert!(notes.contains("creates the user quorate"), "{notes}");
    host.rejects("vm set web --address net0=10.9.0.99/24", "NIC net0 cannot send from 10.9.0.99");
    host.ok("vm set web --address net0=10.9.0.50/24");
    host.rejects("vm set web --nic id=net0,network=lan,ip=10.9.0.51", "NIC net0 cannot send from 10.9.0.50");
    host.ok("vm set web --address net0=dhcp");

    host.when_idle("snapshot create web before");
    host.when_idle("template create web base");
    host.when_idle("vm set web --nic id=net0,network=lan,ip=10.9.0.51");
    site.create_vm("other --kernel /k --nic id=net0,network=lan,ip=10.9.0.50");
    host.when_idle("snapshot restore web before");
    let shown = host.warnings("vm show web");
    assert!(shown.contains("so web cannot start: network lan: address 10.9.0.50 is in use by VM other"), "{shown}");

    host.when_idle("vm delete web");
    host.ok("vm delete other");
    host.rejects("network delete lan", "in use by template base@1");
    let notes = site.create_vm("bridged --kernel /k --nic id=net0,bridge=lan");
    assert!(notes.contains("lan is a network"), "{notes}");
}

#[test]
fn references_survive_a_preview_block_a_deletion_and_raise_an_alarm_with_tun() {
    let site = Site::new();
    let host = &site.host;
    host.ok("network create lan --encrypt off --subnet 10.9.0.0/24");
    host.ok("network create dmz --encrypt off --subnet 10.8.0.0/24");
    site.create_vm("web --image writer.raw --firmware bios --nic id=net0,network=lan");
    host.when_idle("snapshot create web early");
    host.when_idle("vm set web --nic id=net0,network=dmz");
    host.rejects("network delete lan", "quorate snapshot delete web early");
    host.ok("network forward create 8080 web:80");
    host.when_idle("snapshot preview web early");
    host.when_idle("snapshot undo web");
    assert_eq!(host.json("network forward list")["items"][0]["target_ip"], "10.8.0.2");

    host.when_idle("template create web base");
    host.when_idle("pool set desks --template base --size 0");
    let domain = host.json("storage list")["items"][0]["name"].as_str().unwrap().to_owned();
    host.when_idle(&format!("storage delete {domain} --force"));
    let lost = format!("the template's disks were on the deleted storage domain {domain}");
    host.rejects("pool set desks --size 1", &lost);
    host.rejects("vm create copy --template base", &lost);
    assert!(host.ok("status").contains(&format!("pool desks: {lost}")));
    assert!(host.warnings("vm show web").contains("VM web: this site no longer has its disk"));
}

#[test]
fn a_guest_is_reachable_through_the_api_with_tun_with_kvm_with_seabios() {
    let mut site = Site::new();
    site.host.ok("network create default --encrypt off --subnet 10.9.0.0/24");
    until("the host has an endpoint", || {
        site.host.ok("events --kind HostOverlayChanged").contains("HostOverlayChanged")
    });
    site.create_vm("web --image writer.raw --firmware bios --start --wait");
    let mac = site.host.json("network show default")["item"]["addresses"][0]["mac"].as_str().unwrap().to_owned();
    // The guest is a boot sector without a TCP stack, so this thread's namespace takes its place on the bridge.
    let (tap, network) = (format!("q{}", mac.replace(':', "")), "nsenter --net=n1/run/netns/default.1");
    assert!(site.dir.sh(&format!("{network} ip link show {tap}")).contains("mtu 1390"));
    let listener = std::thread::scope(|scope| {
        let guest = || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            site.dir.sh(&format!(
                "{network} ip link set {tap} down nomaster name unused
                 ip link add eth0 address {mac} type veth peer {tap} netns $PWD/n1/run/netns/default.1
                 {network} sh -ec 'ip link set {tap} master br0 up; bridge fdb replace {mac} dev {tap} master static'
                 ip address add 10.9.0.2/24 dev eth0; ip link set eth0 up"
            ));
            TcpListener::bind("0.0.0.0:22").unwrap()
        };
        scope.spawn(guest).join().unwrap()
    });
    site.host.restart();
    until("hostd has adopted the network", || {
        site.host.try_to("vm connect web 23").is_err_and(|why| why.contains("Connection refused"))
    });

    let mut connect =
        site.host.command("vm connect web 22").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    connect.stdin.take().unwrap().write_all(b"request").unwrap();
    let (mut stream, from) = listener.accept().unwrap();
    assert_eq!(
        (std::io::read_to_string(&stream).unwrap().as_str(), from.ip().to_string().as_str()),
        ("request", "10.9.0.1")
    );
    stream.write_all(b"response").unwrap();
    drop(stream);
    let output = connect.wait_with_output().unwrap();
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(0), &b"response"[..]));

    let options = site.host.ok("vm ssh web -- -F /dev/null -G");
    assert!(options.lines().any(|line| line == "user quorate"), "{options}");
    let mut ssh = site.host.command("vm ssh web -- -F /dev/null").stdin(Stdio::null()).spawn().unwrap();
    let banner = BufReader::new(listener.accept().unwrap().0).lines().next().unwrap().unwrap();
    assert!(banner.starts_with("SSH-2.0-OpenSSH"), "{banner}");
    assert_eq!(ssh.wait().unwrap().code(), Some(255));

    site.dir.sh("nft flush ruleset");
    until("the rules are restored", || {
        site.host.ok("events --kind HostFirewallRestored").contains("HostFirewallRestored")
    });
    assert!(site.dir.sh("nft list table inet quorate").contains("masquerade"));

    site.host.ok("network create other --encrypt off --subnet 10.8.0.0/24");
    site.host.ok("vm set web --nic id=net0,network=other,rate-in=1Mbit");
    let shown = site.host.ok("vm show web");
    let expected = "rate-in=1Mbit from the next start (now 10.9.0.2 on default, with its former groups and limits)";
    assert!(shown.contains(expected), "{shown}");
}

#[test]
fn a_bridge_is_adopted_and_its_guests_follow_links_and_profiles_with_tun_with_kvm_with_seabios() {
    let site = Site::new();
    let host = &site.host;
    site.dir.sh("ip link add Br_0 mtu 9000 up type bridge");
    host.ok("network mac-pool set 56:6f:00:00:00:01-56:6f:00:00:00:02");
    site.create_vm("web --image writer.raw --firmware bios --nic id=net0,bridge=Br_0,link=down --start --wait");
    host.rejects("network adopt br1", "this host has no bridge br1");
    host.ok("network adopt Br_0");
    let shown = host.json("network show br-0")["item"].take();
    assert_eq!((&shown["mtu"], &shown["profiles"]["default"]["filter"]), (&json!(9000), &json!("none")));
    assert_eq!(shown["nics"][0]["mac"], "56:6f:00:00:00:01");
    assert!(site.dir.sh("ip -br link show master Br_0").contains("qtap"), "the running guest has left the bridge");

    let link_in_vmm = || {
        let socket = site.dir.sh("find n1/run/vm -name control.sock");
        let mut stream = UnixStream::connect(site.dir.path(socket.trim())).unwrap();
        stream.write_all(b"{\"id\":1,\"method\":\"status\"}\n").unwrap();
        let status = BufReader::new(stream).lines().map(Result::unwrap).find(|line| line.contains("devices")).unwrap();
        status.split_once("\"link_up\":").unwrap().1.starts_with("true")
    };
    assert!(!link_in_vmm());
    host.ok("vm link web net0 up");
    until("the link is up", link_in_vmm);

    host.ok("network profile set br-0 router --filter vlan --trunk 20-29;10");
    host.ok("vm hotplug web --nic id=net1,network=br-0,profile=router --wait");
    let rules = site.dir.sh("nsenter --net=n1/run/netns/br-0.p1 sh -c 'ip link show q566f00000002; nft list ruleset'");
    assert!(rules.contains("mtu 9000") && rules.contains("vlan id { 10, 20-29 } accept"), "{rules}");
    host.rejects("vm hotplug web --nic id=net2,network=br-0", "all 2 addresses of the MAC pool are in use");
    assert!(host.ok("status").contains("the MAC pool of cluster"));
    assert!(host.ok("events --entity network/br-0").contains("profile router has filter vlan and trunk 10, 20-29"));
    host.rejects("network profile delete br-0 router", "in use by VM web");
}

#[test]
fn a_firewall_that_filters_the_bridge_raises_an_alarm_with_tun_with_br_netfilter() {
    let site = Site::new();
    let host = &site.host;
    site.dir.sh(
        "ip link add br0 up type bridge; ip link add eth0 up master br0 type veth peer switch; ip link set switch up",
    );
    host.ok("network create office --uplink br0");
    assert!(host.ok("network check office --paths").lines().any(|row| row.contains(" lan ") && row.ends_with(" ok")));
    site.dir.sh("echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables
        nft 'add table ip filter; add chain ip filter FORWARD { type filter hook forward priority 0; policy drop; }'");
    host.rejects("network check office", "has a problem on 1 of 1 hosts");
    let cause = "do not pass bridge br0: the probes are lost; this host's firewall (chain ip filter FORWARD)";
    until("the alarm is raised", || host.ok("status").contains(cause));
    assert!(
        host.ok("network show office").contains(cause) && host.ok("events --entity network/office").contains(cause)
    );

    site.dir.sh("echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables");
    host.ok("network check office");
    until("the alarm ends", || !host.ok("status").contains("office"));
}

#[test]
fn dhcp_options_routes_and_new_host_addresses_show_in_forwards_and_explanations_with_tun() {
    let site = Site::new();
    let host = &site.host;
    host.ok("network create lan --encrypt off --subnet 10.9.0.0/24");
    host.ok("network create wan --encrypt off --subnet 10.8.0.0/24");
    site.create_vm("web --image writer.raw --firmware bios --nic id=net0,network=lan --nic id=net1,network=wan");
    host.ok("network forward create 8080 web/net1:80");
    assert!(host.ok("network forward list").contains("NIC net1 gets no default route"));
    host.ok(
        "network dhcp set lan --default-route false --dns 10.9.0.53,10.9.0.54 --dns 10.9.0.55 --search Corp.Example.",
    );
    assert!(!host.ok("network forward list").contains("default route"));
    host.ok("network dhcp set lan --search none --route 192.0.2.7");
    let options = host.json("network dhcp show lan")["item"].take();
    let shown = ["dns_servers", "search_domains", "routes", "default_route"].map(|field| options[field].clone());
    assert_eq!(
        shown,
        [json!(["10.9.0.53", "10.9.0.54", "10.9.0.55"]), json!([]), json!(["192.0.2.7/32"]), json!(false)]
    );
    host.rejects("network dhcp set lan --ntp pool.example", "expected an IPv4 address");

    // The step of the path. That of the NIC is blocked, because the VM is down.
    let verdict = || host.json("network explain web/net1 192.0.2.22:22")["item"]["steps"][2]["verdict"].take();
    assert_eq!(verdict(), "allowed");
    site.dir.sh("ip address add 192.0.2.22/32 dev lo");
    until("the address is denied", || verdict() == "blocked");
}

#[test]
fn a_physical_network_reports_its_problems_and_receives_imported_nics_with_tun() {
    let site = Site::new();
    let host = &site.host;
    let warnings = host.warnings("network create dmz --vlan 20 --uplink br0 --required");
    assert!(warnings.contains("does not work on host n1: there is no interface br0"), "{warnings}");
    host.rejects("network check dmz", "has a problem on 1 of 1 hosts");
    until("the host reports the network", || host.ok("status").contains("host n1 cannot set up network dmz"));
    assert!(host.ok("events --kind HostOverlayChanged").contains("network dmz failed: there is no interface br0"));
    host.rejects("network set dmz --nat off", "it is a physical network");
    host.rejects("network create both --vlan 21 --subnet 10.9.0.0/24", "is physical, and has no subnet");
    host.rejects("network create overlay --required", "specify a VLAN or an uplink");
    host.rejects("network set dmz --uplink n9=eth0", "n9");

    site.dir.sh("ip link add br0 up type bridge");
    assert!(!host.warnings("network create office --uplink n1=br0").contains("does not work"));
    host.ok("network set office --mtu 1400");
    assert_eq!(host.json("network check office")["hosts"], json!([{"host_name": "n1", "peers": 0, "problem": null}]));
    let notes = site.create_vm("plain --image writer.raw --firmware bios --nic id=net0,network=office");
    assert!(!notes.contains("vm ssh"), "{notes}");
    host.ok("vm set plain --hostname plain --address net0=192.0.2.5/24");

    let nics = "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0,tag=20,link_down=1\n\
        net1: virtio=BC:24:11:00:00:02,bridge=vmbr1\nnet2: virtio=BC:24:11:00:00:03,bridge=vmbr0,tag=21\n";
    fs::write(site.dir.path("101.conf"), format!("name: pve\nmemory: 64\nvirtio0: local:vm-101-disk-0\n{nics}"))
        .unwrap();
    let notes = host
        .warnings(&format!("import 101.conf --images {} --network vmbr1=office", site.dir.path("images").display()));
    assert!(notes.contains("is on network dmz, with its link down") && notes.contains("VLAN tag 21"), "{notes}");
    let nics = site.spec("pve", "nics");
    let ports = nics.as_array().unwrap().iter().map(|nic| json!([nic["network"], nic["link_down"]]));
    assert_eq!(ports.collect::<Vec<_>>(), [json!(["dmz", true]), json!(["office", null])]);
}

/// Without the list, the NICs would be attached to bridges, or left out.
#[test]
fn an_import_fails_if_the_networks_cannot_be_listed() {
    let dir = TestDir::new();
    fs::write(dir.path("101.conf"), "name: pve\nmemory: 64\nvirtio0: local:vm-101-disk-0\n").unwrap();
    let listener = UnixListener::bind(dir.path("mock.sock")).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head: Vec<_> =
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
            let problem = Problem::new(Code::Internal, format!("failed: {}", head[0]));
            let body = serde_json::to_string(&problem).unwrap();
            let headers = format!(
                "content-type: application/problem+json\r\ncontent-length: {}\r\nconnection: close",
                body.len()
            );
            let _ = write!(stream, "HTTP/1.1 500 Internal Server Error\r\n{headers}\r\n\r\n{body}");
        }
    });
    let mut import = Command::new(env!("CARGO_BIN_EXE_quorate"));
    import.current_dir(dir.path("")).args("--socket mock.sock import 101.conf --images /vm".split(' '));
    let error = String::from_utf8(import.output().unwrap().stderr).unwrap();
    assert!(error.contains("failed: GET /v1/networks"), "{error}");
}

#[test]
fn security_groups_are_managed_and_kept_by_other_changes_with_tun() {
    let site = Site::new();
    let host = &site.host;
    host.ok("network create default --subnet 10.9.0.0/24 --encrypt off");
    host.ok("security-group create web");
    host.ok("security-group create db --no-outbound");
    host.ok("security-group allow db in tcp 5432,6432 from group web");
    host.ok("security-group revoke db in tcp 6432 from group web");
    host.ok("--dry-run security-group allow db in any");
    host.rejects("security-group allow db in tcp 22 from web", "write `group NAME`");
    let rule = json!({"direction": "in", "protocol": "tcp", "ports": {"first": 5432, "last": 5432}, "cidr": null, "group": "web"});
    assert_eq!(host.json("security-group show db")["item"]["rules"], json!([rule]));
    assert!(host.ok("events --entity security_group/db").contains("rules: in tcp 5432 from group web"));

    site.create_vm("web1 --image writer.raw --firmware bios --nic id=net0,network=default,group=web,rate-in=12.5MB/s");
    site.create_vm("db1 --image writer.raw --firmware bios");
    host.ok("vm nic db1 net0 --groups db,web --rate-out 1Gbit");
    assert!(host.warnings("vm nic db1 net0 --groups db").contains("no longer in security group web"));
    let warnings = host.warnings("vm set web1 --nic id=net0,network=default,ip=10.9.0.9");
    assert!(warnings.contains("no longer has rate-in=100Mbit"), "{warnings}");
    host.ok("vm clone db1 db2");
    let policy = |vm| ["security_groups", "rate_out_kbps"].map(|field| site.spec(vm, "nics")[0][field].take());
    assert_eq!([policy("web1"), policy("db2")], [[json!(["web"]), json!(null)], [json!(["db"]), json!(1_000_000)]]);
    host.rejects("security-group show wbe", "see `quorate security-group list`");
    host.rejects("security-group delete db", "in use by VMs db1, db2");
    let steps = host.ok("network explain 10.9.0.9 db1:5432");
    assert!(
        steps.contains("`in tcp 5432 from group web` of group db matches") && steps.ends_with("result: blocked"),
        "{steps}"
    );
    host.rejects("network explain web1 10.9.0.0/24", "not a single IP address");

    let nics =
        "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0,rate=12.5\nnet1: virtio=BC:24:11:00:00:02,bridge=vmbr1,rate=1\n";
    fs::write(site.dir.path("101.conf"), format!("name: pve\nmemory: 64\nvirtio0: local:vm-101-disk-0\n{nics}"))
        .unwrap();
    let notes = host
        .warnings(&format!("import 101.conf --images {} --network vmbr0=default", site.dir.path("images").display()));
    assert!(notes.contains("rate-in=8389kbit,rate-out=8389kbit of NIC net1"), "{notes}");
    let nics = site.spec("pve", "nics");
    assert_eq!(
        [&nics[0]["rate_in_kbps"], &nics[0]["rate_out_kbps"], &nics[1]["rate_in_kbps"]],
        [&json!(104_858), &json!(104_858), &json!(null)]
    );
}

#[test]
fn a_running_guest_is_filtered_counted_and_captured_with_tun_with_kvm_with_seabios() {
    let site = Site::new();
    let host = &site.host;
    site.dir.sh("echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6 || true; ip link add br0 up type bridge; ip address add 10.9.0.1/24 dev br0");
    host.ok("network create office --uplink br0");
    host.ok("security-group create dns");
    host.ok("security-group allow dns in udp 53");
    site.create_vm("web --image writer.raw --firmware bios --nic id=net0,network=office,group=dns --start --wait");
    let start_capture = |options: &str| {
        let mut child = host.command(&format!("vm capture web {options}")).stderr(Stdio::piped()).spawn().unwrap();
        let mut notes = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
        assert!(notes.next().unwrap().starts_with("capturing NIC net0"));
        (child, notes)
    };
    let file = site.dir.path("web.pcapng").display().to_string();
    let (mut child, notes) = start_capture(&format!("--write {file}"));
    let socket = std::net::UdpSocket::bind("10.9.0.1:7001").unwrap();
    socket.set_broadcast(true).unwrap();
    let send = |port: u16| _ = socket.send_to(b"request", ("10.9.0.255", port)).unwrap();
    until("an allowed datagram is captured", || {
        send(53);
        fs::read(&file).unwrap().windows(7).any(|bytes| bytes == b"request")
    });
    [22, 23].into_iter().for_each(send);
    until("the drops are counted", || {
        let metrics = site.dir.sh("curl -s --unix-socket n1/run/hostd.sock http://localhost/metrics");
        let line = metrics
            .lines()
            .find(|it| it.starts_with("quorate_network_filtered_packets_total{direction=\"in\",name=\"web\""));
        line.is_some_and(|line| line.ends_with(" 2"))
    });
    let log = host.ok("security-group log web");
    let has_row = |row: &str| log.lines().any(|it| it.split_whitespace().collect::<Vec<_>>().join(" ").ends_with(row));
    assert!(has_row("net0 in udp 10.9.0.1 10.9.0.255 22 1") && !has_row(" 53 1"), "{log}");
    host.rejects(&format!("vm capture web --write {file}"), "it exists; delete it");
    host.ok("vm set web --probe tcp://10.9.0.5:8080");
    assert!(host.warnings("vm nic web net0 --groups dns").contains("`quorate security-group allow GROUP in tcp 8080`"));
    host.ok("security-group allow dns in tcp 8000-8099 from 10.9.0.0/24");
    assert!(!host.warnings("vm show web").contains("health probe"));
    host.rejects("vm capture web --for 2h", "use 1 to 3600");
    host.ok("vm stop web --power-off --wait");
    let notes = notes.collect::<Vec<_>>().join("\n");
    assert!(!child.wait().unwrap().success() && notes.contains("the VM has stopped or migrated"), "{notes}");
    let shown = site.dir.sh("tcpdump -tqn -r - udp <web.pcapng 2>/dev/null | sort -u");
    assert_eq!(shown.trim(), "IP 10.9.0.1.7001 > 10.9.0.255.53: UDP, length 7");
    assert_eq!(host.ok("events --kind NicCaptureStarted").matches("NicCaptureStarted").count(), 1);
}

#[test]
fn an_older_data_directory_does_not_remove_the_filter_of_a_running_guest_with_tun_with_kvm_with_seabios() {
    let mut site = Site::new();
    site.dir.sh("ip link add br0 up type bridge");
    site.host.ok("network create office --uplink br0");
    site.create_vm("web --image writer.raw --firmware bios --nic id=net0,network=office --start --wait");
    site.host.save_state("older");
    site.host.ok("security-group create web");
    site.host.ok("vm nic web net0 --groups web");
    let is_filtered = |dir: &TestDir| dir.sh("nsenter --net=n1/run/netns/office.p1 nft list tables").contains("groups");
    until("the guest is filtered", || is_filtered(&site.dir));

    site.host.restore_state("older");
    let has_alarm =
        |host: &Host| host.try_to("status").is_ok_and(|status| status.contains("this host's log lacks seq"));
    // The second time, the older log has grown beyond the lost entries.
    for _ in 0..2 {
        site.host.restart();
        until("the host has noticed, or removed the filter", || has_alarm(&site.host) || !is_filtered(&site.dir));
        assert!(is_filtered(&site.dir));
        (0..20).for_each(|_| drop(site.host.ok("token create")));
    }
    site.host.ok("vm stop web --power-off --wait");
    until("the host accepts its log", || !has_alarm(&site.host));
    site.host.ok("vm start web --wait");
    site.host.ok("vm stop web --power-off --wait");
}

#[test]
fn deny_rules_and_address_sets_are_managed() {
    let site = Site::new();
    let host = &site.host;
    host.ok("security-group create web");
    host.ok("security-group address-set create office 192.0.2.0/24,fd00::1");
    host.ok("security-group address-set set office --add 198.51.100.7 --remove fd00::1");
    host.ok("security-group allow web in tcp 22 from set office");
    host.ok("security-group deny web out tcp 25");
    host.rejects("security-group allow web deny in any", "use `quorate security-group deny`");
    host.rejects("security-group deny web in any from set offce", "you have no set offce");
    host.rejects("security-group address-set show offce", "you have no set offce");
    host.rejects("security-group address-set set office", "no change specified");
    host.rejects("security-group address-set delete office", "`in tcp 22 from set office` of group web refers to it");
    let words = |command: &str| host.ok(command).split_whitespace().collect::<Vec<_>>().join(" ");
    let set = "name: office group: web entry: 192.0.2.0/24 entry: 198.51.100.7/32";
    assert_eq!(words("security-group address-set show office"), set);
    assert!(words("security-group list").ends_with("web 1 2 0"));
    let history = host.ok("events --entity address_set/office --entity security_group/web");
    for sentence in ["Address set office created with 192.0.2.0/24, fd00::1/128", "address sets: deny out tcp 25, in"] {
        assert!(history.contains(sentence), "{history}");
    }

    host.ok("security-group revoke web out any");
    let remaining = "name: web rule: deny out tcp 25 rule: in tcp 22 from set office";
    assert_eq!(words("security-group show web"), remaining);

    host.ok("security-group revoke web deny out tcp 25");
    host.ok("security-group revoke web in tcp 22 from set office");
    host.ok("security-group address-set delete office");
    assert!(words("security-group show web").contains("allows nothing"));
    host.rejects("security-group log nosuch", "does not exist");
}
