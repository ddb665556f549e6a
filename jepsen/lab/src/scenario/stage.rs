//! The scenario harness: a fresh lab, commands on hosts, fault injection, witnesses and polling.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::future::try_join_all;
use serde::Deserialize;
use serde_json::Value;

use super::ScenarioOptions;
use super::guest::Guest;
use super::memory::MAX_OVERHEAD_MIB;
use crate::control::{self, LinkChange, PowerAction, Request};
use crate::image::run;
use crate::paths::LabDir;
use crate::state::{HostId, LabConfig, System};
use crate::{clock, lifecycle, machine};

/// Voters in a site with enough hosts.
const VOTER_COUNT: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A Debian host can take two minutes beside others. A boot that takes this long has been stopped by the emulator.
const BOOT_TIMEOUT_S: u64 = 240;
/// For hostd to start, and for hosts to see each other.
const READY_TIMEOUT: Duration = Duration::from_secs(180);
/// All hosts at once; three that run Debian take 130 to 200 s on two cores, and a mixed lab has four.
const FIRST_BOOT_TIMEOUT_S: u64 = 900;
/// Three emulated hosts that install the package at once can take over 90 s on two cores.
const COMMAND_TIMEOUT_S: u64 = 240;
const TRANSIENT_ERROR_RETRIES: u32 = 3;
const MAX_BOOT_ATTEMPTS: u32 = 3;
/// The kernel prints one of these when software requests a reboot.
const REBOOT_REQUEST_MARKERS: [&str; 2] = ["reboot: Restarting system", "sysrq:"];

/// What a program in a host printed, and its exit code.
pub(crate) struct CommandOutput {
    pub code: i64,
    pub stdout: String,
    pub stderr: String,
}

/// A line of a guest's console by the lab's clock.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct ConsoleLine {
    pub t_ns: u64,
    pub vm: String,
    pub line: String,
}

/// A write to a shared disk by the lab's clock.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct DiskWrite {
    pub t_ns: u64,
    pub host: u8,
    #[serde(default)]
    #[serde(rename = "head")]
    pub data_prefix: String,
}

impl DiskWrite {
    /// The guest's stamp `epoch=7 boot=1a2b3c4d n=12`, if this write is one.
    pub(crate) fn epoch_boot_and_counter(&self) -> Option<(u64, &str, u64)> {
        let fields: BTreeMap<&str, &str> =
            self.data_prefix.split_whitespace().filter_map(|word| word.split_once('=')).collect();
        Some((
            fields.get("epoch")?.parse().ok()?,
            fields.get("boot")?,
            fields.get("n")?.trim_end_matches('.').parse().ok()?,
        ))
    }
}

pub(crate) struct ScenarioContext {
    pub dir: LabDir,
    hosts: u8,
    /// Of each host.
    pub cpus: u32,
    started: Instant,
    /// Print each command and its output.
    pub echo_commands: bool,
    /// The largest VMM memory overhead measured so far, in MiB.
    max_vmm_overhead_mib: Cell<Option<f64>>,
    /// The hosts are one cluster.
    is_formed: Cell<bool>,
    /// The cluster has the network `default`, or gets it when it is formed.
    has_network: Cell<bool>,
}

impl ScenarioContext {
    pub(crate) fn record_vmm_overhead(&self, overhead_mib: f64) {
        let max_overhead_mib =
            self.max_vmm_overhead_mib.get().map_or(overhead_mib, |max_overhead_mib| max_overhead_mib.max(overhead_mib));
        self.max_vmm_overhead_mib.set(Some(max_overhead_mib));
    }

