//! `lab show clocks`: advances the clocks of three hosts by 400 days, then stops hostd for two years. At every step the
//! site must commit and each host must have a valid certificate.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde_json::Value;

use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::state::HostId;

const STEPS: u32 = 10;
const STEP_DAYS: u32 = 40;
/// Long enough for every earlier certificate to expire.
const OFF_DAYS: u32 = 730;
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    stage.form_cluster().await?;
    let mut table = ResultTable::default();
    let mut day = 0;
    for step in 1..=STEPS {
        day += STEP_DAYS;
        stage.log_step(&format!("day {day}"));
        advance_clocks(stage, STEP_DAYS).await?;
        // A restart forces new TLS handshakes with all peers.
        let restarted = HostId((step % 3 + 1) as u8);
        stage.sh(restarted, "service hostd stop; service hostd start").await?;
        verify_site(stage, restarted, day).await?;
    }
    table.row("days with rotating hostd restarts", day.to_string(), "400");

    stage.log_step("hostd is off on all hosts, for two years");
    try_join_all(stage.hosts().map(|host| stage.sh(host, "service hostd stop"))).await?;
    advance_clocks(stage, OFF_DAYS).await?;
    try_join_all(stage.hosts().map(|host| stage.sh(host, "service hostd start"))).await?;
    verify_site(stage, HostId(2), day + OFF_DAYS).await?;
    let log = stage.quorate(HostId(1), &["events", "--from", "oldest"]).await?;
    let issued = log.lines().filter(|line| line.contains("CertificateIssued")).count();
    // Per host: the initial certificate, a renewal after two thirds of a year, and one after the two years. A lost
    // response adds a retry.
    let (min_issued, max_issued) = (3 * stage.host_count(), 4 * stage.host_count());
    table.row("certificates issued", issued.to_string(), "three per host, plus one per lost response");
    ensure!((min_issued..=max_issued).contains(&issued), "{issued} certificates were issued");
    table.print();
    Ok(())
}

async fn advance_clocks(stage: &ScenarioContext, days: u32) -> Result<()> {
    let advance = format!("date -s @$(($(date +%s) + {days} * 86400))");
    try_join_all(stage.hosts().map(|host| stage.sh(host, &advance))).await?;
    Ok(())
}

/// Checks that there is a leader, all hosts are up, a write commits, and no host has an alarm.
async fn verify_site(stage: &ScenarioContext, via: HostId, day: u32) -> Result<()> {
    stage.wait_for_hostd(via).await?;
    stage.leader(via).await?;
    stage.wait_until_hosts_up().await?;
    stage.quorate(via, &["host", "set", "host1", "--failure-domain", &format!("day{day}")]).await?;
    for host in stage.hosts() {
        let what = format!("{host} has a valid certificate and no alarm");
        stage
            .wait_until(&what, RENEWAL_TIMEOUT, async || {
                let status = stage.quorate_json(host, &["status"]).await?;
                let alarms = status["member"]["alarms"].as_array().context("no alarms in the status")?;
                // The lab's links are slow, which has nothing to do with its clocks.
                let is_latency_alarm = |alarm: &Value| alarm.as_str().is_some_and(|it| it.contains("round trips"));
                let unexpected_alarms: Vec<_> = alarms.iter().filter(|alarm| !is_latency_alarm(alarm)).collect();
                ensure!(unexpected_alarms.is_empty(), "{unexpected_alarms:?}");
                Ok(Some(()))
            })
            .await?;
    }
    println!("  {}", stage.sh(via, "date -u").await?.trim());
    Ok(())
}
