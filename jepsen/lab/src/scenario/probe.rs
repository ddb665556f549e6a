//! A cluster client in the lab's network. It writes continuously through every host and prints the time, seq and value
//! of each acknowledged commit. `lab probe` is the process, and [`CommitProbe`] reads its output.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use hostd_api::IDEMPOTENCY_KEY_HEADER;
use hostd_api::write::WriteResponse;
use reqwest::Certificate;
use serde_json::json;
use uuid::Uuid;

use super::guest::KERNEL;
use super::stage::ScenarioContext;
use crate::state::{HostId, LabState};
use crate::{clock, net};

/// The shortest timeout of an attempt. Slow links add `LINK_CROSSINGS_PER_ATTEMPT` one-way delays.
const ATTEMPT_TIMEOUT_MS: u64 = 400;
const LINK_CROSSINGS_PER_ATTEMPT: u64 = 10;
/// The timeout without a recent commit. On a slow machine the short one would end every attempt in its TLS handshake.
const MAX_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two attempts through one host.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
/// The VM whose definition is changed to make commits.
const PROBE_VM: &str = "probe";

#[derive(Debug, clap::Args)]
pub(crate) struct ProbeOptions {
    /// Hosts to write through, as `https://10.77.0.1:7443`.
    #[arg(long = "server", required = true)]
    servers: Vec<String>,
    #[arg(long)]
    ca: PathBuf,
    #[arg(long)]
    token_file: PathBuf,
    #[arg(long)]
    attempt_ms: u64,
}

/// The process: one task a host, each printing the clock at every answered commit.
pub(crate) async fn run(options: ProbeOptions) -> Result<()> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let pem = std::fs::read(&options.ca).context("read the CA")?;
    let token = std::fs::read_to_string(&options.token_file).context("read the token")?;
    let builder = reqwest::Client::builder().no_proxy();
    let min_timeout = Duration::from_millis(options.attempt_ms);
    let http = builder.tls_certs_only([Certificate::from_pem(&pem)?]).build()?;
    // Makes the values unique per process, because a no-op write produces no batch.
    let run = clock::now_ns();
    let tasks = options.servers.into_iter().map(|server| {
        let (http, token) = (http.clone(), token.trim().to_owned());
        tokio::spawn(async move {
            let mut last_commit: Option<(Instant, Duration)> = None;
            for n in 0..u64::MAX {
                let recent = last_commit.filter(|(at, _)| at.elapsed() < MAX_ATTEMPT_TIMEOUT);
                let timeout = recent.map_or(MAX_ATTEMPT_TIMEOUT, |(_, latency)| {
                    (latency * 2).min(MAX_ATTEMPT_TIMEOUT).max(min_timeout)
                });
                let started = Instant::now();
                let cmdline = format!("n={n} run={run} by={server}");
                let attempt = http
                    .patch(format!("{server}/v1/vms/{PROBE_VM}"))
                    .timeout(timeout)
                    .bearer_auth(&token)
                    .header(IDEMPOTENCY_KEY_HEADER, Uuid::new_v4().to_string())
                    .json(&json!({"spec": {"cmdline": cmdline}}));
                if let Some(response) = attempt.send().await.ok().filter(|response| response.status().is_success())
                    && let Ok(WriteResponse { seq, .. }) = response.json().await
                {
                    println!("{} {seq} {cmdline}", clock::now_ns());
                    last_commit = Some((Instant::now(), started.elapsed()));
                }
                tokio::time::sleep(REQUEST_INTERVAL).await;
            }
        })
    });
    futures::future::join_all(tasks).await;
    Ok(())
}

/// A commit that was acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Commit {
    pub t_ns: u64,
    pub seq: u64,
    pub cmdline: String,
}

impl Commit {
    fn parse(line: &str) -> Option<Commit> {
        let mut words = line.trim().splitn(3, ' ');
        let (t_ns, seq) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(Commit { t_ns, seq, cmdline: words.next()?.to_owned() })
    }
}

/// A running probe, ended when dropped.
pub(crate) struct CommitProbe {
    child: Child,
    commits: Arc<Mutex<Vec<Commit>>>,
    reader: Option<JoinHandle<()>>,
}

/// The probe's credentials.
pub(crate) struct ApiCredentials {
    ca_file: PathBuf,
    token_file: PathBuf,
}

impl ApiCredentials {
    /// Defines the subject and gets a token.
    pub(crate) async fn create_with_probe_vm(stage: &ScenarioContext) -> Result<ApiCredentials> {
        let first_host = HostId(1);
        let define = ["vm", "create", PROBE_VM, "--vcpus", "1", "--memory", "64MiB", "--kernel", KERNEL];
        stage.quorate(first_host, &define).await?;
        ApiCredentials::fetch(stage, first_host).await
    }

