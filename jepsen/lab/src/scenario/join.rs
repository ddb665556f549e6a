//! `lab show join`: joining with one command, the errors for rejected joins, and a search for leaked secrets (issue:
//! *Join*).

use std::time::Duration;

use anyhow::{Result, ensure};

use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::state::HostId;

const FIRST_HOST: HostId = HostId(1);
const SECOND_HOST: HostId = HostId(2);
/// Presents the invalid tokens, and joins last.
const OUTSIDER_HOST: HostId = HostId(3);
/// Begins as another cluster.
const OTHER_SITE_HOST: HostId = HostId(4);
/// Log entries between snapshots, low enough to produce a snapshot to search.
const SNAPSHOT_INTERVAL: u32 = 20;

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    let mut tokens = Vec::new();
    for host in stage.hosts() {
        let settings =
            format!("[raft]\nsnapshot_every_entries = {SNAPSHOT_INTERVAL}\nkeep_behind_snapshot_entries = 5\n");
        stage.sh(host, &format!("(cat /etc/quorate/hostd.toml; printf '{settings}') >/var/lib/quorate/hostd.toml; cp /var/lib/quorate/hostd.toml /etc/quorate/; service hostd restart")).await?;
        stage.wait_for_hostd(host).await?;
    }

    stage.log_step("create two clusters");
    stage.quorate(FIRST_HOST, &["init", "--no-network", "--no-wait"]).await?;
    stage.quorate(OTHER_SITE_HOST, &["init", "--name", "elsewhere", "--no-network", "--no-wait"]).await?;
    let foreign_token = stage.new_token(OTHER_SITE_HOST).await?;

    stage.log_step("one token, one command, no password");
    let used_token = stage.new_token(FIRST_HOST).await?;
    table.add_duration_with_target("join", stage.join(SECOND_HOST, &used_token).await?, 5.0);

    stage.log_step("invalid tokens");
    let altered = corrupt_token(&stage.new_token(FIRST_HOST).await?);
    let output = stage.quorate(FIRST_HOST, &["token", "create", "--ttl", "1s"]).await?;
    let expired_token = extract_token(&output)?;
    let revoked_token = stage.new_token(FIRST_HOST).await?;
    let token_list = stage.quorate_json(FIRST_HOST, &["token", "list"]).await?;
    let newest_token_id = newest_token(&token_list)?;
    stage.quorate(FIRST_HOST, &["token", "delete", &newest_token_id]).await?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    for (token, expected) in [
        (&used_token, "used"),
        (&expired_token, "expired"),
        (&revoked_token, "revoked"),
        (&altered, "damaged"),
        (&"hello".to_owned(), "not a token"),
    ] {
        assert_rejected(stage, OUTSIDER_HOST, &["join", token], expected).await?;
    }

    stage.log_step("a host of another cluster");
    let valid_token = stage.new_token(FIRST_HOST).await?;
    assert_rejected(stage, OTHER_SITE_HOST, &["join", &valid_token], "belongs to site elsewhere already").await?;
    let probe_output = probe_api(stage, OTHER_SITE_HOST, FIRST_HOST).await?;
    ensure!(probe_output.contains("no connection"), "a host of another cluster was accepted: {probe_output}");
    let log_line = stage.sh(FIRST_HOST, "grep 'another cluster' /var/log/hostd.log").await?;
    println!("host1's log | {}", log_line.trim());
    ensure!(log_line.contains("quorate join TOKEN"), "host1 did not log the rejection");

    stage.log_step("a token of the other cluster, after its host has joined this one");
    stage
        .sh(
            OTHER_SITE_HOST,
            "service hostd stop; cd /var/lib/quorate && rm -rf identity raft marks; service hostd start",
        )
        .await?;
    stage.wait_for_hostd(OTHER_SITE_HOST).await?;
    table.add_duration_with_target("join", stage.join(OTHER_SITE_HOST, &valid_token).await?, 5.0);
    assert_rejected(stage, OUTSIDER_HOST, &["join", &foreign_token], "not of the site that the token names").await?;

    stage.log_step("a removed host with a valid certificate");
    stage.quorate(FIRST_HOST, &["host", "maintenance", "host2", "--no-wait"]).await?;
    stage.quorate(FIRST_HOST, &["host", "remove", "host2"]).await?;
    let probe_output = probe_api(stage, SECOND_HOST, FIRST_HOST).await?;
    ensure!(
        probe_output.contains("403") && probe_output.contains("was removed from this site at seq"),
        "{probe_output}"
    );
    let status = stage
        .wait_until("host2 knows that it was removed", Duration::from_secs(30), async || {
            let status = stage.try_quorate_quietly(SECOND_HOST, &["status"]).await?;
            let text = format!("{}{}", status.stdout, status.stderr);
            Ok(text.contains("removed").then_some(text))
        })
        .await?;
    println!("host2# quorate status");
    status.lines().for_each(|line| println!("  {line}"));
    assert_rejected(stage, SECOND_HOST, &["token", "create"], "removed").await?;

    stage.log_step("the outsider joins with a valid token");
    let outsider_token = stage.new_token(FIRST_HOST).await?;
    table.add_duration_with_target("join", stage.join(OUTSIDER_HOST, &outsider_token).await?, 5.0);

    stage.log_step("no secret in log, stream, snapshot or logs");
    let admin = stage.quorate_json(FIRST_HOST, &["token", "create", "--purpose", "admin", "--ttl", "1h"]).await?;
    tokens.extend([
        used_token,
        expired_token,
        revoked_token,
        valid_token,
        foreign_token,
        outsider_token,
        admin["token"].as_str().unwrap_or_default().to_owned(),
    ]);
    let hosts: Vec<HostId> = stage.hosts().collect();
    for host in hosts {
        let search_output = search_secrets(stage, host, &tokens).await?;
        println!("{host} | {}", search_output.trim());
    }
    table.row("secrets found outside their files", "0", "0");
    table.print();
    Ok(())
}

