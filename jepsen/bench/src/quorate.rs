//! A site of three hostd, driven by its API over TLS as any client would.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use hostd_api::IDEMPOTENCY_KEY_HEADER;
use hostd_api::event::SSE_EVENT;
use hostd_api::routes;
use hostd_api::site::{InitRequest, JoinRequest};
use hostd_api::spec::VmSpecBody;
use hostd_api::token::TokenCreate;
use hostd_api::vm::VmCreate;
use hostd_client::client::sse::SseParser;
use hostd_client::client::{Client, Options};
use reqwest::Certificate;
use serde_json::json;
use statemachine::state::{RunStrategy, TokenPurpose};
use tokio::sync::mpsc;
use tonic::codegen::http::header::{AUTHORIZATION, CONTENT_TYPE};
use tonic::codegen::http::{HeaderValue, Request};
use uuid::Uuid;

use super::http2::Connections;
use super::process::Process;
use super::site::{MEMBERS, TARGET_VM_COUNT, WATCH_BUFFER_EVENTS};

/// Index of a host that joins later.
pub const JOINING_MEMBER: usize = MEMBERS;
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
pub(crate) const TESTSITE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tools/tests/testsite.py");
const DAY_MS: u64 = 24 * 3_600_000;

pub struct Quorate {
    pub members: Vec<Process>,
    dir: PathBuf,
    http: reqwest::Client,
    connections: Connections,
    authorization: HeaderValue,
    token: String,
    settings: String,
}

fn url(member: usize) -> String {
    format!("https://127.0.0.{}:17443", member + 1)
}

fn home(dir: &Path, member: usize) -> PathBuf {
    dir.join(format!("host{}", member + 1))
}

/// Shorter than the default, because hostd limits the length of this path.
fn run_dir(dir: &Path, member: usize) -> PathBuf {
    dir.join(format!("run{}", member + 1))
}

pub(crate) fn testsite(subcommand: &str, home: &Path, arguments: &[String]) -> anyhow::Result<Command> {
    let mut programs = std::env::current_exe().context("find this program")?;
    programs.pop();
    let mut command = Command::new(TESTSITE);
    command.arg(subcommand).arg(home).args(arguments).env("QUORATE_PROGRAMS", programs);
    // Measurements use the production timers.
    command.env("QUORATE_TEST_TIME_SCALE", "1");
    Ok(command)
}

pub(crate) fn run(mut command: Command) -> anyhow::Result<()> {
    let output = command.output().with_context(|| format!("run {}", command.get_program().display()))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn start_member(home: &Path) -> anyhow::Result<Process> {
    Process::start(testsite("run", home, &[std::process::id().to_string()])?, &home.join("log"))
}

/// A snapshot that a host has logged.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotInfo {
    pub bytes: u64,
    pub duration: Duration,
}

impl SnapshotInfo {
    fn parse(line: &str) -> Option<SnapshotInfo> {
        let (_, fields) = line.split_once("wrote a snapshot of the state")?;
        let field = |name: &str| {
            fields.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('=')?.parse::<u64>().ok())
        };
        Some(SnapshotInfo { bytes: field("bytes")?, duration: Duration::from_millis(field("took_ms")?) })
    }
}

/// Configures and starts a member, and blocks until it responds.
fn create_member(dir: &Path, member: usize, settings: &str) -> anyhow::Result<Process> {
    let (home, address) = (home(dir, member), format!("127.0.0.{}:17443", member + 1));
    let run_dir = run_dir(dir, member);
    let settings = format!("run_dir = {run_dir:?}\nallowed_paths = ['/srv']\nreserved_memory_mib = 512\n{settings}");
    run(testsite("configure", &home, &[address, settings])?)?;
    let process = start_member(&home)?;
    run(testsite("wait", &home, &[process.id().to_string()])?)?;
    Ok(process)
}

fn client(dir: &Path, member: usize) -> anyhow::Result<Client> {
    Ok(Client::new(&Options::Socket(run_dir(dir, member).join("hostd.sock")))?)
}

