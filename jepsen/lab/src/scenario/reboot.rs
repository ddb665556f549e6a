//! `lab show reboot`: runs `systemctl reboot` on a host with five guests. Migratable guests migrate. The others shut
//! down by ACPI and restart, elsewhere or after the reboot.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::guest::COMMAND_LINE;
use super::install;
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::image::Images;
use crate::state::HostId;

const KERNEL: &str = "/var/lib/quorate/images/guest-vmlinuz";
const INITRD: &str = "/var/lib/quorate/images/guest-initrd.gz";
/// On the rebooted host alone: no other can run the guest that needs it.
const HOST_LOCAL_INITRD: &str = "/var/lib/quorate/images/own-initrd.gz";

/// Five guests that boot at once share one emulated processor.
const UP_TIMEOUT: Duration = Duration::from_secs(900);
/// To empty the host, to shut it down, and to boot it.
const REBOOT_TIMEOUT: Duration = Duration::from_secs(1200);

/// Lines for hostd.toml: three migrations between emulated hosts can take longer than the default of five minutes.
pub(crate) const SLOW_SHUTDOWN: &str = "[shutdown]\nmigration_timeout_s = 800\n";

/// What a guest is expected to do when its host shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExpectedOutcome {
    Migrates,
    RestartsOnOtherHost,
    RestartsOnSameHost,
}

const GUESTS: [(&str, ExpectedOutcome); 5] = [
    ("move1", ExpectedOutcome::Migrates),
    ("move2", ExpectedOutcome::Migrates),
    ("move3", ExpectedOutcome::Migrates),
    ("stay1", ExpectedOutcome::RestartsOnOtherHost),
    ("local1", ExpectedOutcome::RestartsOnSameHost),
];

pub(crate) async fn reboot_with_guests(
    stage: &mut ScenarioContext,
    host: HostId,
    via: HostId,
    table: &mut ResultTable,
) -> Result<()> {
    stage.log_step(&format!("{host} is rebooted under five guests"));
    let images = Images::current(&stage.dir)?;
    install::transfer(stage, stage.hosts(), &images.guest_kernel, KERNEL).await?;
    install::transfer(stage, stage.hosts(), &images.guest_initrd, INITRD).await?;
    stage.sh(host, &format!("cp {INITRD} {HOST_LOCAL_INITRD}")).await?;
    // `init_on_free` zeroes freed memory, which makes it cheap to migrate.
    let command_line = format!("{COMMAND_LINE} init_on_free=1");
    for (name, expected) in GUESTS {
        let initrd = if expected == ExpectedOutcome::RestartsOnSameHost { HOST_LOCAL_INITRD } else { INITRD };
        let mut arguments = vec!["vm", "create", name, "--vcpus", "1", "--memory", "128MiB", "--kernel", KERNEL];
        arguments.extend(["--initrd", initrd, "--cmdline", &command_line, "--no-nics"]);
        // Emulated hosts copy about 1 MiB/s, which is too slow for the default limits.
        arguments.extend(["--migrate-downtime", "3s", "--migrate-timeout", "3000s"]);
        if expected == ExpectedOutcome::RestartsOnOtherHost {
            arguments.extend(["--migrate-automatically", "false"]);
        }
        stage.quorate(via, &arguments).await?;
        stage.quorate(via, &["vm", "start", name, "--host", &host.to_string(), "--wait", "--timeout", "3m"]).await?;
    }
    let mut boots_before = BTreeMap::new();
    for (name, _) in GUESTS {
        boots_before.insert(name, guest_boot_id(stage, via, name).await?);
    }

    // The installer's VM has already been powered off.
    let earlier_exits = exit_reasons(stage, via).await?.len();
    let read_boot_id = "cat /proc/sys/kernel/random/boot_id";
    let (host_boot, started) = (stage.sh(host, read_boot_id).await?, Instant::now());
    println!("{host}# systemctl reboot");
    stage.sh(host, "systemctl reboot --no-block").await?;
    stage
        .wait_until(&format!("{host} has booted"), REBOOT_TIMEOUT, async || {
            Ok((stage.sh(host, read_boot_id).await? != host_boot).then_some(()))
        })
        .await?;
    table.add_duration("reboot under five guests -> booted", started.elapsed().as_secs_f64());

    for (name, expected) in GUESTS {
        let boot_after = guest_boot_id(stage, via, name).await?;
        let host_after = current_host(stage, via, name).await?;
        let migrated = boot_after == boots_before[name];
        println!("  {name}: {}, on {host_after}", if migrated { "migrated" } else { "shut down and started again" });
        ensure!(migrated == (expected == ExpectedOutcome::Migrates), "{name}: expected {expected:?}");
        ensure!(
            (host_after == host) == (expected == ExpectedOutcome::RestartsOnSameHost),
            "{name}: expected {expected:?}, but it is on {host_after}"
        );
    }
    let new_exits: Vec<String> = exit_reasons(stage, via).await?.into_iter().skip(earlier_exits).collect();
    let shut_down = new_exits.iter().filter(|reason| *reason == "guest_powered_off").count();
    ensure!(new_exits.len() == 2 && shut_down == 2, "expected two ACPI shutdowns: {new_exits:?}");
    table.row("guests migrated, shut down by ACPI", format!("{}, {shut_down}", GUESTS.len() - new_exits.len()), "3, 2");
    stage.quorate(via, &["host", "list"]).await?;
    for (name, _) in GUESTS {
        stage.quorate(via, &["vm", "stop", name, "--no-wait"]).await?;
    }
    Ok(())
}

/// The boot in which a guest counts on its console.
async fn guest_boot_id(stage: &ScenarioContext, via: HostId, name: &str) -> Result<String> {
    let listen = format!("timeout 20 quorate vm console {name} --for 4s </dev/null");
    stage
        .wait_until(&format!("{name} counts on its console"), UP_TIMEOUT, async || {
            let output = stage.sh(via, &listen).await?;
            let mut boots =
                output.lines().filter_map(|line| line.trim().strip_prefix("counter boot=")?.split_once(' '));
            Ok(boots.next_back().map(|(boot, _)| boot.to_owned()))
        })
        .await
}

async fn current_host(stage: &ScenarioContext, via: HostId, name: &str) -> Result<HostId> {
    let vm_view = stage.quorate_json(via, &["vm", "show", name]).await?;
    let host_name = vm_view["item"]["host_name"].as_str().with_context(|| format!("{name} has no host"))?;
    host_name.parse().map_err(anyhow::Error::msg)
}

/// The reasons of all guests' ends since the site began.
async fn exit_reasons(stage: &ScenarioContext, via: HostId) -> Result<Vec<String>> {
    let output = stage.sh(via, "quorate -o json events --kind VmObservedExit --from oldest").await?;
    let reason = |line: &str| -> Result<String> {
        let event: Value = serde_json::from_str(line)?;
        Ok(event["data"]["reason"].as_str().with_context(|| format!("an end without a reason: {line}"))?.to_owned())
    };
    output.lines().map(reason).collect()
}
