//! The traffic of a guest in a real VMM through migrations and faults. The guest is `echo.s`, and the client is on the LAN.

use std::net::UdpSocket;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::lan::{self, Namespaces};
use crate::site::{Host, TestDir, until};

/// Read-only, because the hosts share a kernel: the lock of a source would delay its target.
const SHARED_DISK: &str = "--disk id=root,path=~/images/echo.raw,ro";
const LOCAL_DISK: &str = "--image images/echo.raw --no-cloud-init";
const FLOATING: &str = "10.0.0.100:7";
const PROBE_INTERVAL: Duration = Duration::from_millis(1);

/// Three hosts, and the guest `echo` on the first.
fn site(options: &str) -> ([Host; 3], TestDir) {
    let (hosts, dir) = lan::site::<3>();
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/echo.s");
    dir.sh(&format!("as --32 -o echo.o {source}; objcopy -O binary echo.o images/echo.raw"));
    dir.sh("truncate -s 32M images/echo.raw");
    let host = &hosts[0];
    host.ok("network create default --encrypt off --subnet 10.9.0.0/24");
    until("all hosts have an endpoint", || {
        host.ok("events --kind HostOverlayChanged").matches("HostOverlayChanged").count() >= 3
    });
    until("all hosts vote", || host.json("status")["member"]["voters"].as_array().map_or(0, Vec::len) == 3);
    host.ok(&format!("vm create echo {options} --firmware bios --virtio-transitional --vcpus 1 --memory 64MiB"));
    host.ok("vm start echo --host n1 --wait");
    (hosts, dir)
}

fn add_floating_address(host: &Host) {
    host.ok("network create office --uplink br0");
    host.ok("network floating range set office 10.0.0.100-10.0.0.109 --subnet 10.0.0.0/24 --gateway 10.0.0.254");
    host.ok("network floating create echo");
}

/// One UDP flow. Its socket is connected, so it ignores a response from another address or port.
struct Client(UdpSocket);

impl Client {
    fn connect(target: &str) -> Client {
        let socket = UdpSocket::bind("10.0.0.254:0").unwrap();
        socket.connect(target).unwrap();
        let client = Client(socket);
        client.wait_for_response(target);
        client
    }

    fn responds_within(&self, timeout: Duration) -> bool {
        let (request, mut response) = (rand::random::<[u8; 8]>(), [0; 8]);
        self.0.set_read_timeout(Some(timeout)).unwrap();
        let _ = self.0.send(&request);
        std::iter::from_fn(|| self.0.recv(&mut response).ok().map(|_| response)).any(|it| it == request)
    }

    #[track_caller]
    fn wait_for_response(&self, when: &str) {
        until(&format!("the guest responds: {when}"), || self.responds_within(Duration::from_millis(500)));
    }

    /// Requires a response to every request until `work` has ended.
    fn loses_nothing_during(&self, work: impl FnOnce() + Send) {
        std::thread::scope(|scope| {
            let (worker, mut requests) = (scope.spawn(work), 0);
            while requests == 0 || !worker.is_finished() {
                assert!(self.responds_within(Duration::from_secs(30)), "request {requests} was lost");
                requests += 1;
                std::thread::sleep(PROBE_INTERVAL);
            }
        });
    }

    /// The longest time without a response, from before `work` until a request after it has a response.
    fn longest_gap(&self, work: impl FnOnce() + Send) -> Duration {
        let (has_ended, mut last, mut longest) = (AtomicBool::new(false), Instant::now(), Duration::ZERO);
        self.0.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        std::thread::scope(|scope| {
            let worker = scope.spawn(work);
            let (socket, has_ended) = (&self.0, &has_ended);
            scope.spawn(move || {
                while !has_ended.load(Ordering::Relaxed) {
                    let _ = socket.send(&[u8::from(worker.is_finished())]);
                    std::thread::sleep(PROBE_INTERVAL);
                }
            });
            let mut is_after_work = [0];
            while is_after_work == [0] && socket.recv(&mut is_after_work).is_ok() {
                (longest, last) = (longest.max(last.elapsed()), Instant::now());
            }
            has_ended.store(true, Ordering::Relaxed);
            assert_eq!(is_after_work, [1], "the guest no longer responds");
        });
        self.wait_for_response("after the gap");
        longest
    }
}

#[test]
fn flows_follow_a_migrating_guest_and_outlive_its_hostd_with_tun_with_kvm_with_seabios() {
    let (mut hosts, _dir) = site(SHARED_DISK);
    hosts[0].ok("network forward create 8007/udp echo:7");
    let clients = ["10.0.0.1:8007", "10.0.0.2:8007", "10.0.0.3:8007"].map(Client::connect);
    for target in ["n2", "n3", "n1"] {
        hosts[0].ok(&format!("vm migrate echo --to {target} --wait"));
        clients.iter().for_each(|client| client.wait_for_response(target));
    }

    // Without n1 and n3, the site has no quorum either.
    let namespaces = hosts.each_ref().map(Namespaces::of);
    clients[2].loses_nothing_during(|| {
        [0, 2].into_iter().for_each(|index| hosts[index].kill());
        hosts[1].try_to("network forward create 8009/udp echo:7").expect_err("there is no quorum");
        [0, 2].into_iter().for_each(|index| namespaces[index].respawn(&mut hosts[index]));
        until("both hosts have applied a change", || {
            // A request with an unknown outcome may have created it.
            let _ = hosts[0].try_to("network forward create 8008/udp echo:7");
            [0, 2]
                .into_iter()
                .all(|index| hosts[index].try_to("network forward list").is_ok_and(|list| list.contains("8008")))
        });
    });
    Client::connect("10.0.0.3:8008");
}

