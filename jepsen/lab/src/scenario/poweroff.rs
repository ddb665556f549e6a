//! `lab show poweroff`: repeatedly powers off all hosts at once during writes. Every acknowledged write must survive,
//! and all hosts must agree. With `--ignore-flush` the scenario must fail, which shows that it detects loss.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rand::RngExt;
use serde_json::Value;

use super::probe::{ApiCredentials, Commit};
use super::stage::ScenarioContext;
use super::table::{ResultTable, format_median_and_max};
use crate::control::PowerAction;
use crate::state::HostId;

pub(crate) async fn run(stage: &mut ScenarioContext, runs: u32) -> Result<()> {
    stage.form_cluster().await?;
    let access = ApiCredentials::create_with_probe_vm(stage).await?;
    stage.echo_commands = false;
    let (mut acknowledged, mut seconds, mut cursor) = (0, Vec::new(), None);
    for run in 1..=runs {
        let probe = access.start_probe(stage)?;
        let started_ns = stage.now_ns();
        stage.wait_until("commits", Duration::from_secs(60), async || Ok(probe.first_commit_after(started_ns))).await?;
        let delay_ms = rand::rng().random_range(300..3_000);
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        try_join_all(stage.hosts().map(|host| stage.power(host, PowerAction::Off))).await?;
        let commits = probe.stop();
        let on_ns = stage.now_ns();
        try_join_all(stage.hosts().map(|host| stage.power(host, PowerAction::On))).await?;
        for host in stage.hosts() {
            wait_until_member(stage, host).await?;
        }
        let seq = wait_for_equal_digests(stage).await?;
        let recovery_s = (stage.now_ns() - on_ns) as f64 / 1e9;
        let via = HostId(1 + (run % u32::from(stage.host_count() as u8)) as u8);
        cursor = verify_commits(stage, via, &commits, cursor).await?;
        println!(
            "  run {run:2}: {} acknowledged, all there; one digest at {seq} {recovery_s:.1} s after power on",
            commits.len()
        );
        acknowledged += commits.len();
        seconds.push(recovery_s);
    }
    let mut table = ResultTable::default();
    table.row("power cuts of all hosts at once", runs.to_string(), "");
    table.row("commands acknowledged before them", acknowledged.to_string(), "");
    table.row("of these lost", "0", "0");
    table.row("power on -> one digest on every host", format_median_and_max(&mut seconds), "");
    table.print();
    Ok(())
}

/// hostd also responds while starting, and as a non-member if it lost flushed data.
async fn wait_until_member(stage: &ScenarioContext, host: HostId) -> Result<()> {
    stage
        .wait_until(&format!("{host} is a member as before"), Duration::from_secs(180), async || {
            let status = stage.quorate_json(host, &["status"]).await?;
            Ok((!status["member"].is_null()).then_some(()))
        })
        .await
}

/// Waits until all hosts report the same seq, and checks that their digests match.
async fn wait_for_equal_digests(stage: &ScenarioContext) -> Result<u64> {
    // Commit a write first. Otherwise equal seqs could predate the replay of the last entries.
    stage
        .wait_until("a write is acknowledged", Duration::from_secs(90), async || {
            stage.quorate_json(HostId(1), &["token", "create", "--ttl", "1m"]).await.map(Some)
        })
        .await?;
    let digests = stage
        .wait_until("all hosts are at one seq", Duration::from_secs(90), async || {
            let digests = stage.quorate_json(HostId(1), &["site", "state", "digest"]).await?;
            let hosts = digests["hosts"].as_array().context("no hosts in the digests")?;
            let mut seqs = hosts.iter().map(|host| host["digest"]["seq"].as_u64());
            let first = seqs.next().flatten();
            Ok((hosts.len() == stage.host_count() && first.is_some() && seqs.all(|seq| seq == first))
                .then_some(digests))
        })
        .await?;
    let hosts = digests["hosts"].as_array().context("no hosts in the digests")?;
    let first = &hosts[0]["digest"];
    ensure!(hosts.iter().all(|host| host["digest"] == *first), "the hosts' digests differ at the same seq: {digests}");
    first["seq"].as_u64().context("no seq in a digest")
}

/// Every commit is in the stream of this host at its seq. Returns the cursor behind what was read.
async fn verify_commits(
    stage: &ScenarioContext,
    host: HostId,
    commits: &[Commit],
    cursor: Option<String>,
) -> Result<Option<String>> {
    let start_options: &[&str] = match &cursor {
        Some(cursor) => &["--after", cursor],
        None => &["--from", "oldest"],
    };
    let arguments = [&["-o", "json", "events", "--kind", "VmSpecChanged"], start_options].concat();
    let output = stage.quorate(host, &arguments).await?;
    let events = output.lines().map(serde_json::from_str::<Value>).collect::<Result<Vec<_>, _>>();
    let events = events.context("`quorate events` printed what is no JSON")?;
    let seq_and_cmdline =
        |event: &Value| Some((event["seq"].as_u64()?, event["data"]["spec"]["cmdline"].as_str()?.to_owned()));
    let cmdline_by_seq: BTreeMap<u64, String> = events.iter().filter_map(seq_and_cmdline).collect();
    for commit in commits {
        let stored = cmdline_by_seq.get(&commit.seq);
        ensure!(
            stored == Some(&commit.cmdline),
            "LOST: {:?} was acknowledged as batch {}, where {host} has {stored:?}",
            commit.cmdline,
            commit.seq
        );
    }
    Ok(events.last().and_then(|event| event["cursor"].as_str()).map(str::to_owned).or(cursor))
}
