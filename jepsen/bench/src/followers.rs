//! The cost of hosts beyond the seven Raft members: three voters on disk with fsync enabled and hundreds of hosts that
//! pull the log, all in one process on a zero-latency network. The CPU time covers all hosts, so a member's cost per
//! follower is lower.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use consensus::node::{NodeConfig, Role};
use consensus::platform::Platform;
use consensus::store::StoreConfig;
use consensus::store::memory_disk::MemoryDisk;
use consensus::transport::Peer;
use consensus::transport::memory::MemoryNetwork;
use hdrhistogram::Histogram;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use statemachine::command::{Actor, Command, Request};
use statemachine::state::{Created, TokenPurpose};
use statemachine::{HostId, VmId};

use super::process::resident_mib;
use super::synthetic::{self, FIRST_HOST, Node};

const VOTERS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub struct FollowersArgs {
    /// Numbers of pulling hosts besides the three voters; one measurement for each. A site has at most 500 hosts
    #[arg(long, value_delimiter = ',', default_values_t = [0, 200, 497])]
    followers: Vec<usize>,
    /// Commit rates per second; one measurement for each
    #[arg(long, value_delimiter = ',', default_values_t = [10, 50])]
    rates: Vec<u64>,
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Payload bytes per commit
    #[arg(long, default_value_t = 256)]
    bytes: usize,
}

struct Site {
    network: MemoryNetwork,
    voters: Vec<Node>,
    followers: Vec<Node>,
    host_count: usize,
    vm: VmId,
    /// Counter that makes every change unique.
    next_commit_number: AtomicU64,
}

fn request(actor: Actor, command: Command) -> Request {
    Request { actor, origin: FIRST_HOST, idempotency: None, command }
}

fn root_request(command: Command) -> Request {
    request(Actor::Root(FIRST_HOST), command)
}

impl Site {
    async fn begin(dir: &Path) -> anyhow::Result<Site> {
        let network = MemoryNetwork::new();
        let first = start_node(&network, FIRST_HOST, 1, Some(dir)).await?;
        first.initialise(root_request(synthetic::site_init())).await?;
        let defined = first.propose(root_request(synthetic::vm_define(0))).await?;
        let Some(Created::Vm(vm)) = defined.created else { bail!("a definition creates a VM") };
        let mut site = Site {
            network,
            voters: vec![first],
            followers: Vec::new(),
            host_count: 1,
            vm,
            next_commit_number: AtomicU64::new(1),
        };
        for _ in 1..VOTERS {
            let (host, number) = site.join().await?;
            site.voters.push(start_node(&site.network, host, number, Some(dir)).await?);
        }
        let deadline = Instant::now() + TIMEOUT;
        while site.leader()?.status().voters.len() < VOTERS {
            let _ = site.leader()?.reconcile_membership().await;
            tokio::time::sleep(Duration::from_millis(20)).await;
            if Instant::now() > deadline {
                bail!("three hosts did not become voters");
            }
        }
        Ok(site)
    }

    fn leader(&self) -> anyhow::Result<&Node> {
        let is_leader = |node: &&Node| node.leadership().borrow().ready_session().is_some();
        self.voters.iter().find(is_leader).context("there is no leader")
    }

    async fn join(&mut self) -> anyhow::Result<(HostId, usize)> {
        self.host_count += 1;
        let number = self.host_count;
        let mut secret_hash = [7; 32];
        secret_hash[..8].copy_from_slice(&(number as u64).to_le_bytes());
        let token =
            Command::TokenCreate { purpose: TokenPurpose::Join, secret_hash, ttl_ms: 3_600_000, note: String::new() };
        let leader = self.leader()?;
        leader.propose(root_request(token)).await?;
        let join = Command::HostJoin { secret_hash, candidate: synthetic::candidate(number) };
        match leader.propose(request(Actor::JoiningHost, join)).await?.created {
            Some(Created::Host(host)) => Ok((host, number)),
            other => bail!("a join creates a host, not {other:?}"),
        }
    }

    /// Adds pulling hosts up to this number, and waits until all have caught up.
    async fn add_followers(&mut self, followers: usize) -> anyhow::Result<()> {
        while self.followers.len() < followers {
            let (host, number) = self.join().await?;
            self.followers.push(start_node(&self.network, host, number, None).await?);
        }
        self.catch_up().await?;
        let is_puller = |node: &Node| node.status().role == Role::NonMemberReplica;
        if !self.followers.iter().all(is_puller) {
            bail!("a host that should pull does not");
        }
        Ok(())
    }

