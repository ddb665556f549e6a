//! A host with a guest of class `storage` stalls, is evicted from the LUN, and continues with that guest.
//! `jepsen/lab/domains/eviction` has the steps.

use anyhow::{Context, Result, ensure};

use super::{CLIENT_HOST, SERVER, run_script};
use crate::control::PowerAction;
use crate::scenario::stage::ScenarioContext;
use crate::state::HostId;

pub(crate) async fn run(stage: &ScenarioContext) -> Result<()> {
    let step = async |host: HostId, step: &str| run_script(stage, host, &format!("eviction {step}")).await;
    step(SERVER, "serve").await?;
    for host in stage.hosts() {
        step(host, "start-multipathd").await?;
    }
    step(CLIENT_HOST, "create-domain").await?;
    step(CLIENT_HOST, "reserve").await?;
    // The loss of the leader would add an election, which the slow timers of emulated hosts make long.
    let victim = if stage.leader(SERVER).await? == CLIENT_HOST { HostId(3) } else { CLIENT_HOST };
    for name in ["stop-watchdog", "start", "verify", "write-beside-guest"] {
        step(victim, name).await?;
    }
    let first_sector = stage.sh(victim, "/root/domains/eviction locate").await?;

    // hostd stays stopped after the pause, so that only the reservation keeps its guest from writing.
    let stalled_ms = stage.sh(victim, "systemctl kill --signal=STOP hostd; date +%s%3N").await?;
    stage.power(victim, PowerAction::Pause).await?;
    step(SERVER, &format!("wait-for-failover {victim} {}", stalled_ms.trim())).await?;
    let vm_view = stage.quorate_json(SERVER, &["vm", "show", "fenced"]).await?;
    let successor = stage.hosts().find(|host| vm_view["item"]["host_name"] == host.to_string().as_str());
    step(successor.context("the guest has no host")?, "verify").await?;
    step(SERVER, "stop").await?;

    let command = format!("/root/domains/eviction checksum {}", first_sector.trim());
    let checksum = async || stage.sh(SERVER, &command).await;
    let checksum_before = checksum().await?;
    stage.power(victim, PowerAction::Resume).await?;
    step(victim, "be-rejected").await?;
    step(victim, "return").await?;
    ensure!(checksum().await? == checksum_before, "{victim} has written to the guest's volume after its eviction");
    println!("  the guest's volume is unchanged since {victim} continued");
    step(victim, "start").await?;
    step(victim, "verify").await?;
    ensure!(checksum().await? != checksum_before, "the checksum does not cover the guest's writes");
    step(victim, "start-watchdog").await?;
    step(CLIENT_HOST, "delete").await
}
