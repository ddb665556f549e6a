//! A host joins a busy site over a slow link. Measures its catch-up time and the effect on commits.
//!
//! The new host's address has limited bandwidth ([`super::network`]).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use hdrhistogram::Histogram;
use tokio::time::Instant;

use super::load::{self, Load, LoadResult, Workload};
use super::network;
use super::quorate::JOINING_MEMBER;
use super::site::{Site, SiteKind};

/// The new host counts as caught up within this many batches, because commits continue.
const MAX_LAG_BATCHES: u64 = 200;
const WINDOW: Duration = Duration::from_secs(4);
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub struct NewcomerArgs {
    /// Bandwidth of the new host's link in kbit/s, in each direction
    #[arg(long, default_value_t = 8_000)]
    kbit: u32,
    /// Seconds for which 64 clients fill the log before it joins
    #[arg(long, default_value_t = 15)]
    fill: u64,
    /// Clients that commit before and while it catches up
    #[arg(long, default_value_t = 4)]
    clients: usize,
}

impl NewcomerArgs {
    pub fn limit_bandwidth(&self) -> anyhow::Result<()> {
        network::limit_bandwidth(&format!("127.0.0.{}", JOINING_MEMBER + 1), self.kbit)
    }
}

pub async fn run(args: &NewcomerArgs, dir: &Path) -> anyhow::Result<()> {
    let Site::Quorate(mut site) = Site::start(SiteKind::Quorate, dir).await? else { bail!("expected a Quorate site") };
    let leader = site.leader().await?;
    let share = |site| Arc::new(Site::Quorate(site));
    let shared = share(site);
    let fill = Load {
        clients: 64,
        workload: Workload::Commit { bytes: 256 },
        warm_up: Duration::ZERO,
        duration: Duration::from_secs(args.fill),
        request_interval: None,
    };
    load::run(&shared, fill).await?;
    let window = Load { clients: args.clients, duration: WINDOW, ..fill };
    let baseline = load::run(&shared, window).await?;
    let Ok(Site::Quorate(unwrapped_site)) = Arc::try_unwrap(shared) else { bail!("a client did not end") };
    site = unwrapped_site;

    let backlog = site.applied_seq(leader).await?;
    let began = Instant::now();
    site.join_new_member().await?;
    let join_time = began.elapsed();
    let shared = share(site);
    let mut during_catch_up = LoadResult { completed: 0, errors: 0, seconds: 0.0, latency_us: Histogram::new(3)? };
    let mut leader_changes = 0;
    let catch_up_time = loop {
        let measured = load::run(&shared, window).await?;
        during_catch_up.completed += measured.completed;
        during_catch_up.errors += measured.errors;
        during_catch_up.seconds += measured.seconds;
        during_catch_up.latency_us.add(&measured.latency_us)?;
        let Site::Quorate(site) = &*shared else { bail!("a site of hostd was started") };
        leader_changes += usize::from(site.leader().await? != leader);
        let (newcomer, head) = (site.applied_seq(JOINING_MEMBER).await?, site.applied_seq(leader).await?);
        eprintln!("after {:5.1} s: the newcomer is at {newcomer} of {head}", began.elapsed().as_secs_f64());
        if newcomer + MAX_LAG_BATCHES >= head {
            break began.elapsed();
        }
        if began.elapsed() > TIMEOUT {
            bail!("the newcomer is at {newcomer} of {head} after {} s", TIMEOUT.as_secs());
        }
    };
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN);
    table.set_header([
        format!("{} clients", args.clients).as_str(),
        "commits/s",
        "p50 ms",
        "p99 ms",
        "max ms",
        "errors",
    ]);
    for (phase, measured) in [("before", &baseline), ("while it catches up", &during_catch_up)] {
        let mut cells = vec![phase.to_owned(), format!("{:.0}", measured.rate())];
        cells.extend([0.5, 0.99, 1.0].map(|quantile| format!("{:.2}", measured.quantile_ms(quantile))));
        cells.push(measured.errors.to_string());
        table.add_row(cells);
    }
    println!("{table}");
    println!(
        "{backlog} batches to catch up on at {} kbit/s: joined after {:.2} s, caught up after {:.1} s, {leader_changes} \
         leader changes",
        args.kbit,
        join_time.as_secs_f64(),
        catch_up_time.as_secs_f64(),
    );
    Ok(())
}