    /// Checks the memory overhead limit. Runs after every scenario.
    pub(crate) async fn check_vmm_overhead(&self) -> Result<()> {
        for host in self.hosts().filter(|_| self.is_formed.get()) {
            // The scenario may have left the host powered off or paused.
            let Ok(listing) = self.quorate_json(host, &["vm", "list"]).await else { continue };
            for vm in listing["items"].as_array().context("`vm list` lists nothing")? {
                if vm["status"] == "Up" && vm["host_name"] == host.to_string() {
                    let name = vm["name"].as_str().context("a VM without a name")?;
                    Guest::lookup(self, host, name).await?.measure_vmm_overhead(self, host).await?;
                }
            }
        }
        let Some(max_overhead_mib) = self.max_vmm_overhead_mib.get() else { return Ok(()) };
        println!("\nlargest VMM memory overhead: {max_overhead_mib:.2} MiB, limit {MAX_OVERHEAD_MIB} MiB");
        ensure!(max_overhead_mib <= MAX_OVERHEAD_MIB, "a vmm has {max_overhead_mib:.2} MiB beyond guest RAM");
        Ok(())
    }

    /// Brings a fresh lab up.
    pub(crate) async fn start(
        dir: &LabDir,
        hosts: u8,
        cpus: u32,
        memory_mib: u32,
        numa_nodes: u32,
        system: System,
        options: &ScenarioOptions,
    ) -> Result<ScenarioContext> {
        let config = LabConfig {
            hosts,
            system,
            accelerator: options.accel.resolve()?,
            memory_mib,
            cpus,
            numa_nodes,
            ignore_flush: options.ignore_flush,
            netns: format!("quorate-lab-{}", dir.path_hash()),
        };
        let stage = ScenarioContext {
            dir: dir.clone(),
            hosts,
            cpus,
            started: Instant::now(),
            echo_commands: true,
            max_vmm_overhead_mib: Cell::new(None),
            is_formed: Cell::new(false),
            has_network: Cell::new(false),
        };
        if !options.reuse {
            lifecycle::up(dir, config, &lifecycle::binaries_directory()?, FIRST_BOOT_TIMEOUT_S).await?;
        }
        Ok(stage)
    }

    /// Deletes all VMs before the next scenario.
    pub(crate) async fn delete_all_vms(&self) -> Result<()> {
        let via = HostId(1);
        let listing = self.quorate_json(via, &["vm", "list"]).await?;
        for vm in listing["items"].as_array().context("`vm list` lists nothing")? {
            let name = vm["name"].as_str().context("a VM without a name")?;
            if vm["status"] != "Down" {
                self.quorate(via, &["vm", "stop", name, "--power-off", "--wait"]).await?;
            }
            self.quorate(via, &["vm", "delete", name]).await?;
        }
        Ok(())
    }

