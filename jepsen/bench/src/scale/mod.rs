//! `jepsen bench site`: the cost of each host as a site grows, with real hostd, dwhd, netd and VMM processes.
//!
//! [`hosts`] boots the hosts and [`guests`] fills them. [`usage`] measures them, and [`report`] prints the results.
//! [`power_loss`] has the failure phases, whose oracle is [`processes`].

mod guests;
mod hosts;
mod power_loss;
mod processes;
mod report;
mod usage;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum, value_parser};
use hostd_api::read::{Consistency, List};
use hostd_api::routes::{self, Request};
use hostd_api::search::SearchQuery;
use hostd_api::status::Role;
use hostd_client::client::Client;
use serde_json::Value;

use self::guests::Guests;
use self::hosts::Hosts;
use self::usage::{Sample, SiteUsage};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Estimates, for the check of the kernel's limits.
const THREADS_PER_HOST: usize = 40;
const THREADS_PER_GUEST: usize = 9;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Phase {
    /// No guests
    Idle,
    /// Idle guests on each host
    Guests,
    /// One host with --failover-guests loses power
    HostLoss,
    /// A third of the hosts lose power, including the leader
    ThirdLoss,
    /// The whole site loses power and returns
    SiteLoss,
}

#[derive(Debug, Args)]
pub(crate) struct SiteArgs {
    /// Sizes of the site; a new site for each. Up to seven hosts are Raft members, and the others are followers
    #[arg(long, value_delimiter = ',', default_value = "10,30,100", value_parser = value_parser!(u16).range(3..=500))]
    hosts: Vec<u16>,
    /// Phases to run, always in the order below
    #[arg(long, value_delimiter = ',', default_value = "idle,guests,host-loss,third-loss,site-loss")]
    phases: Vec<Phase>,
    /// Highly available guests on each host, in all phases but `idle`
    #[arg(long, default_value_t = 40)]
    guests: usize,
    /// Guests on the host that fails in `host-loss`; they remain in the later phases
    #[arg(long, default_value_t = 200)]
    failover_guests: usize,
    /// Duration of the phases `idle` and `guests`; the history's period is 20 s
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// Time before these phases that is not measured
    #[arg(long, default_value_t = 20)]
    warm_up_seconds: u64,
    /// Longest wait for hosts or guests
    #[arg(long, default_value_t = 600)]
    timeout_seconds: u64,
    /// Directory of hostd, dwhd, vmm, quorate-netd and quorate [default: that of this program]
    #[arg(long, value_name = "DIR")]
    binaries: Option<PathBuf>,
    /// Arguments of a `quorate` command to run on each new site, such as 'site set --voters 5'; repeatable
    #[arg(long, value_name = "COMMAND")]
    setup: Vec<String>,
    /// Also print the increase of the metrics of the leader and of the last host, by background task and route
    #[arg(long)]
    counters: bool,
}

impl SiteArgs {
    /// Must run before any thread starts.
    pub(crate) fn isolate(&self, dir: &Path) -> anyhow::Result<()> {
        self.warn_about_limits();
        hosts::isolate(&std::path::absolute(dir)?.join("site"))
    }

    fn needs_guests(&self) -> bool {
        self.phases.iter().any(|phase| *phase != Phase::Idle)
    }

    /// All namespaces share these limits, so the benchmark cannot raise them for itself.
    fn warn_about_limits(&self) {
        let hosts = self.hosts.iter().copied().max().map_or(0, usize::from);
        let failover_guests = if self.phases.contains(&Phase::HostLoss) { self.failover_guests } else { 0 };
        let guests = if self.needs_guests() { hosts * self.guests + failover_guests } else { 0 };
        let threads = hosts * THREADS_PER_HOST + guests * THREADS_PER_GUEST;
        for (name, needed) in [
            ("net.ipv4.neigh.default.gc_thresh3", 2 * hosts * hosts),
            ("fs.inotify.max_user_instances", 2 * hosts),
            ("kernel.pid_max", threads),
            ("kernel.threads-max", threads),
        ] {
            let text = std::fs::read_to_string(format!("/proc/sys/{}", name.replace('.', "/"))).unwrap_or_default();
            if let Some(limit) = text.trim().parse::<usize>().ok().filter(|limit| *limit < needed) {
                eprintln!("warning: {name} is {limit}, but this run may need {needed}; raise it with sysctl");
            }
        }
    }
}

