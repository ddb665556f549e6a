//! The lab's network: a namespace with a bridge and one tap per host. Hosts are 10.77.0.N, and the lab is 10.77.0.254
//! on the bridge. Cuts and packet loss are nftables rules on the taps. Delay uses netem, on the tap if this machine's
//! kernel supports it, otherwise inside the host.

use std::fs::File;
use std::io::Write;
use std::os::fd::{AsRawFd, OwnedFd};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::libc;
use nix::sched::{CloneFlags, setns};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketType};

use crate::state::{HostState, LabConfig};

pub(crate) const BRIDGE: &str = "br0";
const LAB_ADDRESS: &str = "10.77.0.254/24";
/// A bridge without an address of its own takes the lowest of its ports, which changes when a test disconnects one.
const LAB_MAC: &str = "52:54:00:4d:00:fe";

/// Creates the namespace, the bridge and the taps.
pub(crate) fn create(config: &LabConfig) -> Result<()> {
    let ns = &config.netns;
    ip(&["netns", "add", ns]).context("creating the lab's network namespace requires root")?;
    ip(&["-n", ns, "link", "set", "lo", "up"])?;
    ip(&["-n", ns, "link", "add", BRIDGE, "address", LAB_MAC, "type", "bridge"])?;
    ip(&["-n", ns, "addr", "add", LAB_ADDRESS, "dev", BRIDGE])?;
    ip(&["-n", ns, "link", "set", BRIDGE, "up"])?;
    for (tap, _) in config.host_ids().flat_map(|host| config.system.taps_and_macs(host)) {
        ip(&["-n", ns, "tuntap", "add", "dev", &tap, "mode", "tap"])?;
        ip(&["-n", ns, "link", "set", &tap, "master", BRIDGE])?;
        ip(&["-n", ns, "link", "set", &tap, "up"])?;
    }
    Ok(())
}

/// Removes the namespace and everything in it, if it exists.
pub(crate) fn remove(netns: &str) -> Result<()> {
    let list = Command::new("ip").args(["netns", "list"]).output().context("run ip netns list")?;
    let exists =
        String::from_utf8_lossy(&list.stdout).lines().any(|line| line.split_whitespace().next() == Some(netns));
    if exists { ip(&["netns", "del", netns]) } else { Ok(()) }
}

/// A command that runs inside the lab's network.
pub(crate) fn command_in_netns(netns: &str, program: &str) -> Command {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", netns, program]);
    command
}

/// Moves this thread into the lab's network namespace permanently. Sockets that it opens stay in that namespace,
/// whichever thread uses them.
pub(crate) fn enter(netns: &str) -> Result<()> {
    let path = format!("/run/netns/{netns}");
    let namespace = File::open(&path).with_context(|| format!("open {path}"))?;
    setns(namespace, CloneFlags::CLONE_NEWNET).context("enter the lab's network")
}

/// Runs `open` on a temporary thread in the lab's network namespace, and returns the socket that it opened.
pub(crate) fn open_in_netns<T: Send>(netns: &str, open: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let opened = std::thread::scope(|scope| scope.spawn(|| enter(netns).and_then(|()| open())).join());
    opened.ok().context("the thread that opens a socket in the lab's network panicked")?
}

/// Opens a socket that receives the frames of a device in both directions. Reads time out after a second.
pub(crate) fn packet_socket(device: &str) -> Result<OwnedFd> {
    let socket = rustix::net::socket(AddressFamily::PACKET, SocketType::RAW, None).context("open a packet socket")?;
    set_socket_timeout(&socket, Timeout::Recv, Some(Duration::from_secs(1))).context("set the socket's timeout")?;
    let address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: (libc::ETH_P_ALL as u16).to_be(),
        sll_ifindex: nix::net::if_::if_nametoindex(device).with_context(|| format!("find the device {device}"))? as i32,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    // SAFETY: the pointer and the length describe `address`, which outlives the call.
    let result = unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), size_of_val(&address) as u32) };
    nix::errno::Errno::result(result).with_context(|| format!("bind a packet socket to {device}"))?;
    Ok(socket)
}

