//! Watchers under commit load: the number of delivered events, and their latency from the client's request.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use comfy_table::presets::ASCII_MARKDOWN;
use comfy_table::{CellAlignment, Table};
use hdrhistogram::Histogram;
use tokio::sync::mpsc;

use super::Peer;
use super::load::{self, Load, Work};
use super::site::{Kind, Site};

#[derive(Debug, Args)]
pub struct WatchArgs {
    /// Numbers of concurrent watchers; one measurement for each
    #[arg(long, value_delimiter = ',', default_values_t = [1, 100])]
    watchers: Vec<usize>,
    /// Clients that commit meanwhile
    #[arg(long, default_value_t = 16)]
    clients: usize,
    /// Total commits per second; unlimited by default
    #[arg(long)]
    rate: Option<u32>,
    /// Seconds that clients commit
    #[arg(long, default_value_t = 6)]
    seconds: u64,
    /// Number of rounds; with a peer, each round measures both
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

pub async fn run(args: &WatchArgs, dir: &Path, peer: Option<Peer>) -> anyhow::Result<()> {
    let mut table = Table::new();
    table.load_preset(ASCII_MARKDOWN);
    table.set_header(["round", "watchers", "site", "commits/s", "delivered", "due", "p50 ms", "p99 ms"]);
    for round in 1..=args.rounds {
        for &watchers in &args.watchers {
            for kind in Kind::beside(peer) {
                let site = Arc::new(Site::start(kind, dir).await?);
                let (lag_tx, mut lags) = mpsc::channel(1 << 16);
                let mut tasks = tokio::task::JoinSet::new();
                for watcher in 0..watchers {
                    let mut payloads = site.watch(watcher).await?;
                    let lag_tx = lag_tx.clone();
                    tasks.spawn(async move {
                        while let Some(payload) = payloads.recv().await {
                            let Some(sent_ns) = load::sent_ns(&payload) else { continue };
                            if lag_tx.send(load::now_ns().saturating_sub(sent_ns)).await.is_err() {
                                return;
                            }
                        }
                    });
                }
                let counting = tokio::spawn(async move {
                    let mut took_us = Histogram::<u64>::new(3)?;
                    // Until nothing more comes.
                    while let Ok(Some(lag_ns)) = tokio::time::timeout(Duration::from_secs(3), lags.recv()).await {
                        took_us.record(lag_ns / 1000)?;
                    }
                    anyhow::Ok(took_us)
                });
                let measure = Duration::from_secs(args.seconds);
                let pace = args.rate.map(|rate| Duration::from_secs(args.clients as u64) / rate.max(1));
                let work = Work::Commit { bytes: 256 };
                let load = Load { clients: args.clients, work, warm_up: Duration::ZERO, measure, pace };
                let written = load::put(&site, load).await?;
                let took_us = counting.await??;
                tasks.abort_all();
                let ms = |quantile| took_us.value_at_quantile(quantile) as f64 / 1000.0;
                table.add_row([
                    round.to_string(),
                    watchers.to_string(),
                    kind.name().to_owned(),
                    format!("{:.0}", written.rate()),
                    took_us.len().to_string(),
                    (written.answers * watchers as u64).to_string(),
                    format!("{:.1}", ms(0.5)),
                    format!("{:.1}", ms(0.99)),
                ]);
            }
        }
    }
    for column in [0, 1, 3, 4, 5, 6, 7] {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    println!("{table}");
    Ok(())
}