pub(crate) async fn run(args: &SiteArgs) -> anyhow::Result<()> {
    let exe_directory = std::env::current_exe()?.with_file_name("");
    let binaries = std::path::absolute(args.binaries.as_ref().unwrap_or(&exe_directory))?;
    for program in ["hostd", "dwhd", "vmm", "quorate-netd", "quorate"] {
        ensure!(
            binaries.join(program).exists(),
            "{} has no {program}; build it, or use --binaries",
            binaries.display()
        );
    }
    if args.needs_guests() {
        ensure!(Path::new("/dev/kvm").exists(), "guests need /dev/kvm; use --phases idle");
        guests::build_kernel().context("cannot assemble the guests' kernel; is binutils installed?")?;
    }
    // The default is encryption, but not every kernel has WireGuard.
    let encrypt = Command::new("ip").args(["link", "add", "probe", "type", "wireguard"]).output()?.status.success();
    println!("binaries: {}; CPUs: {}", binaries.display(), std::thread::available_parallelism()?);
    println!("each host: hostd, dwhd and a mock watchdog; netd while it has guests; encrypted overlay: {encrypt}");
    println!("each guest: a VMM with 1 vCPU, {} MiB, a NIC, no disk, and a kernel that halts", guests::MEMORY_MIB);

    let mut results: BTreeMap<Phase, BTreeMap<u16, SiteUsage>> = BTreeMap::new();
    for size in &args.hosts {
        eprintln!("forming a site of {size} hosts");
        let mut hosts = Hosts::create_site(usize::from(*size), &binaries)?;
        // The default subnet has too few addresses, and the machine too few CPUs.
        hosts.run_cli(&format!("network create default --subnet 10.200.0.0/16 --encrypt {encrypt}"))?;
        hosts.run_cli("cluster set Default --cpu-overcommit 10000")?;
        args.setup.iter().try_for_each(|command| hosts.run_cli(command))?;
        for (phase, usage) in run_phases(args, &mut hosts).await? {
            results.entry(phase).or_default().insert(*size, usage);
        }
    }
    for (phase, by_size) in &results {
        let (title, mut sites) = (if *phase == Phase::Idle { "idle" } else { "with guests" }, by_size.values());
        let Some(smallest) = sites.next() else { continue };
        sites.for_each(|larger| report::print_growth(title, smallest, larger));
    }
    Ok(())
}

/// Returns the usage in the phases without a failure.
async fn run_phases(args: &SiteArgs, hosts: &mut Hosts) -> anyhow::Result<Vec<(Phase, SiteUsage)>> {
    let (timeout, mut results) = (Duration::from_secs(args.timeout_seconds), Vec::new());
    wait_until_hosts_are_up(hosts, timeout).await?;
    if args.phases.contains(&Phase::Idle) {
        results.push((Phase::Idle, measure(args, hosts, "idle").await?));
    }
    let mut guests = Guests::default();
    if args.needs_guests() {
        let names = hosts.all.iter().map(|host| host.name.as_str());
        guests.add(hosts, &Vec::from_iter(names.cycle().take(hosts.all.len() * args.guests)), timeout).await?;
    }
    if args.phases.contains(&Phase::Guests) {
        results.push((Phase::Guests, measure(args, hosts, &format!("{} guests on each", args.guests)).await?));
    }
    if args.phases.contains(&Phase::HostLoss) {
        power_loss::fail_one_host(hosts, &mut guests, args.failover_guests, timeout).await?;
    }
    if args.phases.contains(&Phase::ThirdLoss) {
        power_loss::fail_third_of_hosts(hosts, &guests, timeout).await?;
    }
    if args.phases.contains(&Phase::SiteLoss) {
        power_loss::fail_whole_site(hosts, &guests, timeout).await?;
    }
    Ok(results)
}

