//! The SPM is lost during 100 jobs on NFS and a LUN, and returns after its successor has finished them. It is fenced
//! manually, so a paused or partitioned host resumes in the middle of its writes.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::super::stage::ScenarioContext;
use super::super::table::ResultTable;
use super::{SERVER, run_script};
use crate::control::{LinkChange, PowerAction};
use crate::state::HostId;

const JOB_COUNT: usize = 100;
const TIMEOUT: Duration = Duration::from_secs(400);

#[derive(Debug, Clone, Copy)]
enum Fault {
    Paused,
    Cut,
    Off,
}

pub(crate) async fn run(stage: &ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    for fault in [Fault::Paused, Fault::Cut, Fault::Off] {
        table.row(&format!("SPM {fault:?}"), lose_spm(stage, fault).await?, "each job once");
    }
    table.print();
    Ok(())
}

async fn set_fault(stage: &ScenarioContext, host: HostId, fault: Fault, is_active: bool) -> Result<()> {
    match fault {
        Fault::Paused => stage.power(host, if is_active { PowerAction::Pause } else { PowerAction::Resume }).await,
        Fault::Cut => stage.change_link(host, if is_active { LinkChange::Cut } else { LinkChange::Heal }).await,
        Fault::Off => stage.power(host, if is_active { PowerAction::Off } else { PowerAction::On }).await,
    }
}

async fn events_after(stage: &ScenarioContext, after_seq: u64, kind: &str) -> Result<Vec<Value>> {
    let output = stage.sh(SERVER, &format!("quorate -o json events --kind {kind}")).await?;
    let parsed_events: Vec<Value> = output.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
    Ok(parsed_events
        .into_iter()
        .filter(|event| event["seq"].as_u64() > Some(after_seq))
        .map(|mut event| event["data"].take())
        .collect())
}

/// The SPM, once all hosts are up, and the seq then.
pub(crate) async fn current_spm_and_seq(stage: &ScenarioContext) -> Result<(HostId, u64)> {
    stage.wait_until_hosts_up().await?;
    let domain_view = stage.quorate_json(SERVER, &["storage", "show", "san"]).await?;
    let host = domain_view["item"]["keeper"].as_str().and_then(|name| name.parse().ok());
    host.zip(domain_view["applied_seq"].as_u64()).context("there is no SPM")
}

pub(crate) async fn fence(stage: &ScenarioContext, host: HostId) -> Result<()> {
    fence_from(stage, SERVER, host).await
}

/// Confirms on `via` that `host` is off.
pub(crate) async fn fence_from(stage: &ScenarioContext, via: HostId, host: HostId) -> Result<()> {
    let fence = format!("quorate host fence {host} --confirm-off");
    stage.wait_until("it is fenced", TIMEOUT, async || stage.sh(via, &fence).await.map(|_| Some(()))).await
}

async fn lose_spm(stage: &ScenarioContext, fault: Fault) -> Result<String> {
    let (victim, start_seq) = current_spm_and_seq(stage).await?;
    run_script(stage, SERVER, &format!("jobs order {fault:?} {JOB_COUNT}")).await?;
    set_fault(stage, victim, fault, true).await?;
    let done_before = events_after(stage, start_seq, "JobEnded").await?.len();
    fence(stage, victim).await?;
    run_script(stage, SERVER, &format!("jobs mark {fault:?} {JOB_COUNT}")).await?;

    let fenced_attempts = events_after(stage, start_seq, "AttemptFenced").await?.len();
    ensure!(fenced_attempts > 0, "{victim} was running no job when it was lost");
    set_fault(stage, victim, fault, false).await?;
    let all_rejected = async || {
        let rejected = events_after(stage, start_seq, "StaleWriteRefused").await?;
        Ok((rejected.iter().filter(|event| !event["job"].is_null()).count() == fenced_attempts)
            .then_some(rejected.len()))
    };
    let stale_records =
        stage.wait_until("each of its attempts is refused", TIMEOUT, all_rejected).await? - fenced_attempts;
    let mut ended_jobs = events_after(stage, start_seq, "JobEnded").await?;
    ended_jobs.retain(|job| job["kind"] == "create");
    let created_disks: BTreeSet<_> =
        ended_jobs.iter().filter(|job| job["failure"].is_null()).map(|job| job["subject"].to_string()).collect();
    ensure!(
        (ended_jobs.len(), created_disks.len()) == (JOB_COUNT, JOB_COUNT),
        "{} jobs ended, and {} disks were made",
        ended_jobs.len(),
        created_disks.len()
    );
    run_script(stage, SERVER, &format!("jobs verify {fault:?} {JOB_COUNT}")).await?;
    Ok(format!(
        "lost after {done_before} jobs; {fenced_attempts} stale attempts and {stale_records} stale records refused; {} disks",
        created_disks.len()
    ))
}
