//! Throughput and round trip of an unencrypted network, beside a plain bridge and beside VXLAN that is configured by
//! hand (docs/development/measurements.md).

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use pnet_base::MacAddr;
use statemachine::state::Nic;

use crate::guest::Guest;
use crate::site::{MTU, Site};

/// Many short rounds, because the speed of a shared machine changes within seconds.
const ROUNDS: usize = 101;
const DURATION: Duration = Duration::from_millis(100);

/// Two guests on the bridge `bridge` of hosts 1 and 2, which the shell command `port` joins to the other host.
fn by_hand(site: &Site, bridge: &str, port: impl Fn(usize) -> String) -> [Guest; 2] {
    [0, 1].map(|index| {
        let host = &site.hosts[index].machine;
        let (tap, name) = host.run(|| overlay::open_tap("tap%d")).unwrap();
        host.sh(&format!(
            "echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables || true
             ip link add {bridge} type bridge; ip link set {bridge} up; ip link set {name} mtu {MTU} master {bridge} up; {}
             ip link set {bridge}-port mtu {MTU} master {bridge} up",
            port(index)
        ));
        let mut guest = Guest::new(MacAddr(2, 0, 0, 0, 0, index as u8 + 1), MTU);
        guest.sh(&format!("ip address add 10.9.0.{}/24 dev eth0", index + 2));
        guest.plug(tap);
        guest
    })
}

/// Repeats `step` on the client for [`DURATION`], and returns the steps per second.
fn rate([client, server]: &[Guest; 2], serve: fn(&mut TcpStream, &mut [u8]) -> bool, step: fn(&mut TcpStream)) -> f64 {
    let listener = server.listen("10.9.0.3:0");
    let mut client = client.connect(listener.local_addr().unwrap()).unwrap();
    let (mut server, _) = listener.accept().unwrap();
    client.set_nodelay(true).and_then(|()| server.set_nodelay(true)).unwrap();
    let serving = std::thread::spawn(move || {
        let mut buffer = vec![0; 1 << 20];
        while serve(&mut server, &mut buffer) {}
    });
    let (began, mut steps) = (Instant::now(), 0);
    while began.elapsed() < DURATION {
        step(&mut client);
        steps += 1;
    }
    drop(client);
    serving.join().unwrap();
    f64::from(steps) / began.elapsed().as_secs_f64()
}

fn gbit_per_second(guests: &[Guest; 2]) -> f64 {
    static CHUNK: [u8; 1 << 20] = [0; 1 << 20];
    let chunks =
        rate(guests, |server, buffer| server.read(buffer).unwrap() > 0, |client| client.write_all(&CHUNK).unwrap());
    chunks * (8 * CHUNK.len()) as f64 / 1e9
}

fn round_trip_us(guests: &[Guest; 2]) -> f64 {
    let echo =
        |server: &mut TcpStream, buffer: &mut [u8]| server.read(buffer).unwrap() > 0 && server.write_all(&[0]).is_ok();
    1e6 / rate(guests, echo, |client| client.write_all(&[0]).and_then(|()| client.read_exact(&mut [0])).unwrap())
}

/// The median of the values of all rounds, and their quartiles.
fn quartiles(values: impl Iterator<Item = f64>) -> String {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    format!("{:.2} ({:.2} to {:.2})", values[ROUNDS / 2], values[ROUNDS / 4], values[3 * ROUNDS / 4])
}

#[test]
#[ignore = "a measurement: docs/development/measurements.md"]
fn beside_a_bridge_and_manual_vxlan() {
    let mut site = Site::new();
    let quorate = [site.boot("client", 0), site.boot("server", 1)];
    // The hosts of the other two have neither rules nor connection tracking.
    let mut bare = Site::new();
    bare.cluster.root(statemachine::Command::NetworkRemove { name: "lan".to_owned() }).unwrap();
    bare.update();
    let vxlan = by_hand(&bare, "vx", |index| {
        format!("ip link add vx-port type vxlan id 9 dstport 4789 remote 10.0.0.{}", 2 - index)
    });
    let bridge = by_hand(&bare, "plain", |index| {
        bare.router.sh(&format!(
            "ip link add second{index} type veth peer plain-port netns {}",
            bare.hosts[index].machine.path()
        ));
        bare.router.sh(&format!("ip link set second{index} master lan up"));
        String::new()
    });
    let variants = [("bridge", &bridge), ("manual VXLAN", &vxlan), ("Quorate", &quorate)];
    for (unit, measure) in [("Gbit/s", gbit_per_second as fn(&[Guest; 2]) -> f64), ("µs per round trip", round_trip_us)]
    {
        let rounds: Vec<[f64; 3]> = (0..ROUNDS).map(|_| variants.map(|(_, guests)| measure(guests))).collect();
        let median = |value: &dyn Fn(&[f64; 3]) -> f64| quartiles(rounds.iter().map(value));
        for (index, (name, _)) in variants.iter().enumerate() {
            println!("{name}: {} {unit}", median(&|round| round[index]));
        }
        println!("Quorate / manual VXLAN: {}", median(&|round| round[2] / round[1]));
    }
}

#[test]
#[ignore = "a measurement: docs/development/measurements.md"]
fn with_and_without_security_groups() {
    const NICS: usize = 200;
    let mut sites = [Site::new(), Site::new()];
    let [plain, filtered] = sites.each_mut().map(|site| [site.boot("client", 0), site.boot("server", 1)]);
    let site = &mut sites[1];
    site.create_group("all", &["in tcp 1,2,3,4,5,6,7,8,9,10", "in tcp from group all", "out any"]);
    ["client", "server"].into_iter().for_each(|vm| site.set_groups(vm, &["all"]));
    for (unit, measure) in [("throughput", gbit_per_second as fn(&[Guest; 2]) -> f64), ("round trip", round_trip_us)] {
        println!("{unit}, filtered / plain: {}", quartiles((0..ROUNDS).map(|_| measure(&filtered) / measure(&plain))));
    }
    let nic = Nic { security_groups: ["all".to_owned()].into(), ..crate::site::nic() };
    let nics: Vec<_> = (0..8).map(|number| Nic { id: format!("net{number}"), ..nic.clone() }).collect();
    (0..NICS / nics.len()).for_each(|number| site.place_with(&format!("vm{number}"), 0, nics.clone()));
    let mut time = |what: &str, change: &dyn Fn(&mut Site)| {
        let began = Instant::now();
        change(site);
        println!("{NICS} NICs, {what}: {:?}", began.elapsed());
    };
    time("first load", &Site::update);
    time("a changed rule", &|site| site.replace_rules("all", &["in tcp from group all", "out any"]));
    time("one more NIC", &|site| {
        site.place("last", 0, nic.clone());
        site.update();
    });
    time("a repair", &|site| site.hosts[0].with(|overlay| overlay.repair()));
    time("a restart", &|site| {
        site.hosts[0].restart();
        site.update();
    });
}
