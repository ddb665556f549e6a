//! Syncs per commit: strace counts the syncs of every member while one client commits sequentially.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use tokio::time::Instant;

use super::Peer;
use super::process::Process;
use super::site::{MEMBERS, Site, SiteKind};

const STRACE: &str = "/usr/bin/strace";
/// Timeout for strace to attach and see a sync.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub struct SyncsArgs {
    /// Commits that are counted
    #[arg(long, default_value_t = 200)]
    commits: usize,
}

/// A strace on one member; it detaches on drop.
struct Tracer {
    output: PathBuf,
    _strace: Process,
}

impl Tracer {
    fn attach(dir: &Path, member: usize, process: u32) -> anyhow::Result<Tracer> {
        let output = dir.join(format!("strace-{member}.txt"));
        let _ = std::fs::remove_file(&output);
        let mut command = Command::new(STRACE);
        command.args(["-f", "-q", "-e", "trace=fsync,fdatasync", "-p", &process.to_string(), "-o"]).arg(&output);
        Ok(Tracer { output, _strace: Process::start(command, &dir.join("strace.log"))? })
    }

    fn sync_count(&self) -> usize {
        let text = std::fs::read_to_string(&self.output).unwrap_or_default();
        // A call that another thread's output interrupts is printed twice, the second time without the parenthesis.
        text.lines().filter(|line| line.contains("sync(")).count()
    }
}

pub async fn run(args: &SyncsArgs, dir: &Path, peer: Option<Peer>) -> anyhow::Result<()> {
    if !Path::new(STRACE).exists() {
        bail!("{STRACE} not found; run `apt-get install strace`");
    }
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN);
    table.set_header([
        "site",
        "commits",
        "syncs per commit: leader",
        "followers",
        "idle syncs per second: leader",
        "followers",
    ]);
    for kind in SiteKind::with_peer(peer) {
        let site = Site::start(kind, dir).await?;
        let leader = site.leader().await?;
        let tracers: Vec<Tracer> = (0..MEMBERS)
            .zip(site.pids())
            .map(|(member, process)| Tracer::attach(dir, member, process))
            .collect::<anyhow::Result<_>>()?;
        let began = Instant::now();
        while tracers.iter().any(|tracer| tracer.sync_count() == 0) {
            if began.elapsed() > ATTACH_TIMEOUT {
                bail!("strace saw no sync; see {}", dir.join("strace.log").display());
            }
            site.commit(leader, &format!("attached? {:?}", began.elapsed())).await?;
        }
        let count = || tracers.iter().map(Tracer::sync_count).collect::<Vec<_>>();
        let (before, began) = (count(), Instant::now());
        for n in 0..args.commits {
            site.commit(leader, &format!("{n:x<256}")).await?;
        }
        let (after, elapsed) = (count(), began.elapsed());
        tokio::time::sleep(elapsed).await;
        let after_idle = count();
        let sync_rates = |from: &[usize], to: &[usize], divisor: f64| {
            let rate_of = |member: usize| (to[member] - from[member]) as f64 / divisor;
            let follower_sum = (0..MEMBERS).filter(|member| *member != leader).map(rate_of).sum::<f64>();
            [format!("{:.2}", rate_of(leader)), format!("{:.2}", follower_sum / (MEMBERS - 1) as f64)]
        };
        let [leader_busy, followers_busy] = sync_rates(&before, &after, args.commits as f64);
        let [leader_idle, followers_idle] = sync_rates(&after, &after_idle, elapsed.as_secs_f64());
        table.add_row([
            kind.name().to_owned(),
            args.commits.to_string(),
            leader_busy,
            followers_busy,
            leader_idle,
            followers_idle,
        ]);
    }
    println!("{table}");
    Ok(())
}
