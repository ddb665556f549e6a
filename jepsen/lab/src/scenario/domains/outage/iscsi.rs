//! The outage under two HA guests on iSCSI: one on a single path, and one on a multipath map that queues forever.
//!
//! The storage returns before the leases do, so that any change to a guest's volume in between is a late write.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::{SERVER, run_script, vmm_processes, watchdog_log};
use crate::control::LinkChange;
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;
use crate::state::HostId;

/// A reset is due 27 s after the cut.
const OUTAGE: Duration = Duration::from_secs(40);
const MULTIPATH_HOST: HostId = HostId(3);
/// Name, host, and the part of the watchdog's log that shows its intervention.
const GUESTS: [(&str, HostId, &str); 2] =
    [("single", HostId(2), "setting recovery_tmo"), ("mapped", MULTIPATH_HOST, "failing the queued requests")];

pub(super) async fn run(stage: &ScenarioContext) -> Result<()> {
    let sectors = start_guests(stage).await?;
    let (boots, processes) = (stage.boot_ids().await?, vmm_processes(stage).await?);
    let since = stage.sh(SERVER, "date +%s").await?;
    stage.log_step(&format!("all links are down for {} s", OUTAGE.as_secs()));
    for host in stage.hosts() {
        stage.change_link(host, LinkChange::Cut).await?;
    }
    // Without this voter, a host that reaches only the storage server gets no grant.
    tokio::try_join!(stage.sh(SERVER, "systemctl stop hostd"), async {
        tokio::time::sleep(OUTAGE).await;
        Ok(())
    })?;
    let mut logs = Vec::new();
    for (_, host, _) in GUESTS {
        logs.push(watchdog_log(stage, host, &since).await?);
    }
    ensure!(stage.boot_ids().await? == boots, "the outage reset a host");

    let checksums_while_paused = checksums(stage, &sectors).await?;
    stage.change_link(SERVER, LinkChange::Heal).await?;
    for (name, host, _) in GUESTS {
        stage.change_link(host, LinkChange::Heal).await?;
        run_script(stage, host, &format!("outage-iscsi reconnect {name}")).await?;
        stage.change_link(host, LinkChange::Cut).await?;
    }
    let late_writes = count_changed(&checksums_while_paused, &checksums(stage, &sectors).await?);

    stage.log_step("all links are up");
    for (_, host, _) in GUESTS {
        stage.change_link(host, LinkChange::Heal).await?;
    }
    stage.sh(SERVER, "systemctl start hostd").await?;
    stage.wait_until_hosts_up().await?;
    for_each_guest(stage, "verify").await?;
    let changed_volumes = count_changed(&checksums_while_paused, &checksums(stage, &sectors).await?);
    let (boots_after, processes_after) = (stage.boot_ids().await?, vmm_processes(stage).await?);
    let resets = boots.iter().filter(|(host, boot)| boots_after.get(host) != Some(boot)).count();
    let lost_guests = processes.iter().filter(|(name, process)| processes_after.get(*name) != Some(process)).count();

    let mut table = ResultTable::default();
    table.row("iSCSI: hosts reset", resets.to_string(), "0");
    table.row("iSCSI: guests lost", format!("{lost_guests} of {}", processes.len()), "0");
    table.row("iSCSI: volumes with a late write", format!("{late_writes} of {}", GUESTS.len()), "0");
    table.print();
    ensure!(resets + lost_guests + late_writes == 0, "the outage reset a host, ended a guest or caused a late write");
    ensure!(
        changed_volumes == GUESTS.len(),
        "a checksum does not cover its guest's writes, so it cannot show a late one"
    );
    for ((name, host, intervention), log) in GUESTS.iter().zip(logs) {
        ensure!(log.contains(intervention), "the watchdog of {host} did not log `{intervention}` for guest {name}");
    }
    for_each_guest(stage, "stop").await
}

/// Returns the first sector of each guest's volume on the LUN.
async fn start_guests(stage: &ScenarioContext) -> Result<Vec<u64>> {
    stage.quorate(SERVER, &["fencing", "arm"]).await?;
    run_script(stage, SERVER, "multipath serve").await?;
    run_script(stage, HostId(2), "outage-iscsi add").await?;
    for_each_guest(stage, "start").await?;
    run_script(stage, HostId(2), "outage-iscsi add-portal").await?;
    run_script(stage, MULTIPATH_HOST, "multipath start-multipathd").await?;
    run_script(stage, MULTIPATH_HOST, "outage-iscsi use-map mapped").await?;
    for_each_guest(stage, "verify").await?;
    let mut sectors = Vec::new();
    for (name, host, _) in GUESTS {
        let sector = stage.sh(host, &format!("/root/domains/outage-iscsi locate {name}")).await?;
        sectors.push(sector.trim().parse().with_context(|| format!("{sector:?} is not the first sector of {name}"))?);
    }
    Ok(sectors)
}

async fn for_each_guest(stage: &ScenarioContext, step: &str) -> Result<()> {
    for (name, host, _) in GUESTS {
        run_script(stage, host, &format!("outage-iscsi {step} {name}")).await?;
    }
    Ok(())
}

/// Reads the start of each volume from the target's backing file.
async fn checksums(stage: &ScenarioContext, sectors: &[u64]) -> Result<Vec<String>> {
    let mut checksums = Vec::new();
    for sector in sectors {
        let read = format!("dd if=/srv/nas/paths1 iflag=skip_bytes skip={} bs=1M count=32 status=none", sector * 512);
        checksums.push(stage.sh(SERVER, &format!("{read} | md5sum")).await?);
    }
    Ok(checksums)
}

fn count_changed(before: &[String], after: &[String]) -> usize {
    before.iter().zip(after).filter(|(before, after)| before != after).count()
}
