//! Port forwards, floating addresses and the API address through the CLI.

use std::net::{TcpListener, UdpSocket};
use std::time::Instant;

use rustix::process::Signal;
use serde_json::json;

use crate::lan::{inside, site};
use crate::site::{TestDir, until};

const API: &str = "10.0.0.10";

/// The host whose kernel has the API address. Reading all twice distinguishes two at once from a move in between.
fn holder(dir: &TestDir) -> Option<usize> {
    let script = format!("for n in 1 2 3 1 2 3; do ip -n n$n -br address show to {API} | wc -l; done");
    let counts: Vec<bool> = dir.sh(&script).lines().map(|count| count != "0").collect();
    let steady: Vec<usize> = (0..3).filter(|host| counts[*host] && counts[host + 3]).collect();
    assert!(steady.len() <= 1, "the hosts {steady:?} have the address at once");
    steady.first().copied()
}

/// curl checks that the certificate names the address.
fn responds(dir: &TestDir) -> bool {
    let curl = format!(
        "curl -so /dev/null -m1 --noproxy '*' -w '%{{http_code}}' --cacert n1/data/identity/ca.pem https://{API}/v1/vms"
    );
    dir.sh(&format!("{curl} || true")).trim() == "401"
}

#[test]
fn the_api_address_has_one_holder_through_a_freeze_a_handover_and_a_lost_quorum_with_tun() {
    let (hosts, dir) = site::<3>();
    hosts[0].rejects("site address set 10.0.0.2", "belongs to host n2");
    dir.sh(&format!("ip address add {API}/32 dev lan"));
    hosts[1].rejects(&format!("site address set {API}:443"), "the MAC address 02:00:00:00:00:99 has 10.0.0.10");
    assert_eq!(hosts[1].json("site address show")["item"], json!(null));
    dir.sh(&format!("ip address delete {API}/32 dev lan"));
    let blockers = ["n1", "n2", "n3"].map(|name| inside(name, || TcpListener::bind("0.0.0.0:443").unwrap()));
    hosts[1].rejects(&format!("site address set {API}:443"), "cannot listen on 10.0.0.10:443");
    assert!(hosts[1].ok("status").contains("the API address 10.0.0.10 is not available"));
    assert_eq!(hosts[1].ok("events --kind ApiAddressFailed").matches("ApiAddressFailed").count(), 3);
    drop(blockers);
    until("the address responds", || holder(&dir).is_some() && responds(&dir));
    dir.sh("openssl req -x509 -newkey rsa:2048 -noenc -keyout site.key -out site.crt -subj /CN=virt \
         -addext subjectAltName=DNS:virt.test -addext basicConstraints=critical,CA:FALSE");
    hosts[0].ok("site certificate set --cert site.crt --key site.key");
    let by_name = format!("curl -so /dev/null -m1 --noproxy '*' --cacert site.crt --resolve virt.test:443:{API}");
    until("the address presents the site certificate", || {
        dir.sh(&format!("{by_name} -w '%{{http_code}}' https://virt.test/v1/vms || true")) == "401"
    });
    until("all hosts vote", || hosts[0].json("status")["member"]["voters"].as_array().map_or(0, Vec::len) == 3);

    let (frozen, began) = (holder(&dir).unwrap(), Instant::now());
    hosts[frozen].signal(Signal::STOP);
    until("the kernel has removed the address", || holder(&dir) != Some(frozen));
    until("another host responds", || holder(&dir).is_some() && responds(&dir));
    println!("the API is back {:.1?} after its holder froze", began.elapsed());
    let second = holder(&dir).unwrap();
    hosts[frozen].signal(Signal::CONT);
    until("the frozen host is back", || {
        assert_eq!(holder(&dir), Some(second));
        hosts[frozen].json("site address show")["item"]["eligible_hosts"] == json!(["n1", "n2", "n3"])
            && hosts[frozen].json("site address show")["item"]["host_name"] == format!("n{}", second + 1)
    });

    let releases = || hosts[second].ok("events --kind ApiAddressReleased").matches("ApiAddressReleased").count();
    let (before, began) = (releases(), Instant::now());
    hosts[frozen].ok(&format!("host maintenance n{} --no-wait", second + 1));
    until("the address is handed over", || holder(&dir).is_some_and(|host| host != second) && responds(&dir));
    println!("the handover took {:.1?}", began.elapsed());
    hosts[second].catch_up();
    assert_eq!(releases(), before + 1, "a handover does not wait for the address to expire");

    let last = holder(&dir).unwrap();
    let others = || hosts.iter().enumerate().filter(|(index, _)| *index != last).map(|(_, host)| host);
    others().for_each(|host| host.signal(Signal::STOP));
    until("the address has ended with the quorum", || holder(&dir).is_none());
    others().for_each(|host| host.signal(Signal::CONT));
    until("the address is back with the quorum", || holder(&dir).is_some() && responds(&dir));
    until("the site accepts requests", || hosts.iter().all(|host| host.try_to("vm list").is_ok()));
    assert!(!hosts[0].ok("events --kind HostMachineReported -o json").contains(API));
    std::fs::write(dir.path("token"), hosts[0].ok("token create --purpose admin")).unwrap();
    hosts.iter().for_each(|host| host.catch_up());
    let quorate = env!("CARGO_BIN_EXE_quorate");
    let through_it = format!("--server https://{API}:443 --ca n1/data/identity/ca.pem --token-file token");
    let changed = dir.sh(&format!("chmod 600 token; timeout 60 {quorate} {through_it} site address set 10.0.0.11"));
    assert!(changed.contains("https://10.0.0.10:443 ends"), "{changed}");
    until("no host has the address", || holder(&dir).is_none());
}

