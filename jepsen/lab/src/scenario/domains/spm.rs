//! The SPM is lost during 100 jobs on NFS and a LUN, and returns after its successor has finished them. It is fenced
//! manually, so a paused or partitioned host resumes in the middle of its writes.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::super::stage::Stage;
use super::super::table::Table;
use super::{SERVER, script};
use crate::control::{LinkChange, PowerAction};
use crate::state::HostId;

const JOBS: usize = 100;
const TIMEOUT: Duration = Duration::from_secs(400);

#[derive(Debug, Clone, Copy)]
enum Fault {
    Paused,
    Cut,
    Off,
}

pub(crate) async fn run(stage: &Stage) -> Result<()> {
    let mut table = Table::default();
    for blow in [Fault::Paused, Fault::Cut, Fault::Off] {
        table.row(&format!("SPM {blow:?}"), lose(stage, blow).await?, "each job once");
    }
    table.print();
    Ok(())
}

async fn set_fault(stage: &Stage, host: HostId, blow: Fault, begins: bool) -> Result<()> {
    match blow {
        Fault::Paused => stage.power(host, if begins { PowerAction::Pause } else { PowerAction::Resume }).await,
        Fault::Cut => stage.link(host, if begins { LinkChange::Cut } else { LinkChange::Heal }).await,
        Fault::Off => stage.power(host, if begins { PowerAction::Off } else { PowerAction::On }).await,
    }
}

async fn events(stage: &Stage, after: u64, kind: &str) -> Result<Vec<Value>> {
    let output = stage.sh(SERVER, &format!("quorate -o json events --kind {kind}")).await?;
    let all: Vec<Value> = output.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    Ok(all
        .into_iter()
        .filter(|event| event["seq"].as_u64() > Some(after))
        .map(|mut event| event["data"].take())
        .collect())
}

/// The SPM, once all hosts are up, and the seq then.
pub(crate) async fn holder(stage: &Stage) -> Result<(HostId, u64)> {
    stage.hosts_are_up().await?;
    let shown = stage.query(SERVER, &["storage", "show", "san"]).await?;
    let host = shown["item"]["keeper"].as_str().and_then(|name| name.parse().ok());
    host.zip(shown["applied_seq"].as_u64()).context("there is no SPM")
}

pub(crate) async fn fence(stage: &Stage, host: HostId) -> Result<()> {
    fence_from(stage, SERVER, host).await
}

/// Confirms on `via` that `host` is off.
pub(crate) async fn fence_from(stage: &Stage, via: HostId, host: HostId) -> Result<()> {
    let fence = format!("quorate host fence {host} --confirm-off");
    stage.until("it is fenced", TIMEOUT, async || stage.sh(via, &fence).await.map(|_| Some(()))).await
}

async fn lose(stage: &Stage, blow: Fault) -> Result<String> {
    let (victim, before) = holder(stage).await?;
    script(stage, SERVER, &format!("jobs order {blow:?} {JOBS}")).await?;
    set_fault(stage, victim, blow, true).await?;
    let done_before = events(stage, before, "JobEnded").await?.len();
    fence(stage, victim).await?;
    script(stage, SERVER, &format!("jobs mark {blow:?} {JOBS}")).await?;

    let fenced = events(stage, before, "AttemptFenced").await?.len();
    ensure!(fenced > 0, "{victim} was running no job when it was lost");
    set_fault(stage, victim, blow, false).await?;
    let all_refused = async || {
        let refused = events(stage, before, "StaleWriteRefused").await?;
        Ok((refused.iter().filter(|event| !event["job"].is_null()).count() == fenced).then_some(refused.len()))
    };
    let records = stage.until("each of its attempts is refused", TIMEOUT, all_refused).await? - fenced;
    let mut ended = events(stage, before, "JobEnded").await?;
    ended.retain(|job| job["kind"] == "create");
    let made: BTreeSet<_> =
        ended.iter().filter(|job| job["failure"].is_null()).map(|job| job["subject"].to_string()).collect();
    ensure!(
        (ended.len(), made.len()) == (JOBS, JOBS),
        "{} jobs ended, and {} disks were made",
        ended.len(),
        made.len()
    );
    script(stage, SERVER, &format!("jobs verify {blow:?} {JOBS}")).await?;
    Ok(format!(
        "lost after {done_before} jobs; {fenced} stale attempts and {records} stale records refused; {} disks",
        made.len()
    ))
}
