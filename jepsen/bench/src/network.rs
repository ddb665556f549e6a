//! Slows down loopback with `tc` in a private network namespace. Requires root, and must run before any thread starts.

use std::process::Command;

use anyhow::{Context, bail};
use nix::sched::CloneFlags;

/// Limits the bandwidth of one address in each direction.
pub fn limit_bandwidth(address: &str, kbit: u32) -> anyhow::Result<()> {
    enter_namespace()?;
    for step in [
        "tc qdisc add dev lo root handle 1: htb default 10",
        "tc class add dev lo parent 1: classid 1:10 htb rate 10gbit",
        &format!("tc class add dev lo parent 1: classid 1:20 htb rate {kbit}kbit"),
        &format!("tc class add dev lo parent 1: classid 1:30 htb rate {kbit}kbit"),
        &format!("tc filter add dev lo parent 1: protocol ip prio 1 u32 match ip src {address}/32 flowid 1:20"),
        &format!("tc filter add dev lo parent 1: protocol ip prio 1 u32 match ip dst {address}/32 flowid 1:30"),
    ] {
        run_command(step)?;
    }
    Ok(())
}

/// Adds a one-way delay to every packet.
pub fn add_delay(delay_ms: u32) -> anyhow::Result<()> {
    enter_namespace()?;
    run_command(&format!("tc qdisc add dev lo root netem delay {delay_ms}ms limit 100000"))
}

pub(crate) fn enter_namespace() -> anyhow::Result<()> {
    nix::sched::unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace (requires root)")?;
    // Use the Ethernet MTU instead of loopback's 64 KiB.
    run_command("ip link set lo mtu 1500 up")
}

pub(crate) fn run_command(command_line: &str) -> anyhow::Result<()> {
    let mut args = command_line.split(' ');
    let program = args.next().unwrap_or_default();
    let output =
        Command::new(program).args(args).output().with_context(|| format!("{command_line}: is iproute2 installed?"))?;
    if !output.status.success() {
        bail!("{command_line}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