#[test]
fn a_running_guest_gets_its_forward_and_its_floating_address_with_tun_with_kvm_with_seabios() {
    let ([host], dir) = site::<1>();
    host.ok("network create default --encrypt off --subnet 10.9.0.0/24 --ipv6 on");
    host.ok("network create office --uplink br0");
    until("the host has an endpoint", || host.ok("events --kind HostOverlayChanged").contains("HostOverlayChanged"));
    host.ok("vm create web --image writer.raw --firmware bios --memory 64MiB --no-cloud-init --start --wait");
    let shown = host.json("network show default")["item"].take();
    let prefix = shown["ipv6_subnet"].as_str().unwrap().trim_end_matches("/64");
    assert_eq!(shown["addresses"][0]["ipv6"], format!("{prefix}a09:2"));
    // The guest is a boot sector without an IP stack, so the packets are captured at its NIC.
    let arrives = |target: &str| {
        let (client, file) = (UdpSocket::bind("10.0.0.254:4000").unwrap(), format!("{target}.pcapng"));
        let mut capture = host.command(&format!("vm capture web --write {file}")).spawn().unwrap();
        until(target, || {
            let _ = client.send_to(b"request", target);
            std::fs::read(dir.path(&file)).is_ok_and(|bytes| bytes.windows(7).any(|text| text == b"request"))
        });
        capture.kill().and_then(|()| capture.wait()).unwrap();
        let shown = dir.sh(&format!("tcpdump -tqn -r - udp <{file} 2>/dev/null | sort -u"));
        assert_eq!(shown.trim(), "IP 10.0.0.254.4000 > 10.9.0.2.53: UDP, length 7");
    };

    host.rejects("network forward create 22 web", "for SSH");
    host.ok("network forward create 8053/udp web:53");
    arrives("10.0.0.1:8053");
    assert!(host.warnings("vm show web").contains("udp/8053 of every host leads to port 53 of NIC net0"));
    assert_eq!(host.json("network forward list")["items"][0]["target_ip"], "10.9.0.2");
    host.ok("network forward delete udp/8053");
    host.rejects("network forward delete 8053", "network forward list");

    host.rejects("network floating create web", "network floating range set");
    host.ok("network floating range set office 10.0.0.100-10.0.0.109 --subnet 10.0.0.0/24 --gateway 10.0.0.254");
    dir.sh("ip address add 10.0.0.100/32 dev lan");
    assert_eq!(host.json("network floating create web")["item"]["ip"], "10.0.0.100");
    until("the conflict is reported", || host.ok("network floating list").contains("02:00:00:00:00:99 has 10.0.0.100"));
    assert!(host.ok("status").contains("host n1 cannot serve 10.0.0.100"));
    dir.sh("ip address delete 10.0.0.100/32 dev lan");
    arrives("10.0.0.100:53");
    host.ok("vm stop web --power-off --wait");
    host.ok("vm delete web");
    host.ok("network floating delete 10.0.0.100");
    assert!(host.ok("network floating range list").contains("0 of 10"));
    host.ok("network delete default");
}
