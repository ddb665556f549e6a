//! The SPM's host loses the network but keeps its LUN. The operator falsely confirms that it is off and starts its
//! guest elsewhere.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::super::stage::ScenarioContext;
use super::{SERVER, run_script, spm};
use crate::control::LinkChange;

pub(crate) async fn run(stage: &ScenarioContext) -> Result<()> {
    let (lost_host, _) = spm::current_spm_and_seq(stage).await?;
    let successor = stage.hosts().find(|host| ![SERVER, lost_host].contains(host)).context("too few hosts")?;
    let has_vmm = async |host| stage.run(host, &["pidof", "vmm"]).await.map(|output| output.code == 0);
    run_script(stage, lost_host, "lease start").await?;
    stage.change_link(lost_host, LinkChange::Cut).await?;
    let is_lost = async || {
        let vm_view = stage.quorate_json(SERVER, &["vm", "show", "split"]).await?;
        Ok((vm_view["item"]["status"] == "Unknown").then_some(()))
    };
    stage.wait_until("its guest is unknown", Duration::from_secs(120), is_lost).await?;
    ensure!(has_vmm(lost_host).await?, "the guest exited before {lost_host} was fenced");
    spm::fence(stage, lost_host).await?;
    let fenced_at = Instant::now();
    stage.quorate(SERVER, &["vm", "start", "split", "--host", &successor.to_string(), "--no-wait"]).await?;
    stage
        .wait_until("it is killed", Duration::from_secs(60), async || Ok((!has_vmm(lost_host).await?).then_some(())))
        .await?;
    ensure!(!has_vmm(successor).await?, "the guest may have run on {lost_host} and {successor} at once");
    println!(
        "  {lost_host} had killed it {:.1} s after the fence, before {successor} started it",
        fenced_at.elapsed().as_secs_f64()
    );
    stage.change_link(lost_host, LinkChange::Heal).await?;
    run_script(stage, successor, "lease verify").await
}
