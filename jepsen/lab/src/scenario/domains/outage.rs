//! `lab show outage`: the switch of all hosts and of the storage server is down. No host may be reset, and no
//! guest lost.

mod iscsi;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::ValueEnum;

use super::{SERVER, prepare, run_script};
use crate::control::LinkChange;
use crate::scenario::guest::Guest;
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;
use crate::state::HostId;

const OUTAGE: Duration = Duration::from_secs(60);
/// Name, domain, options and host. The NFS server runs no guest, because it keeps its storage.
const GUESTS: [(&str, &str, &str, HostId); 3] =
    [("ha4", "nfs4", "--ha", HostId(2)), ("ha3", "nfs3", "--ha", HostId(3)), ("plain", "nfs4", "", HostId(2))];

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
    /// An outage of a minute under guests on NFS 3 and 4, with fencing armed and then disarmed.
    Nfs,
    /// An outage under guests on iSCSI, with and without multipath, and a check for late writes.
    Iscsi,
}

/// Runs all parts if `parts` is empty.
pub(crate) async fn run(stage: &ScenarioContext, parts: &[Part]) -> Result<()> {
    prepare(stage, "trust_clock = true").await?;
    for part in Part::value_variants().iter().filter(|part| parts.is_empty() || parts.contains(part)) {
        match part {
            Part::Nfs => run_nfs(stage).await?,
            Part::Iscsi => iscsi::run(stage).await?,
        }
    }
    Ok(())
}

async fn run_nfs(stage: &ScenarioContext) -> Result<()> {
    run_script(stage, HostId(2), "outage add").await?;
    for (name, domain, options, host) in GUESTS {
        run_script(stage, host, &format!("outage start {name} {domain} {options}")).await?;
    }
    verify_guests(stage).await?;
    let mut table = ResultTable::default();
    let mut failures = 0;
    for mode in ["arm", "disarm"] {
        stage.quorate(SERVER, &["fencing", mode]).await?;
        stage.quorate(SERVER, &["vm", "show", "ha4"]).await?;
        let (boots, processes) = (stage.boot_ids().await?, vmm_processes(stage).await?);
        interrupt_network(stage).await?;
        let boots_after = stage.boot_ids().await?;
        let resets = boots.iter().filter(|(host, boot)| boots_after.get(host) != Some(boot)).count();
        let processes_after = vmm_processes(stage).await?;
        let lost_guests =
            processes.iter().filter(|(name, process)| processes_after.get(*name) != Some(process)).count();
        table.row(&format!("fencing {mode}ed: hosts reset"), resets.to_string(), "0");
        table.row(&format!("fencing {mode}ed: guests lost"), format!("{lost_guests} of {}", GUESTS.len()), "0");
        failures += resets + lost_guests;
        if failures > 0 {
            break;
        }
        stage.wait_until_hosts_up().await?;
        verify_guests(stage).await?;
    }
    table.print();
    ensure!(failures == 0, "the outage reset a host or ended a guest");
    // The memory limit is for an idle VMM, and these guests never stop writing.
    for (name, .., host) in GUESTS {
        stage.quorate(host, &["vm", "pause", name]).await?;
        Guest::lookup(stage, host, name).await?.measure_vmm_overhead(stage, host).await?;
    }
    Ok(())
}

async fn interrupt_network(stage: &ScenarioContext) -> Result<()> {
    let since = stage.sh(SERVER, "date +%s").await?;
    stage.log_step(&format!("all links are down for {} s", OUTAGE.as_secs()));
    for host in stage.hosts() {
        stage.change_link(host, LinkChange::Cut).await?;
    }
    tokio::time::sleep(OUTAGE).await;
    for host in stage.hosts() {
        stage.change_link(host, LinkChange::Heal).await?;
    }
    for host in stage.hosts() {
        watchdog_log(stage, host, &since).await?;
    }
    Ok(())
}

/// Prints and returns the log from `since`, which is the output of `date +%s`.
async fn watchdog_log(stage: &ScenarioContext, host: HostId, since: &str) -> Result<String> {
    // A host that was reset needs more than one timeout to boot.
    let is_booted = async || Ok(stage.sh(host, "systemctl is-active hostd").await.ok());
    stage.wait_until("the host is booted", Duration::from_secs(300), is_booted).await?;
    let command = format!("journalctl -q -o short-monotonic -u quorate-watchdog --since @{}", since.trim());
    let log = stage.sh(host, &command).await?;
    log.lines().for_each(|line| println!("  {line}"));
    Ok(log)
}

/// The pid and start time of each guest's vmm.
async fn vmm_processes(stage: &ScenarioContext) -> Result<BTreeMap<String, String>> {
    let mut processes = BTreeMap::new();
    for host in stage.hosts() {
        let list = stage.sh(host, "for pid in $(pidof vmm); do cut -d' ' -f1,22 /proc/$pid/stat; done").await?;
        for (pid, start) in list.lines().filter_map(|line| line.split_once(' ')) {
            processes.insert(format!("{host} {pid}"), start.to_owned());
        }
    }
    Ok(processes)
}

async fn verify_guests(stage: &ScenarioContext) -> Result<()> {
    for (name, .., host) in GUESTS {
        run_script(stage, host, &format!("outage verify {name}")).await?;
    }
    Ok(())
}
