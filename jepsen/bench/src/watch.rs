//! Watchers under commit load: the number of delivered events, and their latency from the client's request.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use clap::Args;
use comfy_table::presets::ASCII_MARKDOWN;
use comfy_table::{CellAlignment, Table};
use hdrhistogram::Histogram;

use super::Peer;
use super::compare::{median_and_range, median_costs};
use super::cost::Cost;
use super::load::{self, Load, LoadResult, Workload};
use super::site::{Site, SiteKind};

/// A round ends when no event has arrived for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(1);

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
    table.load_style(ASCII_MARKDOWN);
    let titles = ["watchers", "site", "commits/s", "delivered", "due", "p50 ms", "p99 ms", "p99 vs. peer"];
    table.set_header(titles.into_iter().chain(Cost::TITLES));
    for &watchers in &args.watchers {
        let mut rows: Vec<(SiteKind, Vec<Round>)> =
            SiteKind::with_peer(peer).into_iter().map(|kind| (kind, Vec::new())).collect();
        for round in 1..=args.rounds {
            for turn in 0..rows.len() {
                let index = (round + turn) % rows.len();
                let (kind, rounds) = &mut rows[index];
                let measured = Round::measure(args, watchers, Site::start(*kind, dir).await?).await?;
                eprintln!(
                    "round {round}: {:<8} {watchers} watchers: p99 {:.1} ms",
                    kind.name(),
                    measured.quantile_ms(0.99)
                );
                rounds.push(measured);
            }
        }
        for (index, (kind, rounds)) in rows.iter().enumerate() {
            let summarize = |metric: fn(&Round) -> f64| median_and_range(rounds.iter().map(metric).collect());
            let peer_rounds = rows.get(index + 1).map_or(&[][..], |(_, rounds)| rounds);
            let ratios = rounds
                .iter()
                .zip(peer_rounds)
                .map(|(quorate_round, peer)| quorate_round.quantile_ms(0.99) / peer.quantile_ms(0.99));
            let cells = [
                watchers.to_string(),
                kind.name().to_owned(),
                summarize(|round| round.commits.rate()),
                rounds.iter().map(|round| round.lag_us.len()).sum::<u64>().to_string(),
                rounds.iter().map(|round| round.commits.completed * watchers as u64).sum::<u64>().to_string(),
                summarize(|round| round.quantile_ms(0.5)),
                summarize(|round| round.quantile_ms(0.99)),
                median_and_range(ratios.collect()),
            ];
            let costs: Vec<_> = rounds.iter().map(|round| round.cost.per_operation(round.lag_us.len())).collect();
            table.add_row(cells.into_iter().chain(median_costs(&costs)));
        }
    }
    table.column_iter_mut().for_each(|column| column.set_cell_alignment(CellAlignment::Right));
    println!("{table}");
    Ok(())
}

struct Round {
    commits: LoadResult,
    /// From the request until the delivery, for each event and watcher.
    lag_us: Histogram<u64>,
    cost: Cost,
}

impl Round {
    async fn measure(args: &WatchArgs, watchers: usize, site: Site) -> anyhow::Result<Round> {
        let (site, lag_us) = (Arc::new(site), Arc::new(Mutex::new(Histogram::<u64>::new(3)?)));
        let mut tasks = tokio::task::JoinSet::new();
        for watcher in 0..watchers {
            let (mut payloads, lag_us) = (site.watch(watcher).await?, lag_us.clone());
            tasks.spawn(async move {
                while let Some(payload) = payloads.recv().await {
                    let Some(sent_ns) = load::sent_ns(&payload) else { continue };
                    let lag = load::now_ns().saturating_sub(sent_ns) / 1000;
                    // The histogram resizes itself, so it accepts any value.
                    let _ = lag_us.lock().unwrap_or_else(PoisonError::into_inner).record(lag);
                }
            });
        }
        let measure = Duration::from_secs(args.seconds);
        let request_interval = args.rate.map(|rate| Duration::from_secs(args.clients as u64) / rate.max(1));
        let workload = Workload::Commit { bytes: 256 };
        let load =
            Load { clients: args.clients, workload, warm_up: Duration::ZERO, duration: measure, request_interval };
        let (commits, cost) = tokio::join!(load::run(&site, load), Cost::measure(load, site.pids()));
        let delivered = || lag_us.lock().unwrap_or_else(PoisonError::into_inner).clone();
        loop {
            let before = delivered();
            tokio::time::sleep(QUIET_PERIOD).await;
            if delivered().len() == before.len() {
                return Ok(Round { commits: commits?, lag_us: before, cost });
            }
        }
    }

    fn quantile_ms(&self, quantile: f64) -> f64 {
        self.lag_us.value_at_quantile(quantile) as f64 / 1000.0
    }
}
