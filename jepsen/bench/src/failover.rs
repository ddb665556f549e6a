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

use super::site::{Kind, MEMBERS, Site};
use super::{Peer, network};

const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(400);
/// Maximum one-way trips in one attempt: TCP, TLS, the request, forwarding to the leader, and replication.
const TRIPS: u32 = 16;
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
        if self.delay_ms == 0 { Ok(()) } else { network::delay(self.delay_ms) }
    }
}

pub async fn run(args: &FailoverArgs, dir: &Path, peer: Option<Peer>) -> anyhow::Result<()> {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN);
    let attempt = ATTEMPT_TIMEOUT + TRIPS * Duration::from_millis(u64::from(args.delay_ms));
    table.set_header(["site", "runs", "median s", "p90 s", "max s"]);
    for kind in Kind::beside(peer) {
        let site = Arc::new(RwLock::new(Site::start(kind, dir).await?));
        let mut seconds = Vec::new();
        for run in 1..=args.runs {
            let took = once(&site, attempt).await?;
            eprintln!("{} run {run}: {took:.3} s", kind.name());
            seconds.push(took);
        }
        seconds.sort_by(f64::total_cmp);
        let at = |quantile: f64| seconds[((seconds.len() - 1) as f64 * quantile) as usize];
        let cells = [at(0.5), at(0.9), at(1.0)].map(|seconds| format!("{seconds:.3}"));
        table.add_row([&[kind.name().to_owned(), args.runs.to_string()], &cells[..]].concat());
    }
    println!("{table}");
    Ok(())
}

async fn once(site: &Arc<RwLock<Site>>, attempt: Duration) -> anyhow::Result<f64> {
    // Commit through every member, to ensure that the previously killed one has caught up.
    for member in 0..MEMBERS {
        commit(site, member, attempt).await?;
    }
    let leader = site.read().await.leader().await?;
    site.write().await.kill(leader);
    let killed = Instant::now();
    let others = (0..MEMBERS).filter(|member| *member != leader).map(|member| Box::pin(commit(site, member, attempt)));
    futures::future::select_ok(others).await?;
    let took = killed.elapsed().as_secs_f64();
    site.write().await.restart(leader).await?;
    Ok(took)
}

/// Retries on one member until a commit succeeds.
async fn commit(site: &Arc<RwLock<Site>>, member: usize, attempt: Duration) -> anyhow::Result<()> {
    let began = Instant::now();
    while began.elapsed() < COMMIT_TIMEOUT {
        let payload = format!("{:?} {member}", std::time::UNIX_EPOCH.elapsed()?);
        let site = site.read().await;
        if let Ok(Ok(())) = tokio::time::timeout(attempt, site.commit(member, &payload)).await {
            return Ok(());
        }
        drop(site);
        tokio::time::sleep(RETRY_DELAY).await;
    }
    bail!("member {member} accepted no commit within {} s", COMMIT_TIMEOUT.as_secs())
}
