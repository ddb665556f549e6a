//! The SPM's host loses the network but keeps its LUN. The operator falsely confirms that it is off and starts its
//! guest elsewhere.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::super::stage::Stage;
use super::{SERVER, script, spm};
use crate::control::LinkChange;

pub(crate) async fn run(stage: &Stage) -> Result<()> {
    let (lost, _) = spm::holder(stage).await?;
    let successor = stage.hosts().find(|host| ![SERVER, lost].contains(host)).context("too few hosts")?;
    let runs = async |host| stage.run(host, &["pidof", "vmm"]).await.map(|done| done.code == 0);
    script(stage, lost, "lease start").await?;
    stage.link(lost, LinkChange::Cut).await?;
    let is_lost = async || {
        let shown = stage.query(SERVER, &["vm", "show", "split"]).await?;
        Ok((shown["item"]["status"] == "Unknown").then_some(()))
    };
    stage.until("its guest is unknown", Duration::from_secs(120), is_lost).await?;
    ensure!(runs(lost).await?, "the guest exited before {lost} was fenced");
    spm::fence(stage, lost).await?;
    let began = Instant::now();
    stage.quorate(SERVER, &["vm", "start", "split", "--host", &successor.to_string(), "--no-wait"]).await?;
    stage.until("it is killed", Duration::from_secs(60), async || Ok((!runs(lost).await?).then_some(()))).await?;
    ensure!(!runs(successor).await?, "the guest may have run on {lost} and {successor} at once");
    println!(
        "  {lost} had killed it {:.1} s after the fence, before {successor} started it",
        began.elapsed().as_secs_f64()
    );
    stage.link(lost, LinkChange::Heal).await?;
    script(stage, successor, "lease verify").await
}