/// Checks that the command fails with an error that contains the expected text and no secret.
async fn assert_rejected(stage: &ScenarioContext, host: HostId, arguments: &[&str], expected: &str) -> Result<()> {
    let result = stage.try_quorate(host, arguments).await?;
    let output = result.stderr.trim();
    ensure!(result.code != 0, "`quorate {}` was not rejected", arguments.join(" "));
    ensure!(output.contains(expected), "{expected:?} is not in: {output}");
    let secret = arguments.last().filter(|word| word.starts_with("qrt1."));
    ensure!(secret.is_none_or(|token| !output.contains(*token)), "the error contains the token");
    Ok(())
}

pub(super) async fn probe_api(stage: &ScenarioContext, from: HostId, target: HostId) -> Result<String> {
    let server = format!("{}:7443", target.address());
    let output = stage.sh(from, &format!("lab in-host knock --server {server}")).await?;
    println!("{from} | GET https://{server}/v1/vms, by its certificate: {}", output.trim());
    Ok(output)
}

fn extract_token(output: &str) -> Result<String> {
    let token = output.split_whitespace().find(|word| word.starts_with("qrt1."));
    token.map(str::to_owned).ok_or_else(|| anyhow::anyhow!("no token was printed"))
}

fn corrupt_token(token: &str) -> String {
    let mut letters: Vec<char> = token.chars().collect();
    let middle = letters.len() / 2;
    letters[middle] = if letters[middle] == 'A' { 'B' } else { 'A' };
    letters.into_iter().collect()
}

fn newest_token(token_list: &serde_json::Value) -> Result<String> {
    let items = token_list["items"].as_array().or_else(|| token_list.as_array());
    let newest = items.and_then(|items| items.iter().filter_map(|token| token["id"].as_u64()).max());
    newest.map(|id| id.to_string()).ok_or_else(|| anyhow::anyhow!("no token is listed: {token_list}"))
}

/// Fails if the search finds a secret, or misses the planted ones.
async fn search_secrets(stage: &ScenarioContext, host: HostId, tokens: &[String]) -> Result<String> {
    let tokens = tokens.join("\n");
    stage.sh(host, &format!("umask 077; mkdir -p /tmp/secrets; printf '{tokens}\n' >/tmp/secrets/tokens")).await?;
    // Save the API output so that it is searched too. A removed host has no stream.
    stage.sh(host, "quorate -o json events --from oldest >/var/log/stream.json 2>&1; quorate -o json token list >>/var/log/stream.json 2>&1; dmesg >/var/log/dmesg; true").await?;
    let keys = "for k in /var/lib/quorate/identity/*.key /var/lib/quorate/raft/transport.keys; do echo --key $k; done";
    let search = format!("lab in-host secrets $({keys}) --tokens /tmp/secrets/tokens");
    stage
        .sh(host, &format!("{search} --must-find /tmp/secrets /var/lib/quorate/identity /var/lib/quorate/raft"))
        .await?;
    let snapshots = stage.sh(host, "ls /var/lib/quorate/raft/snapshots | wc -l").await?;
    ensure!(snapshots.trim() != "0", "{host} has no snapshot to search");
    let excepted = "--except /var/lib/quorate/identity --except /var/lib/quorate/raft/transport.keys";
    stage.sh(host, &format!("{search} {excepted} /var/lib/quorate /var/log /run/quorate /etc/quorate")).await
}
