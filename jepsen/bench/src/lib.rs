//! Benchmarks against etcd: three hostd processes on loopback with fsync enabled, and three members of Debian's etcd on
//! the same disk, run alternately under the same load. The benchmarks print their timings and assert none.
//!
//! - [`load`]: closed-loop clients and their measurements. [`site`]: a three-process cluster and its client interface.
//! - [`quorate`], [`etcd`]: the two cluster implementations.
//! - [`compare`] (commits and reads), [`watch`], [`readers`], [`failover`], [`syncs`]: the cluster benchmarks.
//!   [`replay`]: a single host with a long log.
//! - [`growth`]: a site at its maximum size. [`newcomer`]: a fourth host on a slow link. [`network`]:
//!   traffic shaping.
//! - `scale`: up to 500 real hosts in network namespaces, idle and with power losses.
//! - [`history`]: the data warehouse of a large site.
//! - [`place`]: the scheduler on a full site. [`followers`]: hundreds of hosts in one process. [`synthetic`]: synthetic
//!   commands.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod compare;
mod cost;
pub mod etcd;
pub mod failover;
pub mod followers;
pub mod growth;
pub mod history;
mod http2;
pub mod load;
pub mod network;
pub mod newcomer;
pub mod place;
pub mod process;
pub mod quorate;
pub mod readers;
pub mod replay;
mod scale;
pub mod site;
pub mod syncs;
pub mod synthetic;
pub mod watch;

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use self::load::Workload;

/// The system to compare with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Peer {
    /// Debian's etcd (package etcd-server), with TLS for clients and members, like Quorate
    Etcd,
}

#[derive(Debug, Args)]
pub struct BenchArgs {
    #[command(subcommand)]
    bench: Bench,
    /// Parent of the data directories; must be on a real disk, because fsync is free in memory
    #[arg(long, global = true, default_value = "target/jepsen-bench")]
    dir: PathBuf,
    /// Also run the benchmark against this system
    #[arg(long, global = true, value_enum)]
    peer: Option<Peer>,
}

#[derive(Debug, Subcommand)]
enum Bench {
    /// Commit throughput and latency with concurrent clients
    Commit(compare::CommitArgs),
    /// Linearizable read throughput and latency
    Read(compare::Rounds),
    /// Event delivery to watchers under commit load, and its latency
    Watch(watch::WatchArgs),
    /// Check that all readers get the same history while leaders are killed
    Readers(readers::ReadersArgs),
    /// Syncs per commit on each member, counted with strace
    Syncs(syncs::SyncsArgs),
    /// One host with a long log: decide, store, restart, read and fold
    Replay(replay::ReplayArgs),
    /// A site with the maximum number of VMs: snapshot, restart and join
    Growth(growth::GrowthArgs),
    /// Commit latency with hundreds of hosts that pull the log
    Followers(followers::FollowersArgs),
    /// CPU, memory and packets of each host as a site grows, and power losses (needs root for namespaces)
    Site(scale::SiteArgs),
    /// Data warehouse of a large site: insert rate, size and report times
    History(history::HistoryArgs),
    /// A host joining over a slow link, and the effect on commits (needs root for a network namespace)
    Newcomer(newcomer::NewcomerArgs),
    /// Time from the leader's SIGKILL to the next acknowledged commit
    Failover(failover::FailoverArgs),
    /// The scheduler on a full site
    Place(place::PlaceArgs),
}

pub fn run(args: &BenchArgs) -> anyhow::Result<bool> {
    // The provider can be installed once per process; a second attempt is harmless.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    match &args.bench {
        Bench::Newcomer(newcomer) => newcomer.limit_bandwidth()?,
        Bench::Failover(failover) => failover.delay_network()?,
        Bench::Site(site) => site.isolate(&args.dir)?,
        _ => {}
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        match &args.bench {
            Bench::Commit(commit) => {
                compare::run(&commit.rounds, Workload::Commit { bytes: commit.bytes }, &args.dir, args.peer).await
            }
            Bench::Read(rounds) => compare::run(rounds, Workload::Read, &args.dir, args.peer).await,
            Bench::Watch(watch) => watch::run(watch, &args.dir, args.peer).await,
            Bench::Readers(readers) => readers::run(readers, &args.dir).await,
            Bench::Syncs(syncs) => syncs::run(syncs, &args.dir, args.peer).await,
            Bench::Replay(replay) => replay::run(replay, &args.dir).await,
            Bench::History(history) => history::run(history).await,
            Bench::Growth(growth) => growth::run(growth, &args.dir).await,
            Bench::Followers(followers) => followers::run(followers, &args.dir).await,
            Bench::Newcomer(newcomer) => newcomer::run(newcomer, &args.dir).await,
            Bench::Failover(failover) => failover::run(failover, &args.dir, args.peer).await,
            Bench::Site(site) => scale::run(site).await,
            Bench::Place(place) => place::run(place),
        }
    })?;
    Ok(true)
}
