//! Faults under running guests: hostd is killed, and a firewall blocks the overlay port.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde_json::Value;

use super::server::{OutputLog, PING_REPLY};
use super::{CLIENT_HOST, NetworkGuest, TIMEOUT, WIREGUARD_PORT};
use crate::scenario::migrate::field_value;
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;
use crate::state::{HostId, System};

/// The number of DNS responses that each guest must get while hostd is down, and again after its restart.
const MIN_DNS_QUERIES: usize = 3;
/// A problem takes up to 40 s to appear, and each poll starts the CLI on an emulated host.
const POLL_DELAY: Duration = Duration::from_secs(1);

/// Scripts that kill hostd so that it stays down, and that start it again.
fn kill_and_start_scripts(system: System) -> (&'static str, &'static str) {
    if system.is_debian() {
        (
            "set -e; cd /run/systemd/system; mkdir -p hostd.service.d
             printf '[Service]\\nRestart=no\\n' >hostd.service.d/lab.conf; systemctl daemon-reload
             systemctl kill --kill-whom=main --signal=KILL hostd",
            "rm /run/systemd/system/hostd.service.d/lab.conf && systemctl daemon-reload && systemctl start hostd",
        )
    } else {
        ("rm /run/service/hostd/wanted && kill -9 $(cat /run/service/hostd/pid)", "service hostd start")
    }
}

pub(crate) async fn kill_hostd(
    stage: &ScenarioContext,
    system: System,
    web1: &NetworkGuest,
    web2: &NetworkGuest,
    table: &mut ResultTable,
) -> Result<()> {
    stage.log_step("kill hostd on the hosts of both guests while they ping and query DNS");
    let mut logs = Vec::new();
    for (guest, peer) in [(web1, web2), (web2, web1)] {
        let NetworkGuest { vm, ip, .. } = peer;
        let script = format!(
            "ping -i 0.2 {ip} & until [ -e /run/stop-queries ]; do \
             if nslookup -type=a {}.default.internal | grep -qwF {ip}; then echo dns ok; else echo dns failed; fi; \
             sleep 1; done; kill $!",
            vm.name
        );
        logs.push(OutputLog::start(stage, guest, &script).await?);
    }
    let traffic_continues = async |when: &str| {
        let (pings, queries) = (format!("pings get replies {when}"), format!("DNS responds {when}"));
        try_join_all(logs.iter().map(async |log| {
            log.wait_for_more(stage, &pings, PING_REPLY, 1).await?;
            log.wait_for_more(stage, &queries, "dns ok", MIN_DNS_QUERIES).await
        }))
        .await
    };
    try_join_all(logs.iter().map(|log| log.wait_for_more(stage, "pings get replies", PING_REPLY, 1))).await?;

    let hosts = [web1.first_host, web2.first_host];
    let (kill, start) = kill_and_start_scripts(system);
    try_join_all(hosts.map(|host| stage.sh(host, kill))).await?;
    let killed_ns = stage.now_ns();
    traffic_continues("while hostd is down").await?;
    let queries_while_down: usize = logs.iter().map(|log| log.matching("dns ok", killed_ns).len()).sum();
    for host in hosts {
        ensure!(stage.try_quorate_quietly(host, &["status"]).await?.code != 0, "hostd still runs on {host}");
    }
    try_join_all(hosts.map(|host| stage.sh(host, start))).await?;
    try_join_all(hosts.map(|host| stage.wait_for_hostd(host))).await?;
    stage.wait_until_hosts_up().await?;
    traffic_continues("after the restart of hostd").await?;

    let (mut replies, mut lost, mut failed_queries) = (0, 0, 0);
    for (guest, log) in [web1, web2].into_iter().zip(&logs) {
        guest.vm.wait_for_status(stage, CLIENT_HOST, "Up", TIMEOUT).await?;
        let stop = async || guest.sh(stage, "touch /run/stop-queries").await.map(Some);
        stage.wait_until("the guest agent responds again", TIMEOUT, stop).await?;
        let lines = log.matching(PING_REPLY, 0);
        let received: BTreeSet<usize> =
            lines.iter().filter_map(|(_, line)| field_value(line, "seq")?.parse().ok()).collect();
        // Sequence numbers start at 0.
        let sent = received.last().context("the output of ping has no sequence numbers")? + 1;
        replies += received.len();
        lost += sent - received.len();
        failed_queries += log.matching("dns failed", 0).len();
    }
    ensure!((lost, failed_queries) == (0, 0), "{lost} pings were lost and {failed_queries} DNS queries failed");
    table.row("hostd killed and restarted: pings lost", format!("{lost} of {}", replies + lost), "0");
    table.row(
        "  DNS responses while it was down",
        queries_while_down.to_string(),
        &format!(">= {}", 2 * MIN_DNS_QUERIES),
    );
    table.row("  failed DNS queries", failed_queries.to_string(), "0");
    Ok(())
}

pub(crate) async fn block_overlay_port(stage: &ScenarioContext, host: HostId, table: &mut ResultTable) -> Result<()> {
    stage.log_step(&format!("a firewall on {host} drops UDP port {WIREGUARD_PORT}"));
    wait_until_healthy(stage).await?;
    let block_script = format!(
        "nft 'add table inet lab; add chain inet lab input {{ type filter hook input priority 0; }}; \
         add rule inet lab input udp dport {WIREGUARD_PORT} drop'"
    );
    stage.sh(host, &block_script).await?;
    let blocked_at = Instant::now();
    let (name, port) = (host.to_string(), WIREGUARD_PORT.to_string());
    let names_host_and_port = |problem: &Value| {
        let message = problem["message"].as_str().unwrap_or_default();
        message.contains(&port) && (problem["host_name"] == name || message.contains(&name))
    };
    let is_reported = async || {
        tokio::time::sleep(POLL_DELAY).await;
        let problems = problems(stage).await?;
        ensure!(problems.iter().any(names_host_and_port), "the problems are {problems:?}");
        Ok(Some(()))
    };
    stage.wait_until(&format!("`network show` names {host} and port {port}"), TIMEOUT, is_reported).await?;
    table.add_duration_with_target(
        &format!("UDP {port} blocked on {host} -> reported"),
        blocked_at.elapsed().as_secs_f64(),
        40.0,
    );
    stage.quorate(CLIENT_HOST, &["network", "show", "default"]).await?;
    let status = stage.try_quorate(CLIENT_HOST, &["status"]).await?;
    ensure!(
        status.stdout.contains(&port) || status.stderr.contains(&port),
        "`quorate status` does not name port {port}"
    );

    stage.sh(host, "nft delete table inet lab").await?;
    let opened_at = Instant::now();
    wait_until_healthy(stage).await?;
    table.add_duration("  port open again -> no problem reported", opened_at.elapsed().as_secs_f64());
    Ok(())
}

pub(crate) async fn wait_until_healthy(stage: &ScenarioContext) -> Result<()> {
    let is_healthy = async || {
        let problems = problems(stage).await?;
        if !problems.is_empty() {
            tokio::time::sleep(POLL_DELAY).await;
        }
        ensure!(problems.is_empty(), "the problems are {problems:?}");
        Ok(Some(()))
    };
    stage.wait_until("`network show` reports no problem", TIMEOUT, is_healthy).await
}

async fn problems(stage: &ScenarioContext) -> Result<Vec<Value>> {
    let network_view = stage.quorate_json(CLIENT_HOST, &["network", "show", "default"]).await?;
    Ok(network_view["item"]["problems"].as_array().cloned().unwrap_or_default())
}