    /// Waits until every host has caught up with the leader, and returns how long that took.
    async fn catch_up(&self) -> anyhow::Result<Duration> {
        let began = Instant::now();
        let head = self.leader()?.fold().head.seq;
        for node in self.followers.iter().chain(&self.voters) {
            node.wait_applied(head, TIMEOUT).await?;
        }
        Ok(began.elapsed())
    }

    /// Commits at a fixed rate (open loop). Returns the latencies and the number of failed commits, for example after a
    /// leader change.
    async fn run_load(&self, rate: u64, seconds: u64, bytes: usize) -> anyhow::Result<(Histogram<u64>, usize)> {
        let leader = self.leader()?.clone();
        let mut ticker = tokio::time::interval(Duration::from_secs(1) / rate as u32);
        let mut commits = tokio::task::JoinSet::new();
        for _ in 0..rate * seconds {
            let sent_at = ticker.tick().await;
            let (node, vm) = (leader.clone(), self.vm);
            let number = self.next_commit_number.fetch_add(1, Ordering::Relaxed);
            commits.spawn(async move {
                let result = node.propose(root_request(synthetic::vm_change(vm, number, bytes))).await;
                result.map(|_| sent_at.elapsed())
            });
        }
        let (mut latency_us, mut errors) = (Histogram::new(3)?, 0);
        while let Some(commit) = commits.join_next().await {
            match commit? {
                Ok(latency) => latency_us.record(latency.as_micros() as u64)?,
                Err(error) => {
                    errors += 1;
                    tracing::debug!("commit failed: {error}");
                }
            }
        }
        Ok((latency_us, errors))
    }
}

/// Starts a voter on disk, or a pulling host in memory, because only its CPU time is of interest.
async fn start_node(network: &MemoryNetwork, host: HostId, number: usize, dir: Option<&Path>) -> anyhow::Result<Node> {
    let any_address = std::net::SocketAddr::from(([0, 0, 0, 0], 0));
    let data_dir = dir.map_or("/data".into(), |dir| dir.join(format!("host{number}")));
    let mut config = NodeConfig::new(data_dir, any_address, synthetic::address(number));
    config.peers = vec![Peer { host: FIRST_HOST, address: synthetic::address(1) }];
    let mut platform = Platform::real();
    if dir.is_none() {
        platform.disk = Arc::new(MemoryDisk::new());
        config.store =
            StoreConfig { wal_segment_bytes: 64 << 10, event_segment_bytes: 256 << 10, ..StoreConfig::default() };
    }
    Ok(Node::start_on(config, platform, network.transport(host)).await?)
}

pub async fn run(args: &FollowersArgs, dir: &Path) -> anyhow::Result<()> {
    let dir = std::path::absolute(dir)?.join("followers");
    if dir.exists() {
        std::fs::remove_dir_all(&dir)?;
    }
    std::fs::create_dir_all(&dir)?;
    let mut site = Site::begin(&dir).await?;
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN).set_header([
        "followers",
        "commits/s",
        "p50 ms",
        "p99 ms",
        "errors",
        "catch-up time s",
        "CPUs",
        "resident MiB",
    ]);
    for followers in &args.followers {
        site.add_followers(*followers).await?;
        for rate in &args.rates {
            let (began, cpu) = (Instant::now(), cpu_time()?);
            let (latency_us, errors) = site.run_load(*rate, args.seconds, args.bytes).await?;
            let cpus = (cpu_time()? - cpu).as_secs_f64() / began.elapsed().as_secs_f64();
            let catch_up = site.catch_up().await?;
            let ms = |quantile: f64| format!("{:.2}", latency_us.value_at_quantile(quantile) as f64 / 1000.0);
            let resident = resident_mib(std::process::id()).map_or(String::new(), |mib| format!("{mib:.0}"));
            table.add_row([
                followers.to_string(),
                rate.to_string(),
                ms(0.5),
                ms(0.99),
                errors.to_string(),
                format!("{:.2}", catch_up.as_secs_f64()),
                format!("{cpus:.2}"),
                resident,
            ]);
            let p99 = ms(0.99);
            eprintln!("{followers} followers, {rate} commits/s: p99 {p99} ms, {errors} errors, {cpus:.2} CPUs");
        }
    }
    println!("{table}");
    Ok(())
}

/// CPU time of this process, which includes all hosts.
fn cpu_time() -> anyhow::Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_SELF)?;
    let spent = usage.user_time() + usage.system_time();
    Ok(Duration::from_micros(spent.num_microseconds() as u64))
}