/// Polls until the condition holds.
async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) -> anyhow::Result<()> {
    let deadline = tokio::time::Instant::now() + READY_TIMEOUT;
    while !condition().await {
        if tokio::time::Instant::now() > deadline {
            bail!(
                "timed out waiting until {what} after {} s; see the logs in the data directory",
                READY_TIMEOUT.as_secs()
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

impl Quorate {
    pub async fn start(dir: &Path) -> anyhow::Result<Quorate> {
        Quorate::start_with(dir, "").await
    }

    /// With more lines in each `hostd.toml`.
    pub async fn start_with(dir: &Path, settings: &str) -> anyhow::Result<Quorate> {
        let mut members = Vec::new();
        for member in 0..MEMBERS {
            members.push(create_member(dir, member, settings)?);
        }
        let first_client = client(dir, 0)?;
        first_client.call(routes::init(&InitRequest { name: "bench".to_owned() })).await?;
        for member in 1..MEMBERS {
            let request = TokenCreate { purpose: TokenPurpose::Join, ttl_ms: DAY_MS, note: String::new() };
            let token = first_client.call(routes::tokens_create(&request)).await?.token;
            client(dir, member)?.join(&JoinRequest { token }).await?;
        }
        let all_hosts_vote = async || {
            let status = first_client.call(routes::status()).await.ok().and_then(|status| status.member);
            status.is_some_and(|member| member.voters.len() == MEMBERS)
        };
        wait_until("all hosts vote", all_hosts_vote).await?;
        for subject in 0..TARGET_VM_COUNT {
            let spec = VmSpecBody {
                kernel: Some("/srv/vmlinuz".to_owned()),
                memory_mib: Some(64),
                vcpus: Some(1),
                ..VmSpecBody::default()
            };
            let name = format!("vm{subject}");
            first_client
                .call(routes::vms_create(&VmCreate {
                    name,
                    cluster: None,
                    run_strategy: RunStrategy::Halted,
                    spec,
                    scheduling: None,
                    id: None,
                }))
                .await?;
        }
        let request = TokenCreate { purpose: TokenPurpose::Admin, ttl_ms: DAY_MS, note: String::new() };
        let token = first_client.call(routes::tokens_create(&request)).await?.token.expose().to_owned();
        std::fs::write(dir.join("token"), &token)?;
        let ca = std::fs::read(dir.join("host1/data/identity/ca.pem")).context("read the CA")?;
        let builder = reqwest::Client::builder().no_proxy();
        let http = builder.timeout(Duration::from_secs(10)).tls_certs_only([Certificate::from_pem(&ca)?]).build()?;
        let (connections, authorization) = (Connections::new(url, &ca)?, format!("Bearer {token}").parse()?);
        let (dir, settings) = (dir.to_owned(), settings.to_owned());
        Ok(Quorate { members, dir, http, connections, authorization, token, settings })
    }

    pub async fn commit(&self, client: usize, payload: &str) -> anyhow::Result<()> {
        let request = Request::patch(format!("/v1/vms/vm{}", client % TARGET_VM_COUNT))
            .header(AUTHORIZATION, &self.authorization)
            .header(CONTENT_TYPE, "application/json")
            .header(IDEMPOTENCY_KEY_HEADER, Uuid::new_v4().to_string());
        self.connections.send(client, request.body(json!({"spec": {"cmdline": payload}}).to_string())?).await
    }

    /// Defines a stopped VM with this many bytes of user data.
    pub async fn define_vm(&self, number: usize, user_data: usize) -> anyhow::Result<()> {
        let name = format!("vm{number}");
        let first_boot =
            json!({"host_name": name, "user_data": format!("#cloud-config\n{:#<user_data$}", "")[..user_data]});
        let spec = json!({"kernel": "/srv/vmlinuz", "memory_mib": 64, "vcpus": 1, "first_boot": first_boot});
        let request = self
            .http
            .post(format!("{}/v1/vms", url(number % MEMBERS)))
            .bearer_auth(&self.token)
            .header(IDEMPOTENCY_KEY_HEADER, Uuid::new_v4().to_string())
            .json(&json!({"name": name, "run_strategy": "Halted", "spec": spec}));
        let reply = request.send().await?;
        if !reply.status().is_success() {
            bail!("{}: {}", reply.status(), reply.text().await?);
        }
        reply.bytes().await?;
        Ok(())
    }

    /// The snapshots that a member has written, according to its log file.
    pub fn snapshots(&self, member: usize) -> anyhow::Result<Vec<SnapshotInfo>> {
        let log = std::fs::read_to_string(home(&self.dir, member).join("log"))?;
        Ok(log.lines().filter_map(SnapshotInfo::parse).collect())
    }

    pub async fn read(&self, client: usize) -> anyhow::Result<()> {
        let request = Request::get(format!("/v1/vms/vm{}?consistency=linearizable", client % TARGET_VM_COUNT));
        self.connections.send(client, request.header(AUTHORIZATION, &self.authorization).body(String::new())?).await
    }

    /// An HTTP client, a token and the members' URLs, for an independent client.
    pub fn client_settings(&self) -> anyhow::Result<(reqwest::Client, String, Vec<String>)> {
        let ca = Certificate::from_pem(&std::fs::read(self.dir.join("host1/data/identity/ca.pem"))?)?;
        let builder = reqwest::Client::builder().no_proxy();
        Ok((builder.tls_certs_only([ca]).build()?, self.token.clone(), (0..MEMBERS).map(url).collect()))
    }

    /// Extracts only the payload of each event, as the etcd watchers do.
    pub async fn watch(&self, watcher: usize) -> anyhow::Result<mpsc::Receiver<String>> {
        let (http, token, urls) = self.client_settings()?;
        let address = format!("{}/v1/events?kind=VmSpecChanged", urls[watcher % MEMBERS]);
        let mut response = http.get(address).bearer_auth(token).send().await?.error_for_status()?;
        let (sender, receiver) = mpsc::channel(WATCH_BUFFER_EVENTS);
        tokio::spawn(async move {
            let (mut parser, mut events) = (SseParser::default(), Vec::new());
            while let Ok(Some(chunk)) = response.chunk().await {
                if parser.push(&chunk, &mut events).is_err() {
                    return;
                }
                for event in events.drain(..).filter(|event| event.name == SSE_EVENT) {
                    let payload = event.data.split_once("\"cmdline\":\"").and_then(|(_, rest)| rest.split('"').next());
                    if sender.send(payload.unwrap_or_default().to_owned()).await.is_err() {
                        return;
                    }
                }
            }
        });
        Ok(receiver)
    }

    pub async fn leader(&self) -> anyhow::Result<usize> {
        for member in 0..MEMBERS {
            let Ok(status) = client(&self.dir, member)?.call(routes::status()).await else { continue };
            let name = status.member.and_then(|member| member.leader_name);
            let number = name.as_deref().and_then(|name| name.strip_prefix("host")).and_then(|it| it.parse().ok());
            if let Some(number) = number.filter(|number: &usize| (1..=MEMBERS).contains(number)) {
                return Ok(number - 1);
            }
        }
        bail!("no member reports a leader")
    }

    /// Joins a fourth host without waiting for it to catch up.
    pub async fn join_new_member(&mut self) -> anyhow::Result<()> {
        self.members.push(create_member(&self.dir, JOINING_MEMBER, &self.settings)?);
        let request = TokenCreate { purpose: TokenPurpose::Join, ttl_ms: DAY_MS, note: String::new() };
        let token = client(&self.dir, 0)?.call(routes::tokens_create(&request)).await?.token;
        client(&self.dir, JOINING_MEMBER)?.join(&JoinRequest { token }).await?;
        Ok(())
    }

    /// The seq up to which a member has applied the log.
    pub async fn applied_seq(&self, member: usize) -> anyhow::Result<u64> {
        let status = client(&self.dir, member)?.call(routes::status()).await?;
        Ok(status.member.map_or(0, |member| member.applied_seq.0))
    }

    pub async fn restart(&mut self, member: usize) -> anyhow::Result<()> {
        self.members[member] = start_member(&home(&self.dir, member))?;
        let client = client(&self.dir, member)?;
        let has_leader = async || {
            let status = client.call(routes::status()).await.ok().and_then(|status| status.member);
            status.is_some_and(|member| member.leader.is_some())
        };
        wait_until("hostd responds", has_leader).await
    }
}
