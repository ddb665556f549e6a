//! A site at its limits: the maximum number of VMs, each with the maximum user data. Measures a snapshot and its effect
//! on commits, a host restart, and a join.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use hdrhistogram::Histogram;
use tokio::time::Instant;

use super::load::{self, Load, LoadResult, Workload};
use super::process::{peak_mib, resident_mib};
use super::quorate::{JOINING_MEMBER, Quorate};
use super::site::{Site, TARGET_VM_COUNT};

/// Concurrent VM definitions.
const CONCURRENCY: usize = 32;
/// Small enough that the benchmark's commits trigger a snapshot of the full state within seconds.
const SETTINGS: &str = "[raft]\nsnapshot_every_entries = 500\nkeep_behind_snapshot_entries = 100\n";
/// A host counts as caught up within this many batches, because commits continue.
const MAX_LAG_BATCHES: u64 = 200;
const WINDOW: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub struct GrowthArgs {
    /// VMs of the site
    #[arg(long, default_value_t = 20_000)]
    vms: usize,
    /// Bytes of user data per VM
    #[arg(long, default_value_t = 16 << 10)]
    user_data: usize,
    /// Clients that commit throughout
    #[arg(long, default_value_t = 4)]
    clients: usize,
}

/// Commit measurements of one phase.
struct CommitTotals(LoadResult);

impl CommitTotals {
    fn new() -> anyhow::Result<CommitTotals> {
        Ok(CommitTotals(LoadResult { completed: 0, errors: 0, seconds: 0.0, latency_us: Histogram::new(3)? }))
    }

    fn add(&mut self, measured: &LoadResult) -> anyhow::Result<()> {
        self.0.completed += measured.completed;
        self.0.errors += measured.errors;
        self.0.seconds += measured.seconds;
        Ok(self.0.latency_us.add(&measured.latency_us)?)
    }
}

struct ResultTable(Table);

impl ResultTable {
    fn new() -> ResultTable {
        let mut table = Table::new();
        table.load_style(ASCII_MARKDOWN);
        table.set_header(["what", "took", "resident MiB", "peak MiB", "commits/s", "p99 ms", "max ms", "errors"]);
        ResultTable(table)
    }

    fn add_row(&mut self, label: &str, duration: Duration, process: u32, commits: &CommitTotals) {
        let CommitTotals(measured) = commits;
        let mib = |mib: Option<f64>| mib.map_or(String::new(), |mib| format!("{mib:.0}"));
        let mut cells = vec![label.to_owned(), format!("{:.1} s", duration.as_secs_f64())];
        cells.extend([mib(resident_mib(process)), mib(peak_mib(process))]);
        if measured.seconds > 0.0 {
            cells.push(format!("{:.0}", measured.rate()));
            cells.extend([0.99, 1.0].map(|quantile| format!("{:.1}", measured.quantile_ms(quantile))));
            cells.push(measured.errors.to_string());
        }
        self.0.add_row(cells);
    }
}

fn as_quorate(site: &Site) -> anyhow::Result<&Quorate> {
    match site {
        Site::Quorate(site) => Ok(site),
        Site::Etcd(_) => bail!("a site of hostd was started"),
    }
}

pub async fn run(args: &GrowthArgs, dir: &Path) -> anyhow::Result<()> {
    let dir = std::path::absolute(dir)?.join("growth");
    if dir.exists() {
        std::fs::remove_dir_all(&dir)?;
    }
    std::fs::create_dir_all(&dir)?;
    let mut site = Arc::new(Site::Quorate(Quorate::start_with(&dir, SETTINGS).await?));
    let leader = site.leader().await?;
    let window_load = Load {
        clients: args.clients,
        workload: Workload::Commit { bytes: 256 },
        warm_up: Duration::ZERO,
        duration: WINDOW,
        request_interval: None,
    };
    let mut rows = ResultTable::new();
    let mut commits = CommitTotals::new()?;
    commits.add(&load::run(&site, window_load).await?)?;
    rows.add_row("the leader of a small site", WINDOW, site.pids()[leader], &commits);

    let began = Instant::now();
    let define_task = tokio::spawn(define_vms(site.clone(), args.vms, args.user_data));
    let mut commits = CommitTotals::new()?;
    while !define_task.is_finished() {
        commits.add(&load::run(&site, window_load).await?)?;
    }
    define_task.await??;
    rows.add_row(&format!("define {} VMs", args.vms), began.elapsed(), site.pids()[leader], &commits);

    let full_state_bytes = (args.vms * args.user_data) as u64;
    let (began, mut commits) = (Instant::now(), CommitTotals::new()?);
    let snapshot = loop {
        commits.add(&load::run(&site, window_load).await?)?;
        if let Some(snapshot) =
            as_quorate(&site)?.snapshots(leader)?.into_iter().rfind(|written| written.bytes >= full_state_bytes)
        {
            break snapshot;
        }
        if began.elapsed() > TIMEOUT {
            bail!("no snapshot of the full state within {} s", TIMEOUT.as_secs());
        }
    };
    let what = format!("write a snapshot of {} MiB", snapshot.bytes >> 20);
    rows.add_row(&what, snapshot.duration, site.pids()[leader], &commits);

    let follower = (leader + 1) % super::site::MEMBERS;
    let began = Instant::now();
    let exclusive_site = Arc::get_mut(&mut site).context("a client did not end")?;
    exclusive_site.kill(follower);
    exclusive_site.restart(follower).await?;
    let commits = load_until_caught_up(&site, follower, leader, window_load).await?;
    rows.add_row("restart a host and catch up", began.elapsed(), site.pids()[follower], &commits);

    let began = Instant::now();
    let Site::Quorate(exclusive_site) = Arc::get_mut(&mut site).context("a client did not end")? else {
        bail!("a site of hostd was started")
    };
    exclusive_site.join_new_member().await?;
    let commits = load_until_caught_up(&site, JOINING_MEMBER, leader, window_load).await?;
    rows.add_row("join a new host and catch up", began.elapsed(), site.pids()[JOINING_MEMBER], &commits);
    println!("{}", rows.0);
    let final_leader = site.leader().await?;
    println!("{}", if final_leader == leader { "the leader did not change" } else { "the leader changed" });
    Ok(())
}

async fn define_vms(site: Arc<Site>, vms: usize, user_data: usize) -> anyhow::Result<()> {
    let mut pending = tokio::task::JoinSet::new();
    for number in TARGET_VM_COUNT..vms {
        if pending.len() == CONCURRENCY {
            pending.join_next().await.context("a request is pending")???;
        }
        let site = site.clone();
        pending.spawn(async move { as_quorate(&site)?.define_vm(number, user_data).await });
    }
    while let Some(defined) = pending.join_next().await {
        defined??;
    }
    Ok(())
}

/// Commits until a host has applied what the leader has.
async fn load_until_caught_up(
    site: &Arc<Site>,
    host: usize,
    leader: usize,
    window: Load,
) -> anyhow::Result<CommitTotals> {
    let (began, mut commits) = (Instant::now(), CommitTotals::new()?);
    let short_load = Load { duration: Duration::from_millis(500), ..window };
    while as_quorate(site)?.applied_seq(host).await? + MAX_LAG_BATCHES < as_quorate(site)?.applied_seq(leader).await? {
        commits.add(&load::run(site, short_load).await?)?;
        if began.elapsed() > TIMEOUT {
            bail!("host {} has not caught up within {} s", host + 1, TIMEOUT.as_secs());
        }
    }
    Ok(commits)
}