/// Replaces all rules by those for the hosts' links, in one transaction.
pub(crate) fn apply_filter(netns: &str, hosts: &[HostState]) -> Result<()> {
    let mut child = command_in_netns(netns, "nft")
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("run nft")?;
    child.stdin.take().context("no pipe to nft")?.write_all(filter_rules(hosts).as_bytes())?;
    let output = child.wait_with_output()?;
    if !output.status.success() {
        bail!("nft rejected the lab's rules: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

/// The nft ruleset. Both directions of a tap are filtered, so a cut host neither sends nor receives, not even
/// broadcasts. Loss also applies in both directions.
fn filter_rules(hosts: &[HostState]) -> String {
    // Create the table first, so that deleting it cannot fail.
    let mut rules = "table netdev lab\ndelete table netdev lab\ntable netdev lab {\n".to_owned();
    for host in hosts {
        let rule = match (host.link.cut, host.link.loss_percent) {
            (true, _) => "drop".to_owned(),
            (false, 0) => continue,
            (false, percent) => format!("numgen random mod 100 < {percent} drop"),
        };
        let tap = host.id.tap();
        for (direction, name) in [("ingress", "from"), ("egress", "to")] {
            rules.push_str(&format!(
                "  chain {name}_{tap} {{\n    type filter hook {direction} device \"{tap}\" priority 0; policy accept;\n    {rule}\n  }}\n"
            ));
        }
    }
    rules.push_str("}\n");
    rules
}

/// Sets the delay on a host's tap. Returns false if this machine's kernel has no netem.
pub(crate) fn try_delay_on_tap(netns: &str, host: &HostState) -> Result<bool> {
    let tap = host.id.tap();
    if host.link.delay_ms == 0 {
        // There may be no qdisc to delete; a kernel without netem never has one.
        let _ = command_in_netns(netns, "tc").args(["qdisc", "del", "dev", &tap, "root"]).output().context("run tc")?;
        return Ok(true);
    }
    let output = command_in_netns(netns, "tc")
        .args(netem_arguments("replace", &tap, host.link.delay_ms))
        .output()
        .context("run tc")?;
    let stderr_text = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        Ok(true)
    } else if stderr_text.contains("qdisc kind is unknown") || stderr_text.contains("No such file") {
        Ok(false)
    } else {
        bail!("tc cannot set a delay on {tap}: {}", stderr_text.trim())
    }
}

/// The command that delays outgoing packets inside a host. It uses the full path, because busybox's tc lacks netem.
pub(crate) fn host_delay_command(delay_ms: u32) -> Vec<String> {
    let command = if delay_ms == 0 {
        "/usr/sbin/tc qdisc del dev eth0 root 2>/dev/null; true".to_owned()
    } else {
        format!("/usr/sbin/tc {}", netem_arguments("replace", "eth0", delay_ms).join(" "))
    };
    vec!["sh".to_owned(), "-c".to_owned(), command]
}

fn netem_arguments(verb: &str, device: &str, delay_ms: u32) -> Vec<String> {
    // The queue holds one second at 100,000 packets/s; netem drops anything beyond its limit.
    let text = format!("qdisc {verb} dev {device} root netem delay {delay_ms}ms limit 100000");
    text.split(' ').map(str::to_owned).collect()
}

fn ip(arguments: &[&str]) -> Result<()> {
    let output = Command::new("ip").args(arguments).output().context("run ip: install iproute2")?;
    if !output.status.success() {
        bail!("ip {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{HostId, Link, Power};

    fn host(id: u8, link: Link) -> HostState {
        HostState { id: HostId(id), power: Power::On, qemu: None, link }
    }

    #[test]
    fn a_cut_host_is_dropped_in_both_directions_and_others_are_not_filtered() {
        let rules = filter_rules(&[host(1, Link::default()), host(2, Link { cut: true, ..Link::default() })]);
        assert_eq!(
            rules,
            "table netdev lab\ndelete table netdev lab\ntable netdev lab {\n\
             \x20 chain from_tap2 {\n    type filter hook ingress device \"tap2\" priority 0; policy accept;\n    drop\n  }\n\
             \x20 chain to_tap2 {\n    type filter hook egress device \"tap2\" priority 0; policy accept;\n    drop\n  }\n}\n"
        );
    }

    #[test]
    fn loss_is_a_share_of_packets_and_a_cut_wins_over_it() {
        let lossy = Link { loss_percent: 7, ..Link::default() };
        assert!(filter_rules(&[host(3, lossy)]).contains("numgen random mod 100 < 7 drop"));
        let both = filter_rules(&[host(3, Link { cut: true, ..lossy })]);
        assert!(!both.contains("numgen") && both.contains("\n    drop\n"));
    }

    #[test]
    fn healed_hosts_leave_an_empty_table() {
        assert_eq!(
            filter_rules(&[host(1, Link::default())]),
            "table netdev lab\ndelete table netdev lab\ntable netdev lab {\n}\n"
        );
    }
}
