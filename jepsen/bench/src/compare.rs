//! Throughput and latency of commits and reads. The two systems alternate in each round, and the table shows medians
//! and ratios.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use comfy_table::presets::ASCII_MARKDOWN;
use comfy_table::{CellAlignment, Table};

use super::Peer;
use super::cost::Cost;
use super::load::{self, Load, LoadResult, Workload};
use super::site::{Site, SiteKind};

const NUMERIC_COLUMNS: [usize; 8] = [0, 2, 3, 4, 5, 8, 9, 10];

#[derive(Debug, Args)]
pub struct Rounds {
    /// Numbers of concurrent clients; one measurement for each
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64, 1000])]
    clients: Vec<usize>,
    /// Measured seconds per round, after a 2 s warm-up
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Number of rounds; with a peer, the order alternates between rounds
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

#[derive(Debug, Args)]
pub struct CommitArgs {
    #[command(flatten)]
    pub rounds: Rounds,
    /// Payload bytes per commit
    #[arg(long, default_value_t = 256)]
    pub bytes: usize,
}

pub async fn run(rounds: &Rounds, workload: Workload, dir: &Path, peer: Option<Peer>) -> anyhow::Result<()> {
    let mut comparison = Comparison::new(&rounds.clients, &SiteKind::with_peer(peer));
    for round in 1..=rounds.rounds {
        for row in comparison.rows_in_run_order(round) {
            let site = Arc::new(Site::start(row.kind, dir).await?);
            let (warm_up, duration) = (Duration::from_secs(2), Duration::from_secs(rounds.seconds));
            let load = Load { clients: row.clients, workload, warm_up, duration, request_interval: None };
            let (measured, cost) = tokio::join!(load::run(&site, load), Cost::measure(load, site.pids()));
            row.record_round(round, measured?, cost, &site);
        }
    }
    comparison.print(match workload {
        Workload::Commit { .. } => "commits/s",
        Workload::Read => "reads/s",
    });
    Ok(())
}

struct Row {
    clients: usize,
    kind: SiteKind,
    rounds: Vec<LoadResult>,
    costs_per_operation: Vec<[f64; 3]>,
}

impl Row {
    /// Records and prints a round.
    fn record_round(&mut self, round: usize, measured: LoadResult, cost: Cost, site: &Site) {
        eprintln!(
            "round {round}: {:<8} {:>4} clients: {:>8.0}/s, p50 {:.2} ms, p99 {:.2} ms, {} errors, {:.0} MiB resident",
            self.kind.name(),
            self.clients,
            measured.rate(),
            measured.quantile_ms(0.5),
            measured.quantile_ms(0.99),
            measured.errors,
            site.resident_mib().into_iter().fold(0.0, f64::max),
        );
        self.costs_per_operation.push(cost.per_operation(measured.completed));
        self.rounds.push(measured);
    }

    fn median_of(&self, metric: impl Fn(&LoadResult) -> f64) -> f64 {
        median(self.rounds.iter().map(metric).collect())
    }

    fn p99_ms(&self) -> f64 {
        self.median_of(|measured| measured.quantile_ms(0.99))
    }
}

struct Comparison {
    /// Ordered by number of clients, then with Quorate first.
    rows: Vec<Row>,
    kind_count: usize,
}

/// The median over the rounds.
fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

impl Comparison {
    fn new(clients: &[usize], kinds: &[SiteKind]) -> Comparison {
        let row = |clients, kind| Row { clients, kind, rounds: Vec::new(), costs_per_operation: Vec::new() };
        let rows = clients.iter().flat_map(|clients| kinds.iter().map(|kind| row(*clients, *kind)));
        Comparison { rows: rows.collect(), kind_count: kinds.len() }
    }

    /// The rows in this round's order, which alternates between rounds.
    fn rows_in_run_order(&mut self, round: usize) -> Vec<&mut Row> {
        let mut ordered_rows = Vec::new();
        for pair in self.rows.chunks_mut(self.kind_count) {
            match round.is_multiple_of(2) {
                true => ordered_rows.extend(pair.iter_mut().rev()),
                false => ordered_rows.extend(pair.iter_mut()),
            }
        }
        ordered_rows
    }

    fn print(&self, rate_title: &str) {
        let mut table = Table::new();
        table.load_style(ASCII_MARKDOWN);
        let titles =
            ["clients", "site", rate_title, "p50 ms", "p99 ms", "errors", "rate vs. peer (min, max)", "p99 vs. peer"];
        table.set_header(titles.into_iter().chain(Cost::TITLES));
        for (index, row) in self.rows.iter().enumerate() {
            let peer = (row.kind == SiteKind::Quorate && self.kind_count > 1).then(|| &self.rows[index + 1]);
            let cells = [
                row.clients.to_string(),
                row.kind.name().to_owned(),
                format!("{:.0}", row.median_of(LoadResult::rate)),
                format!("{:.2}", row.median_of(|measured| measured.quantile_ms(0.5))),
                format!("{:.2}", row.p99_ms()),
                row.rounds.iter().map(|measured| measured.errors).sum::<u64>().to_string(),
                peer.map_or_else(String::new, |peer| ratios(row, peer)),
                peer.map_or_else(String::new, |peer| format!("{:.2}", row.p99_ms() / peer.p99_ms())),
            ];
            table.add_row(cells.into_iter().chain(median_costs(&row.costs_per_operation)));
        }
        for column in NUMERIC_COLUMNS {
            if let Some(column) = table.column_mut(column) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        println!("{table}");
    }
}

pub(crate) fn median_costs(rounds: &[[f64; 3]]) -> [String; 3] {
    std::array::from_fn(|column| format!("{:.1}", median(rounds.iter().map(|costs| costs[column]).collect())))
}

fn ratios(quorate_row: &Row, peer: &Row) -> String {
    median_and_range(
        quorate_row
            .rounds
            .iter()
            .zip(&peer.rounds)
            .map(|(quorate_row, peer)| quorate_row.rate() / peer.rate())
            .collect(),
    )
}

pub(crate) fn median_and_range(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    match (values.first(), values.last()) {
        (Some(min), Some(max)) => format!("{:.2} ({min:.2}, {max:.2})", median(values.clone())),
        _ => String::new(),
    }
}
