//! A site whose hosts each have a network namespace. The test's own namespace is their LAN, and has 10.0.0.254.

use std::fs::File;

use nix::sched::{CloneFlags, setns, unshare};

use crate::site::{Host, TestDir, until};

/// Runs `work` on a thread in the network namespace of a host.
pub(crate) fn inside<T: Send>(host: &str, work: impl FnOnce() -> T + Send) -> T {
    let enter = || setns(File::open(format!("/run/netns/{host}")).unwrap(), CloneFlags::CLONE_NEWNET).unwrap();
    std::thread::scope(|scope| scope.spawn(|| (enter(), work()).1).join().unwrap())
}

/// Hosts at 10.0.0.1 and up, each with its address on the bridge `br0`. They have no cgroups, so guests can migrate.
pub(crate) fn site<const N: usize>() -> ([Host; N], TestDir) {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
    let dir = TestDir::new();
    dir.sh("mount --make-rprivate /; mkdir -p /run/netns; mount -t tmpfs none /run/netns; ip link set lo up
        ip link add lan address 02:00:00:00:00:99 up type bridge; ip address add 10.0.0.254/24 dev lan");
    let hosts: [Host; N] = std::array::from_fn(|index| {
        let (name, ip) = (format!("n{}", index + 1), format!("10.0.0.{}", index + 1));
        dir.sh(&format!(
            "ip netns add {name}; ip link add {name} up master lan type veth peer eth0 netns {name}
             ip netns exec {name} sh -ec 'ip link set lo up; ip link add br0 up type bridge
                 ip link set eth0 up master br0; ip address add {ip}/24 dev br0'"
        ));
        inside(&name, || {
            unshare(CloneFlags::CLONE_NEWNS).unwrap();
            dir.sh("mount -t sysfs none /sys; [ ! -d /run/systemd ] || mount -t tmpfs none /run/systemd");
            dir.host_at(&name, &format!("{ip}:7443"))
        })
    });
    hosts[0].init(&["--no-network"]);
    hosts[1..].iter().for_each(|host| host.join(&hosts[0]));
    until("all hosts have reported their addresses", || {
        (1..=N).all(|number| hosts[0].ok(&format!("host network show n{number}")).contains("10.0.0."))
    });
    (hosts, dir)
}

/// The network and mount namespaces of a hostd. The latter has the mounts that keep its guest networks.
pub(crate) struct Namespaces([File; 2]);

impl Namespaces {
    pub(crate) fn of(host: &Host) -> Namespaces {
        Namespaces(["net", "mnt"].map(|kind| File::open(format!("/proc/{}/ns/{kind}", host.pid())).unwrap()))
    }

    /// Starts hostd again after it was killed, without waiting for its API.
    pub(crate) fn respawn(&self, host: &mut Host) {
        let enter = || {
            unshare(CloneFlags::CLONE_FS).unwrap();
            self.0.iter().for_each(|namespace| setns(namespace, CloneFlags::empty()).unwrap());
            host.respawn();
        };
        std::thread::scope(|scope| scope.spawn(enter).join().unwrap());
    }
}