async fn measure(args: &SiteArgs, hosts: &Hosts, phase: &str) -> anyhow::Result<SiteUsage> {
    let title = format!("{} hosts, {phase}", hosts.all.len());
    eprintln!("{title}: warming up for {} s, then measuring for {} s", args.warm_up_seconds, args.seconds);
    tokio::time::sleep(Duration::from_secs(args.warm_up_seconds)).await;
    let roles_before = roles(hosts).await?;
    let mut scraped = Vec::new();
    for (index, (host, role)) in hosts.all.iter().zip(&roles_before).enumerate() {
        if args.counters && (*role == Role::Leader || index + 1 == hosts.all.len()) {
            scraped.push((host, role, report::scrape_counters(&host.client).await?));
        }
    }
    let sample = Sample::take(hosts).await?;
    tokio::time::sleep(Duration::from_secs(args.seconds)).await;
    let usage = sample.usage_until_now(hosts).await?;
    report::print_usage(&title, &usage);
    if !usage.hosts.iter().map(|host| &host.role).eq(&roles_before) {
        println!("warning: roles have changed during this phase, so the rows mix them");
    }
    for (host, role, before) in scraped {
        let after = report::scrape_counters(&host.client).await?;
        report::print_counters(&format!("{} ({role:?})", host.name), &before, &after);
    }
    Ok(usage)
}

/// The role of each host. All must have power.
async fn roles(hosts: &Hosts) -> anyhow::Result<Vec<Role>> {
    let mut roles = Vec::new();
    for host in &hosts.all {
        let status = host.client.call(routes::status()).await?;
        roles.push(status.member.with_context(|| format!("{} is no member", host.name))?.role);
    }
    Ok(roles)
}

/// Untyped, so that every release can be measured.
async fn list<R>(client: &Client, request: Request<R, SearchQuery>) -> anyhow::Result<Vec<Value>> {
    let query = SearchQuery { consistency: Some(Consistency::Linearizable), ..SearchQuery::default() };
    Ok(client.call(request.query(&query).decode_as::<List<Value>>()).await?.items)
}

async fn wait_until_hosts_are_up(hosts: &Hosts, timeout: Duration) -> anyhow::Result<()> {
    let count_up = async || {
        // The request fails during an election.
        let listed_hosts = list(hosts.client()?, routes::hosts_list()).await.unwrap_or_default();
        Ok(listed_hosts.iter().filter(|host| host["status"] == "Up").count())
    };
    wait_for_all("hosts are up", hosts.all.len(), timeout, count_up).await
}

/// Polls until `count` reaches `total`.
async fn wait_for_all(
    description: &'static str,
    total: usize,
    timeout: Duration,
    mut count: impl AsyncFnMut() -> anyhow::Result<usize>,
) -> anyhow::Result<()> {
    let (began, mut progress) = (Instant::now(), Progress::new(description, total));
    loop {
        let done = count().await?;
        if done == total {
            return Ok(());
        }
        let timeout_s = timeout.as_secs();
        ensure!(
            began.elapsed() < timeout,
            "only {done} of {total} {description} after {timeout_s} s; see the logs in the data directory"
        );
        progress.report(done);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Prints the progress of long work at intervals.
struct Progress {
    description: &'static str,
    total: usize,
    printed_at: Instant,
}

impl Progress {
    fn new(description: &'static str, total: usize) -> Progress {
        Progress { description, total, printed_at: Instant::now() }
    }

    fn report(&mut self, done: usize) {
        if self.printed_at.elapsed() >= PROGRESS_INTERVAL {
            eprintln!("  {done} of {} {}", self.total, self.description);
            self.printed_at = Instant::now();
        }
    }
}