    /// Shuts the lab down. After a failure, first prints the end of each host's logs.
    pub(crate) async fn finish(self, result: Result<()>, keep: bool) -> Result<()> {
        if let Err(error) = &result {
            eprintln!("\nlab: the scenario failed: {error:#}");
            for host in self.hosts() {
                let log = std::fs::read_to_string(self.dir.serial_log(host)).unwrap_or_default();
                let tail: Vec<&str> = log.lines().rev().take(15).collect();
                eprintln!("--- last lines of {host}'s serial log");
                tail.iter().rev().for_each(|line| eprintln!("{line}"));
                let logs = "tail -n 20 /var/log/hostd.log /run/quorate/vm/*/vmm.log 2>/dev/null | cut -c1-300; \
                            journalctl -n 20 -o cat -u hostd 2>/dev/null; systemctl --failed --no-legend 2>/dev/null";
                match self.run(host, &["/bin/sh", "-c", logs]).await {
                    Ok(output) => eprint!("{}", output.stdout),
                    Err(error) => eprintln!("its logs cannot be read: {error:#}"),
                }
                let output = self.console_lines(host).unwrap_or_default();
                output.iter().rev().take(8).rev().for_each(|line| eprintln!("a guest | {}", line.line));
            }
        }
        if keep {
            println!("the lab stays up; `lab down` ends it");
        } else {
            lifecycle::down(&self.dir, false)?;
        }
        result
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = HostId> + use<> {
        (1..=self.hosts).map(HostId)
    }

    pub(crate) fn host_count(&self) -> usize {
        usize::from(self.hosts)
    }

    pub(crate) fn log_step(&self, text: &str) {
        println!("\n[{:6.1} s] {text}", self.started.elapsed().as_secs_f64());
    }

    async fn send(&self, request: Request) -> Result<Value> {
        control::request(&self.dir.control_socket(), &request, &mut |_| {}).await
    }

    /// Changes a host's power state, and waits for the boot after power-on. Power-cycles a host that the emulator hangs
    /// during boot (docs/development/lab.md).
    pub(crate) async fn power(&self, host: HostId, action: PowerAction) -> Result<()> {
        if !matches!(action, PowerAction::On | PowerAction::Reset) {
            self.send(Request::Power { host, action, wait_s: None }).await?;
            return Ok(());
        }
        let mut boot_result = self.send(Request::Power { host, action, wait_s: Some(BOOT_TIMEOUT_S) }).await;
        for _ in 1..MAX_BOOT_ATTEMPTS {
            let Err(error) = &boot_result else { break };
            println!("  {host} did not come up ({}); power-cycling it", first_line(error));
            self.send(Request::Power { host, action: PowerAction::Off, wait_s: None }).await?;
            boot_result =
                self.send(Request::Power { host, action: PowerAction::On, wait_s: Some(BOOT_TIMEOUT_S) }).await;
        }
        boot_result.map(drop)
    }

    /// Each host's boot ID, for [`Self::recover_hung_hosts`].
    pub(crate) async fn boot_ids(&self) -> Result<BTreeMap<HostId, String>> {
        let mut boots = BTreeMap::new();
        for host in self.hosts() {
            boots.insert(host, self.sh(host, "cat /proc/sys/kernel/random/boot_id").await?);
        }
        Ok(boots)
    }

    /// Power-cycles each host that the emulator hung. Also detects hosts that crashed and rebooted since `before`,
    /// which needs hosts without a watchdog, because a triple fault prints nothing. Returns whether there were any.
    pub(crate) async fn recover_hung_hosts(&self, previous_boots: Option<&BTreeMap<HostId, String>>) -> Result<bool> {
        let mut has_recovered_host = false;
        for host in self.hosts() {
            if let Ok(boot) = self.sh(host, "cat /proc/sys/kernel/random/boot_id").await {
                let log = std::fs::read_to_string(self.dir.serial_log(host)).unwrap_or_default();
                let was_requested = REBOOT_REQUEST_MARKERS.iter().any(|marker| log.contains(marker));
                if !was_requested
                    && previous_boots.is_some_and(|previous_boots| {
                        previous_boots.get(&host).is_some_and(|previous_boot| *previous_boot != boot)
                    })
                {
                    has_recovered_host = true;
                    println!("  {host} crashed in the emulator and rebooted");
                    self.wait_for_hostd(host).await?;
                }
                continue;
            }
            has_recovered_host = true;
            println!("  the emulator hung {host}; power-cycling it");
            self.power(host, PowerAction::Off).await?;
            self.power(host, PowerAction::On).await?;
            self.wait_for_hostd(host).await?;
        }
        Ok(has_recovered_host)
    }

    pub(crate) async fn change_link(&self, host: HostId, change: LinkChange) -> Result<()> {
        self.send(Request::Net { host, change }).await?;
        Ok(())
    }

    pub(crate) async fn hang_disk(&self, host: HostId, export: &str, hang: bool) -> Result<()> {
        self.send(Request::Disk { host, export: export.to_owned(), hang }).await?;
        Ok(())
    }

    /// Copies a file into a host.
    pub(crate) async fn push(&self, host: HostId, from: &Path, to: &str) -> Result<()> {
        let source = from.display().to_string();
        self.send(Request::Push { host, source, destination: to.to_owned() }).await?;
        Ok(())
    }

    /// Runs a program in a host.
    pub(crate) async fn run(&self, host: HostId, argv: &[&str]) -> Result<CommandOutput> {
        self.run_with_timeout(host, argv, COMMAND_TIMEOUT_S).await
    }

    pub(crate) async fn run_with_timeout(&self, host: HostId, argv: &[&str], timeout_s: u64) -> Result<CommandOutput> {
        let argv: Vec<String> = argv.iter().map(|word| (*word).to_owned()).collect();
        let command_line = argv.join(" ");
        let response = self.send(Request::Exec { host, argv, input: String::new(), timeout_s }).await;
        let response = response.with_context(|| format!("run on {host}: {command_line}"))?;
        let text = |field: &str| -> Result<String> {
            let bytes = BASE64.decode(response[field].as_str().unwrap_or_default())?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        Ok(CommandOutput {
            code: response["exit_code"].as_i64().context("no exit code")?,
            stdout: text("stdout")?,
            stderr: text("stderr")?,
        })
    }

    /// Runs a line of shell in a host, which must succeed.
    pub(crate) async fn sh(&self, host: HostId, line: &str) -> Result<String> {
        let output = self.run(host, &["/bin/sh", "-c", line]).await?;
        if output.code != 0 {
            bail!("{line:?} on {host} exited with {}: {}{}", output.code, output.stdout, output.stderr);
        }
        Ok(output.stdout)
    }

    /// Runs `quorate` on a host and prints the command and its output. The command may fail.
    pub(crate) async fn try_quorate(&self, host: HostId, arguments: &[&str]) -> Result<CommandOutput> {
        let output = self.try_quorate_quietly(host, arguments).await?;
        if self.echo_commands {
            println!("{host}# quorate {}", quote_for_shell(arguments));
            output.stdout.lines().chain(output.stderr.lines()).for_each(|line| println!("  {line}"));
        }
        Ok(output)
    }

    /// Like [`Self::try_quorate`], without printing.
    pub(crate) async fn try_quorate_quietly(&self, host: HostId, arguments: &[&str]) -> Result<CommandOutput> {
        let argv: Vec<&str> = std::iter::once("/usr/bin/quorate").chain(arguments.iter().copied()).collect();
        self.run(host, &argv).await
    }

    /// Like [`Self::try_quorate`], but requires success and returns stdout.
    pub(crate) async fn quorate(&self, host: HostId, arguments: &[&str]) -> Result<String> {
        let mut output = self.try_quorate(host, arguments).await?;
        // A starved host can miss the leader's probe before a start, or cause an election. Both change nothing.
        let transient_errors = ["does not respond at its address", "has no leader now"];
        for _ in 0..TRANSIENT_ERROR_RETRIES {
            if output.code == 0 || !transient_errors.iter().any(|error| output.stderr.contains(error)) {
                break;
            }
            output = self.try_quorate(host, arguments).await?;
        }
        if output.code != 0 {
            bail!("`quorate {}` on {host} exited with {}: {}", arguments.join(" "), output.code, output.stderr.trim());
        }
        Ok(output.stdout)
    }

    /// Runs `quorate -o json` quietly and parses the output.
    pub(crate) async fn quorate_json(&self, host: HostId, arguments: &[&str]) -> Result<Value> {
        let argv: Vec<&str> = ["/usr/bin/quorate", "-o", "json"].into_iter().chain(arguments.iter().copied()).collect();
        let output = self.run(host, &argv).await?;
        if output.code != 0 {
            bail!("`quorate {}` on {host} exited with {}: {}", arguments.join(" "), output.code, output.stderr.trim());
        }
        serde_json::from_str(&output.stdout)
            .with_context(|| format!("`quorate {}` printed no JSON", arguments.join(" ")))
    }

    /// Polls until there is a value. Errors are retried until the deadline.
    pub(crate) async fn wait_until<T>(
        &self,
        what: &str,
        timeout: Duration,
        mut poll: impl AsyncFnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        let started = Instant::now();
        loop {
            let poll_started = Instant::now();
            let last_error = match poll().await {
                Ok(Some(value)) => return Ok(value),
                Ok(None) => None,
                Err(error) => Some(error),
            };
            if let Some(host) = self.hosts().find(|host| machine::emulator_crashed(&self.dir, *host)) {
                bail!("{what}: the emulator of {host} crashed (docs/development/lab.md, Limits of the emulator)");
            }
            if started.elapsed() > timeout {
                let cause = last_error.map(|error| format!(" ({error:#})")).unwrap_or_default();
                bail!("{what}: timed out after {:.0} s{cause}", timeout.as_secs_f64());
            }
            // A poll that only reads a witness file is cheap, and its caller may have to react quickly.
            let delay = clock::poll_delay(started.elapsed()).min(2 * poll_started.elapsed()).max(POLL_INTERVAL);
            tokio::time::sleep(delay).await;
        }
    }

    /// Waits until hostd responds on this host.
    pub(crate) async fn wait_for_hostd(&self, host: HostId) -> Result<()> {
        let what = format!("hostd on {host} responds");
        self.wait_until(&what, READY_TIMEOUT, async || self.quorate_json(host, &["status"]).await.map(Some)).await?;
        Ok(())
    }

    /// Gives each host its watchdog, now and at every boot.
    pub(crate) async fn enable_watchdogs(&self) -> Result<()> {
        let start = "touch /var/lib/quorate/watched; service quorate-watchdog start; service hostd restart";
        try_join_all(self.hosts().map(|host| self.sh(host, start))).await.map(drop)
    }

    /// Lets the cluster of small hosts have the network `default`. Other scenarios go without it, because loading its
    /// kernel modules takes seconds.
    pub(crate) async fn enable_network(&self) -> Result<()> {
        if self.has_network.replace(true) {
            return Ok(());
        }
        let load = "touch /var/lib/quorate/has-network && /sbin/load-network-modules";
        try_join_all(self.hosts().map(|host| self.sh(host, load))).await?;
        // An earlier scenario in this lab may have formed the cluster.
        if self.is_formed.get() {
            self.quorate(HostId(1), &["network", "create", "default"]).await?;
        }
        Ok(())
    }

    /// Forms the cluster: `init` on the first host, one token and one `join` for each other. Seconds each join took.
    pub(crate) async fn form_cluster(&self) -> Result<Vec<f64>> {
        try_join_all(self.hosts().map(|host| self.wait_for_hostd(host))).await?;
        if self.is_formed.replace(true) {
            return Ok(Vec::new());
        }
        let first_host = HostId(1);
        let network: &[&str] = if self.has_network.get() { &[] } else { &["--no-network"] };
        self.quorate(first_host, &[&["init", "--no-wait"][..], network].concat()).await?;
        let mut join_seconds = Vec::new();
        for host in self.hosts().skip(1) {
            let token = self.new_token(first_host).await?;
            join_seconds.push(self.join(host, &token).await?);
        }
        // A second host does not vote, because two voters tolerate no more failures than one.
        self.wait_for_voters(if self.host_count() < VOTER_COUNT { 1 } else { VOTER_COUNT }).await?;
        Ok(join_seconds)
    }

    /// Returns the duration in seconds.
    pub(crate) async fn join(&self, host: HostId, token: &str) -> Result<f64> {
        let started = Instant::now();
        let joined = self.try_quorate(host, &["join", token, "--no-wait"]).await?;
        // On a slow machine the CLI times out while the join continues.
        if joined.stderr.contains("the request timed out") {
            let is_member = async || Ok(self.quorate_json(host, &["host", "list"]).await.ok().map(drop));
            self.wait_until(&format!("{host} has joined"), Duration::from_secs(120), is_member).await?;
        } else {
            ensure!(joined.code == 0, "{host} cannot join: {}", joined.stderr.trim());
        }
        Ok(started.elapsed().as_secs_f64())
    }

    /// Also waits until the leader sees all hosts as up.
    pub(crate) async fn form_ready_cluster(&self) -> Result<()> {
        self.form_cluster().await?;
        self.wait_until_hosts_up().await
    }

    /// Persisted on the host's disk, where they override the image's.
    pub(crate) async fn set_timers(&self, host: HostId, timers: [(&str, u32); 3]) -> Result<()> {
        let edits = timers.map(|(name, ms)| format!("-e 's/^{name} = .*/{name} = {ms}/'")).join(" ");
        let file = "/etc/quorate/hostd.toml";
        let script = format!("sed -i {edits} {file} && cp {file} /var/lib/quorate/ && service hostd restart");
        self.sh(host, &script).await?;
        self.wait_for_hostd(host).await
    }

    /// A fresh join token, as `quorate token create` prints it on its own line.
    pub(crate) async fn new_token(&self, host: HostId) -> Result<String> {
        let output = self.quorate(host, &["token", "create", "--ttl", "3h"]).await?;
        let token = output.split_whitespace().find(|word| word.starts_with("qrt1."));
        token.map(str::to_owned).context("`quorate token create` printed no token")
    }

    pub(crate) async fn wait_for_voters(&self, voters: usize) -> Result<()> {
        let what = format!("{voters} hosts vote");
        self.wait_until(&what, READY_TIMEOUT, async || {
            let status = self.quorate_json(HostId(1), &["status"]).await?;
            Ok((status["member"]["voters"].as_array().map_or(0, Vec::len) == voters).then_some(()))
        })
        .await
    }

    /// Waits until the leader sees all hosts as up.
    pub(crate) async fn wait_until_hosts_up(&self) -> Result<()> {
        self.wait_until("all hosts are up", READY_TIMEOUT, async || {
            let listing = self.quorate_json(HostId(1), &["host", "list"]).await?;
            let hosts = listing["items"].as_array().context("`host list` lists nothing")?;
            Ok(hosts.iter().all(|host| host["status"] == "Up").then_some(()))
        })
        .await
    }

    /// The leader according to the given host.
    pub(crate) async fn leader(&self, via: HostId) -> Result<HostId> {
        self.wait_until("there is a leader", Duration::from_secs(30), async || {
            let status = self.quorate_json(via, &["status"]).await?;
            Ok(status["member"]["leader_name"].as_str().and_then(|name| name.parse().ok()))
        })
        .await
    }

    /// Console lines that came from guests of `host`.
    pub(crate) fn console_lines(&self, host: HostId) -> Result<Vec<ConsoleLine>> {
        read_json_lines(&self.dir.console_event_log(host))
    }

    /// Waits for a console line that holds `text`, at or after `since_ns` of the lab's clock.
    pub(crate) async fn wait_for_console(
        &self,
        host: HostId,
        text: &str,
        since_ns: u64,
        timeout: Duration,
    ) -> Result<ConsoleLine> {
        let what = format!("a guest on {host} prints {text:?}");
        self.wait_until(&what, timeout, async || {
            let lines = self.console_lines(host)?;
            Ok(lines
                .into_iter()
                .find(|line| line.t_ns >= since_ns && without_control_sequences(&line.line).contains(text)))
        })
        .await
    }

    /// Writes an image to a shared disk. Call it before any host has read the disk.
    pub(crate) fn fill_shared_disk(&self, export: &str, image: &Path) -> Result<()> {
        let files = [format!("if={}", image.display()), format!("of={}", self.dir.shared_disk(export).display())];
        run(Command::new("dd").args(["bs=1M", "conv=notrunc", "status=none"]).args(files)).map(drop)
    }

    /// Writes that reached a shared disk, guests' stamps with them.
    pub(crate) fn disk_writes(&self, export: &str) -> Result<Vec<DiskWrite>> {
        read_json_lines(&self.dir.disk_write_log(export))
    }

    /// The counter lines that a guest printed on `host` at or after `since_ns`.
    pub(crate) fn counter_samples(&self, host: HostId, vm: &str, since_ns: u64) -> Result<Vec<CounterSample>> {
        let lines = self.console_lines(host)?;
        Ok(lines
            .iter()
            .filter(|line| line.t_ns >= since_ns && line.vm == vm)
            .filter_map(CounterSample::parse)
            .collect())
    }

    pub(crate) fn now_ns(&self) -> u64 {
        clock::now_ns()
    }
}

/// Reads a witness file. A missing file is empty, and an incomplete last line is skipped.
pub(crate) fn read_json_lines<T: for<'a> Deserialize<'a>>(path: &Path) -> Result<Vec<T>> {
    let Ok(file) = std::fs::File::open(path) else { return Ok(Vec::new()) };
    let mut records = Vec::new();
    for line in BufReader::new(file).lines() {
        let line = line.with_context(|| format!("read {}", path.display()))?;
        if let Ok(record) = serde_json::from_str(&line) {
            records.push(record);
        }
    }
    Ok(records)
}

/// A parsed `counter boot=1a2b3c4d n=12 up=13.37` line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CounterSample {
    pub t_ns: u64,
    pub boot_id: String,
    pub value: u64,
}

impl CounterSample {
    pub(crate) fn parse(line: &ConsoleLine) -> Option<CounterSample> {
        let rest = line.line.trim().strip_prefix("counter ")?;
        let fields: BTreeMap<&str, &str> = rest.split(' ').filter_map(|word| word.split_once('=')).collect();
        Some(CounterSample {
            t_ns: line.t_ns,
            boot_id: (*fields.get("boot")?).to_owned(),
            value: fields.get("n")?.parse().ok()?,
        })
    }
}

/// The largest time between two counter lines that follow each other, in seconds, with its numbers.
pub(crate) fn largest_gap(counters: &[CounterSample]) -> Option<(f64, u64, u64)> {
    let gap = |pair: &[CounterSample]| ((pair[1].t_ns - pair[0].t_ns) as f64 / 1e9, pair[0].value, pair[1].value);
    counters.windows(2).map(gap).max_by(|a, b| a.0.total_cmp(&b.0))
}

/// The first line of an error. Lab errors append log excerpts.
pub(crate) fn first_line(error: &anyhow::Error) -> String {
    format!("{error:#}").lines().next().unwrap_or_default().to_owned()
}

/// SeaBIOS inserts cursor movements at points that depend on timing.
pub(crate) fn without_control_sequences(console: &str) -> String {
    let mut parts = console.split('\x1b');
    let mut text = parts.next().unwrap_or_default().to_owned();
    text.extend(parts.filter_map(|part| Some(part.split_once(|c: char| c.is_ascii_alphabetic())?.1)));
    text
}

fn quote_for_shell(words: &[&str]) -> String {
    let quoted = words.iter().map(|word| {
        let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./=:@,%+".contains(c));
        if is_plain { (*word).to_owned() } else { format!("'{word}'") }
    });
    quoted.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(t_s: u64, text: &str) -> ConsoleLine {
        ConsoleLine { t_ns: t_s * 1_000_000_000, vm: "v".to_owned(), line: text.to_owned() }
    }

    #[test]
    fn the_largest_gap_names_the_lines_around_it() {
        let lines = [
            line(1, "counter boot=ab n=1 up=1.0"),
            line(2, "counter boot=ab n=2 up=2.0\r"),
            line(3, "something else"),
            line(5, "counter boot=ab n=3 up=3.0"),
        ];
        let counters: Vec<CounterSample> = lines.iter().filter_map(CounterSample::parse).collect();
        assert_eq!(counters.len(), 3);
        assert_eq!(largest_gap(&counters), Some((3.0, 2, 3)));
    }

    #[test]
    fn commands_are_shown_as_one_would_type_them() {
        assert_eq!(
            quote_for_shell(&["vm", "create", "--cmdline", "console=ttyS0 quiet"]),
            "vm create --cmdline 'console=ttyS0 quiet'"
        );
    }
}