    /// Creates a token and fetches the CA certificate.
    pub(crate) async fn fetch(stage: &ScenarioContext, via: HostId) -> Result<ApiCredentials> {
        let created = stage.quorate_json(via, &["token", "create", "--purpose", "admin", "--ttl", "3h"]).await?;
        let token = created["token"].as_str().context("no token was printed")?;
        let ca = stage.sh(via, "cat /var/lib/quorate/identity/ca.pem").await?;
        let (ca_file, token_file) = (stage.dir.root().join("probe-ca.pem"), stage.dir.root().join("probe-token"));
        std::fs::write(&ca_file, ca).context("keep the CA")?;
        std::fs::write(&token_file, token).context("keep the token")?;
        Ok(ApiCredentials { ca_file, token_file })
    }

    /// As programs of ours take it.
    fn arguments(&self, hosts: impl Iterator<Item = HostId>) -> Vec<String> {
        let files = [("--ca", &self.ca_file), ("--token-file", &self.token_file)];
        let files = files.into_iter().flat_map(|(option, file)| [option.to_owned(), file.display().to_string()]);
        let servers = hosts.flat_map(|host| ["--server".to_owned(), format!("https://{}:7443", host.address())]);
        files.chain(servers).collect()
    }

    /// Loads the site's history with `dwhd`, runs the queries, and prints the output.
    pub(crate) fn query_history(&self, stage: &ScenarioContext, hosts: &[HostId], queries: &[&str]) -> Result<()> {
        let state = LabState::load(&stage.dir)?.context("the lab is up")?;
        let program = crate::lifecycle::binaries_directory()?.join("dwhd").display().to_string();
        let database = stage.dir.root().join("history.db");
        let _ = std::fs::remove_file(&database);
        let run_dwhd = |arguments: &[&str]| -> Result<()> {
            let mut command = net::command_in_netns(&state.config.netns, &program);
            command.arg("--database").arg(format!("sqlite:{}", database.display()));
            let result =
                command.args(self.arguments(hosts.iter().copied())).args(arguments).output().context("start dwhd")?;
            println!("# dwhd {}", arguments.join(" "));
            String::from_utf8_lossy(&result.stdout).lines().for_each(|line| println!("  {line}"));
            ensure!(result.status.success(), "dwhd failed: {}", String::from_utf8_lossy(&result.stderr));
            Ok(())
        };
        run_dwhd(&["catchup"])?;
        run_dwhd(&["verify"])?;
        queries.iter().try_for_each(|query| run_dwhd(&["query", query]))
    }

    /// Starts writing through all hosts.
    pub(crate) fn start_probe(&self, stage: &ScenarioContext) -> Result<CommitProbe> {
        let state = LabState::load(&stage.dir)?.context("the lab is up")?;
        let program = std::env::current_exe().context("find this program")?;
        let mut command = net::command_in_netns(&state.config.netns, &program.display().to_string());
        let delay_ms = state.hosts.iter().map(|host| u64::from(host.link.delay_ms)).max().unwrap_or(0);
        let attempt_ms = ATTEMPT_TIMEOUT_MS + LINK_CROSSINGS_PER_ATTEMPT * delay_ms;
        command.arg("probe").arg("--attempt-ms").arg(attempt_ms.to_string()).args(self.arguments(stage.hosts()));
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().context("start the probe")?;
        let output = child.stdout.take().context("no pipe from the probe")?;
        let commits = Arc::new(Mutex::new(Vec::new()));
        let shared_commits = Arc::clone(&commits);
        let reader = std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if let (Some(commit), Ok(mut shared_commits)) = (Commit::parse(&line), shared_commits.lock()) {
                    shared_commits.push(commit);
                }
            }
        });
        Ok(CommitProbe { child, commits, reader: Some(reader) })
    }
}

impl CommitProbe {
    pub(crate) async fn start(stage: &ScenarioContext) -> Result<CommitProbe> {
        ApiCredentials::create_with_probe_vm(stage).await?.start_probe(stage)
    }

    /// First commit that was answered after `t_ns`. Answers are printed as they come, so they are in order of time
    /// up to the scheduling of this machine; the smallest counts.
    pub(crate) fn first_commit_after(&self, t_ns: u64) -> Option<u64> {
        let acknowledged = self.commits.lock().ok()?;
        acknowledged.iter().map(|commit| commit.t_ns).filter(|commit_ns| *commit_ns > t_ns).min()
    }

    /// The longest time without an answer between two moments.
    pub(crate) fn largest_gap_ns(&self, from_ns: u64, to_ns: u64) -> u64 {
        let mut times_ns = vec![from_ns, to_ns];
        if let Ok(acknowledged) = self.commits.lock() {
            times_ns
                .extend(acknowledged.iter().map(|commit| commit.t_ns).filter(|t_ns| (from_ns..to_ns).contains(t_ns)));
        }
        times_ns.sort_unstable();
        times_ns.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
    }

    pub(crate) fn commit_count(&self) -> usize {
        self.commits.lock().map_or(0, |acknowledged| acknowledged.len())
    }

    /// Stops the probe and returns all acknowledged commits.
    pub(crate) fn stop(mut self) -> Vec<Commit> {
        let _ = self.child.kill();
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
        self.commits.lock().map(|mut acknowledged| std::mem::take(&mut *acknowledged)).unwrap_or_default()
    }
}

impl Drop for CommitProbe {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
