//! Runs the five commands of `docs/getting-started.md` that lead from bare hosts to a running guest.

use anyhow::{Result, anyhow, ensure};
use futures::future::try_join_all;

use super::{ADMIN_HOST, WAIT_TIMEOUT, boot_id, shell};
use crate::scenario::guest::Guest;
use crate::scenario::stage::ScenarioContext;
use crate::state::EL_HOSTS;

const TUTORIAL: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/getting-started.md"));
const SECTION: &str = "## From bare hosts to a running guest";
const VM: &str = "web1";

/// The tutorial's text, and what the lab types instead.
const SUBSTITUTIONS: [(&str, &str); 6] = [
    ("apt install ./quorate_*_amd64.deb", "dnf install -y /srv/quorate/quorate-*.rpm"),
    ("root@n", "root@host"),
    // The other hosts install from the repository.
    (" --package ./quorate_*_amd64.deb", ""),
    ("nas1:/export/vms", "10.77.0.4:/srv/vms"),
    ("--image ", "--image /srv/lab/"),
    // UEFI has a part of its own, because it sometimes crashes the emulator.
    ("--size 20GiB --vcpus 2 --memory 2GiB", "--size 1GiB --vcpus 1 --memory 256MiB --firmware bios --timeout 15m"),
];

/// Shows a rewritten file, a reinstallation, a restart of hostd and a change of the firewall.
const HOST_STATE_SCRIPT: &str =
    "set -e; find /etc/quorate /etc/firewalld /etc/systemd/system /usr/bin/hostd -printf '%p %i %C@\\n'
    systemctl show -P InvocationID hostd; nft --stateless list table inet firewalld";

fn commands() -> Result<[String; 5]> {
    let section = TUTORIAL.split_once(SECTION).and_then(|(_, rest)| rest.split("\n## ").next()).unwrap_or_default();
    let mut section = section.to_owned();
    for (text, replacement) in SUBSTITUTIONS {
        ensure!(section.contains(text), "the tutorial has no {text:?} under {SECTION:?}; update the substitutions");
        section = section.replace(text, replacement);
    }
    let lines = section.lines().filter_map(|line| line.trim().strip_prefix("n1# "));
    let commands: Vec<String> = lines.map(str::to_owned).collect();
    commands.try_into().map_err(|commands| anyhow!("the tutorial must have five commands, but has {commands:?}"))
}

pub(crate) async fn add_hosts(stage: &ScenarioContext) -> Result<()> {
    let [install, init, add, ..] = commands()?;
    for command in [install, init, add] {
        shell(stage, ADMIN_HOST, &command).await?;
    }
    Ok(())
}

pub(crate) async fn repeat_host_add(stage: &ScenarioContext) -> Result<()> {
    let [_, _, add, ..] = commands()?;
    let read_state = async || {
        let hosts = try_join_all(EL_HOSTS.map(|host| stage.sh(host, HOST_STATE_SCRIPT))).await?;
        let tokens = stage.quorate_json(ADMIN_HOST, &["token", "list"]).await?;
        anyhow::Ok(format!("{}{}", hosts.concat(), tokens["items"]))
    };
    let before = read_state().await?;
    let output = shell(stage, ADMIN_HOST, &add).await?;
    ensure!(output.matches("nothing was changed").count() == 2, "the second `host add` reports a change");
    let after = read_state().await?;
    let difference = before.lines().zip(after.lines()).find(|(before, after)| before != after);
    ensure!(before == after, "the second `host add` changed a host or a token: {difference:?}");
    Ok(())
}

pub(crate) async fn start_first_guest(stage: &ScenarioContext) -> Result<()> {
    let [.., create_domain, create_vm] = commands()?;
    shell(stage, ADMIN_HOST, &create_domain).await?;
    shell(stage, ADMIN_HOST, &create_vm).await?;
    boot_id(stage, &Guest::lookup(stage, ADMIN_HOST, VM).await?).await?;
    let ssh =
        format!("HOME=/root quorate vm ssh {VM} -- -n -o StrictHostKeyChecking=accept-new -o BatchMode=yes hostname");
    let log_in = async || stage.sh(ADMIN_HOST, &ssh).await.map(Some);
    let hostname = stage.wait_until("`vm ssh` logs in", WAIT_TIMEOUT, log_in).await?;
    ensure!(hostname.trim() == VM, "the guest's hostname is {hostname:?}, expected {VM}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tutorial_reaches_a_guest_in_five_commands() {
        let starts = ["dnf install", "quorate init", "quorate host add", "quorate storage create", "quorate vm create"];
        for (command, start) in commands().unwrap().iter().zip(starts) {
            assert!(command.starts_with(start), "{command}");
        }
    }
}