#[test]
fn any_host_explains_what_the_host_of_a_guest_denies_with_tun_with_kvm_with_seabios() {
    let (hosts, dir) = site(SHARED_DISK);
    let verdict = |target: &str| hosts[1].json(&format!("network explain echo {target}"))["item"]["verdict"].take();
    hosts[1].catch_up();
    assert_eq!(["10.0.0.254:8080", "10.5.0.9:2049"].map(verdict), ["allowed"; 2]);

    // Only the guest's host resolves the name, and has the subnet.
    dir.sh(&format!(
        "echo 10.0.0.254 alerts.test >hosts; nsenter --target {} --mount mount --bind $PWD/hosts /etc/hosts
         ip -n n1 link add san up type bridge; ip -n n1 address add 10.5.0.1/24 dev san",
        hosts[0].pid()
    ));
    hosts[0].ok("webhook create alerts http://alerts.test:8080/events --kind HostFenced");
    until("both are denied", || ["10.0.0.254:8080", "10.5.0.9:2049"].map(verdict) == ["blocked"; 2]);
    assert_eq!(verdict("10.0.0.254:80"), "allowed");
    let filter = format!("nsenter --net=/proc/{}/root$PWD/n1/run/netns/default.1 nft list ruleset", hosts[0].pid());
    assert!(dir.sh(&filter).contains("10.0.0.254 . 8080"));

    hosts[2].ok("network set default --allow 10.0.0.254");
    // The guest's host explains from its own state, and may be a follower.
    hosts[0].catch_up();
    assert_eq!(verdict("10.0.0.254:8080"), "allowed");
}

#[test]
fn a_cancelled_migration_loses_no_packet_with_tun_with_kvm_with_seabios() {
    let (hosts, dir) = site(SHARED_DISK);
    // Only the migration stream uses TCP, so the migration cannot end before it is cancelled.
    dir.sh("ip netns exec n2 nft 'table ip test { chain input { type filter hook input priority 0; tcp dport 7443 drop; }; }'");
    add_floating_address(&hosts[0]);
    let client = Client::connect(FLOATING);
    let has_tap = |host: &Host| {
        let list = format!("nsenter --net=/proc/{}/root$PWD/n2/run/netns/default.1 ip link show type tun", host.pid());
        !dir.sh(&format!("{list} 2>/dev/null || true")).is_empty()
    };
    client.loses_nothing_during(|| {
        std::thread::scope(|scope| {
            let migration = scope.spawn(|| hosts[0].try_to("vm migrate echo --to n2 --wait"));
            until("the target has prepared the NIC", || has_tap(&hosts[1]));
            hosts[0].ok("vm cancel-migration echo");
            let error = migration.join().unwrap().unwrap_err();
            assert!(error.contains("the migration was canceled") && error.contains("was not migrated"), "{error}");
        });
        until("the target has removed the NIC", || !has_tap(&hosts[1]));
    });
    assert!(client.responds_within(Duration::from_secs(30)));
    assert_eq!(hosts[0].json("vm show echo")["item"]["host_name"], "n1");
}

#[test]
fn a_floating_address_follows_a_migration_and_an_ha_restart_with_tun_with_kvm_with_seabios() {
    let (mut hosts, dir) = site(&format!("{SHARED_DISK} --ha"));
    add_floating_address(&hosts[0]);
    let client = Client::connect(FLOATING);
    hosts[0].ok("vm migrate echo --to n2 --wait");
    client.wait_for_response("after the migration");

    dir.sh("ip link set n2 down");
    assert!(!client.responds_within(Duration::from_millis(500)));
    hosts[1].kill();
    until("the host is fenced", || hosts[0].try_to("host fence n2 --confirm-off").is_ok());
    client.wait_for_response("after the restart");
    assert_ne!(hosts[0].json("vm show echo")["item"]["host_name"], "n2");
}

/// The time from the pause of the latest outgoing guest until its whole state was sent.
fn pause(dir: &TestDir, source: usize) -> Duration {
    let line = dir.sh(&format!("grep 'sent the whole guest state' n{}/log | tail -n 1", source + 1));
    let microseconds = line.split_whitespace().find_map(|word| word.strip_prefix("stood_us="));
    Duration::from_micros(microseconds.expect(&line).parse().unwrap())
}

#[test]
#[ignore = "a measurement: docs/development/measurements.md"]
fn measure_the_gap_of_a_migration_with_tun_with_kvm_with_seabios() {
    const MIGRATIONS: usize = 20;
    for (target, disk) in [("10.0.0.3:8007", SHARED_DISK), (FLOATING, SHARED_DISK), (FLOATING, LOCAL_DISK)] {
        let (hosts, dir) = site(disk);
        println!("{target}, {disk}");
        match target {
            FLOATING => add_floating_address(&hosts[0]),
            _ => _ = hosts[0].ok("network forward create 8007/udp echo:7"),
        }
        let client = Client::connect(target);
        let migrate = |run: usize| {
            let gap = client
                .longest_gap(|| _ = hosts[0].when_idle(&format!("vm migrate echo --to n{} --wait", (run + 1) % 3 + 1)));
            let pause = pause(&dir, run % 3);
            [gap, pause, gap.saturating_sub(pause)]
        };
        let runs: Vec<_> = (0..MIGRATIONS).map(migrate).collect();
        for (index, name) in ["gap", "pause", "gap beyond the pause"].into_iter().enumerate() {
            let mut values: Vec<_> = runs.iter().map(|run| run[index]).collect();
            values.sort();
            println!("  {name}: median {:.1?}, max {:.1?}", values[MIGRATIONS / 2], values[MIGRATIONS - 1]);
        }
    }
}
