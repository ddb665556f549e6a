//! Repeatedly measures the time from the leader's SIGKILL to the next acknowledged commit.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use tokio::sync::RwLock;
use tokio::time::Instant;

use super::site::{MEMBERS, Site, SiteKind};
use super::{Peer, network};

const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(400);
/// Maximum one-way trips in one attempt: TCP, TLS, the request, forwarding to the leader, and replication.
const ONE_WAY_DELAYS_PER_ATTEMPT: u32 = 16;
const RETRY_DELAY: Duration = Duration::from_millis(5);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub struct FailoverArgs {
    /// Leaders to kill
    #[arg(long, default_value_t = 100)]
    runs: usize,
    /// One-way packet delay in milliseconds (needs root for a network namespace)
    #[arg(long, default_value_t = 0)]
    delay_ms: u32,
}

impl FailoverArgs {
    pub fn delay_network(&self) -> anyhow::Result<()> {
        if self.delay_ms == 0 { Ok(()) } else { network::add_delay(self.delay_ms) }
    }
}

pub async fn run(args: &FailoverArgs, dir: &Path, peer: Option<Peer>) -> anyhow::Result<()> {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN);
    let attempt_timeout =
        ATTEMPT_TIMEOUT + ONE_WAY_DELAYS_PER_ATTEMPT * Duration::from_millis(u64::from(args.delay_ms));
    table.set_header(["site", "runs", "median s", "p90 s", "max s"]);
    for kind in SiteKind::with_peer(peer) {
        let site = Arc::new(RwLock::new(Site::start(kind, dir).await?));
        let mut seconds = Vec::new();
        for run in 1..=args.runs {
            let failover_seconds = measure_failover(&site, attempt_timeout).await?;
            eprintln!("{} run {run}: {failover_seconds:.3} s", kind.name());
            seconds.push(failover_seconds);
        }
        seconds.sort_by(f64::total_cmp);
        let at_quantile = |quantile: f64| seconds[((seconds.len() - 1) as f64 * quantile) as usize];
        let cells = [at_quantile(0.5), at_quantile(0.9), at_quantile(1.0)].map(|seconds| format!("{seconds:.3}"));
        table.add_row([&[kind.name().to_owned(), args.runs.to_string()], &cells[..]].concat());
    }
    println!("{table}");
    Ok(())
}

async fn measure_failover(site: &Arc<RwLock<Site>>, attempt_timeout: Duration) -> anyhow::Result<f64> {
    // Commit through every member, to ensure that the previously killed one has caught up.
    for member in 0..MEMBERS {
        commit(site, member, attempt_timeout).await?;
    }
    let leader = site.read().await.leader().await?;
    site.write().await.kill(leader);
    let killed_at = Instant::now();
    let survivor_commits =
        (0..MEMBERS).filter(|member| *member != leader).map(|member| Box::pin(commit(site, member, attempt_timeout)));
    futures::future::select_ok(survivor_commits).await?;
    let failover_seconds = killed_at.elapsed().as_secs_f64();
    site.write().await.restart(leader).await?;
    Ok(failover_seconds)
}

/// Retries on one member until a commit succeeds.
async fn commit(site: &Arc<RwLock<Site>>, member: usize, attempt_timeout: Duration) -> anyhow::Result<()> {
    let began = Instant::now();
    while began.elapsed() < COMMIT_TIMEOUT {
        let payload = format!("{:?} {member}", std::time::UNIX_EPOCH.elapsed()?);
        let site = site.read().await;
        if let Ok(Ok(())) = tokio::time::timeout(attempt_timeout, site.commit(member, &payload)).await {
            return Ok(());
        }
        drop(site);
        tokio::time::sleep(RETRY_DELAY).await;
    }
    bail!("member {member} accepted no commit within {} s", COMMIT_TIMEOUT.as_secs())
}
