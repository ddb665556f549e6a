//! A three-member etcd cluster, driven through its gRPC API over TLS. The few messages needed are declared by hand, to
//! avoid depending on a protobuf compiler.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tokio::sync::mpsc;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use super::http2::{self, Connections};
use super::process::Process;
use super::site::{MEMBERS, TARGET_VM_COUNT, WATCH_BUFFER_EVENTS};

const BINARY: &str = "/usr/bin/etcd";
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// `etcdserverpb.PutRequest`.
#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// `etcdserverpb.RangeRequest`: one key, linearizable by default.
#[derive(Clone, PartialEq, prost::Message)]
struct RangeRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

/// Any response whose fields are ignored.
#[derive(Clone, PartialEq, prost::Message)]
struct IgnoredResponse {}

/// `etcdserverpb.StatusRequest`.
#[derive(Clone, PartialEq, prost::Message)]
struct StatusRequest {}

/// `etcdserverpb.StatusResponse`: header.member_id is 1.2, leader is 4.
#[derive(Clone, PartialEq, prost::Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

/// `etcdserverpb.WatchRequest`, only the create variant.
#[derive(Clone, PartialEq, prost::Message)]
struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    create_request: Option<WatchCreateRequest>,
}

/// `etcdserverpb.WatchCreateRequest`: a half-open key range.
#[derive(Clone, PartialEq, prost::Message)]
struct WatchCreateRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    range_end: Vec<u8>,
}

/// `etcdserverpb.WatchResponse`.
#[derive(Clone, PartialEq, prost::Message)]
struct WatchResponse {
    #[prost(message, repeated, tag = "11")]
    events: Vec<WatchEvent>,
}

/// `mvccpb.Event`.
#[derive(Clone, PartialEq, prost::Message)]
struct WatchEvent {
    #[prost(message, optional, tag = "2")]
    kv: Option<KeyValue>,
}

/// `mvccpb.KeyValue`.
#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

/// `etcdserverpb.ResponseHeader`.
#[derive(Clone, PartialEq, prost::Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

pub struct Etcd {
    pub members: Vec<Process>,
    dir: PathBuf,
    connections: Connections,
    /// By member.
    endpoints: Vec<Endpoint>,
}

fn key(client: usize) -> Vec<u8> {
    format!("vm{}", client % TARGET_VM_COUNT).into_bytes()
}

fn client_url(member: usize) -> String {
    format!("https://127.0.0.{}:12379", member + 1)
}

fn peer_url(member: usize) -> String {
    format!("https://127.0.0.{}:12380", member + 1)
}

/// Creates a CA and one certificate for all members, because identities are irrelevant to the benchmark.
fn create_certificates(dir: &Path) -> anyhow::Result<String> {
    let mut ca = CertificateParams::new(Vec::<String>::new())?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca_key = KeyPair::generate()?;
    let ca_pem = ca.self_signed(&ca_key)?.pem();
    let names = (1..=MEMBERS).map(|number| format!("127.0.0.{number}"));
    let key = KeyPair::generate()?;
    let issued = CertificateParams::new(names.collect::<Vec<_>>())?.signed_by(&key, &Issuer::new(ca, ca_key))?;
    std::fs::write(dir.join("ca.pem"), &ca_pem)?;
    std::fs::write(dir.join("member.pem"), issued.pem())?;
    std::fs::write(dir.join("member.key"), key.serialize_pem())?;
    Ok(ca_pem)
}

fn start_member(dir: &Path, member: usize) -> anyhow::Result<Process> {
    let initial_cluster: Vec<String> = (0..MEMBERS).map(|member| format!("m{member}={}", peer_url(member))).collect();
    let mut command = Command::new(BINARY);
    command.args(["--name", &format!("m{member}"), "--initial-cluster", &initial_cluster.join(",")]);
    // Match Quorate: a heartbeat every 100 ms and an election after 0.6 to 1.2 s. etcd randomizes its timeout up to
    // twice this value.
    command.args(["--heartbeat-interval", "100", "--election-timeout", "600"]);
    command.args(["--initial-cluster-state", "new", "--initial-cluster-token", "bench", "--logger", "zap"]);
    command.args(["--listen-client-urls", &client_url(member), "--advertise-client-urls", &client_url(member)]);
    command.args(["--listen-peer-urls", &peer_url(member), "--initial-advertise-peer-urls", &peer_url(member)]);
    command.arg("--data-dir").arg(dir.join(format!("data{member}")));
    for (certificate, key) in [("--cert-file", "--key-file"), ("--peer-cert-file", "--peer-key-file")] {
        command.arg(certificate).arg(dir.join("member.pem")).arg(key).arg(dir.join("member.key"));
    }
    command.arg("--peer-trusted-ca-file").arg(dir.join("ca.pem")).arg("--peer-client-cert-auth");
    Process::start(command, &dir.join(format!("m{member}.log")))
}

/// Makes a unary gRPC call.
async fn call<Q, A>(channel: &Channel, path: &'static str, request: Q) -> anyhow::Result<A>
where
    Q: prost::Message + Send + Sync + 'static,
    A: prost::Message + Default + Send + Sync + 'static,
{
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await?;
    let codec: ProstCodec<Q, A> = ProstCodec::default();
    let response = grpc.unary(tonic::Request::new(request), PathAndQuery::from_static(path), codec).await?;
    Ok(response.into_inner())
}

impl Etcd {
    pub async fn start(dir: &Path) -> anyhow::Result<Etcd> {
        if !Path::new(BINARY).exists() {
            bail!("{BINARY} not found; run `apt-get install etcd-server`");
        }
        let ca = create_certificates(dir)?;
        let members = (0..MEMBERS).map(|member| start_member(dir, member)).collect::<anyhow::Result<Vec<_>>>()?;
        let connections = Connections::new(client_url, ca.as_bytes())?;
        // Watches are long-lived, so their endpoints have no timeout.
        let endpoints = (0..MEMBERS).map(|member| http2::endpoint(client_url(member), ca.as_bytes()));
        let site = Etcd { members, dir: dir.to_owned(), connections, endpoints: endpoints.collect::<Result<_, _>>()? };
        let deadline = tokio::time::Instant::now() + READY_TIMEOUT;
        while site.commit(0, "first").await.is_err() {
            if tokio::time::Instant::now() > deadline {
                bail!("etcd accepts no commits; see the logs in {}", dir.display());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        for subject in 0..TARGET_VM_COUNT {
            site.commit(subject, &"x".repeat(256)).await?;
        }
        Ok(site)
    }

    pub async fn commit(&self, client: usize, payload: &str) -> anyhow::Result<()> {
        let put = PutRequest { key: key(client), value: payload.as_bytes().to_vec() };
        call::<_, IgnoredResponse>(self.connections.channel_for(client), "/etcdserverpb.KV/Put", put).await?;
        Ok(())
    }

    pub async fn read(&self, client: usize) -> anyhow::Result<()> {
        let range = RangeRequest { key: key(client) };
        call::<_, IgnoredResponse>(self.connections.channel_for(client), "/etcdserverpb.KV/Range", range).await?;
        Ok(())
    }

    pub async fn watch(&self, watcher: usize) -> anyhow::Result<mpsc::Receiver<String>> {
        let create = WatchCreateRequest { key: b"vm".to_vec(), range_end: b"vn".to_vec() };
        let request = futures::stream::once(async { WatchRequest { create_request: Some(create) } });
        // The request stream must stay open for as long as the watch runs.
        let request = futures::StreamExt::chain(request, futures::stream::pending());
        // Use a separate connection, as each Quorate watcher does.
        let endpoint = self.endpoints.get(watcher % MEMBERS).context("no such member")?;
        let mut grpc = Grpc::new(endpoint.connect().await?);
        grpc.ready().await?;
        let codec: ProstCodec<WatchRequest, WatchResponse> = ProstCodec::default();
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let mut responses = grpc.streaming(tonic::Request::new(request), path, codec).await?.into_inner();
        responses.message().await?.context("the watch ended at once")?;
        let (sender, receiver) = mpsc::channel(WATCH_BUFFER_EVENTS);
        tokio::spawn(async move {
            while let Ok(Some(response)) = responses.message().await {
                for pair in response.events.into_iter().filter_map(|event| event.kv) {
                    if sender.send(String::from_utf8_lossy(&pair.value).into_owned()).await.is_err() {
                        return;
                    }
                }
            }
        });
        Ok(receiver)
    }

    pub async fn leader(&self) -> anyhow::Result<usize> {
        let mut ids = [None; MEMBERS];
        let mut leader = None;
        for (member, id) in ids.iter_mut().enumerate() {
            let request = call::<_, StatusResponse>(
                self.connections.channel_for(member),
                "/etcdserverpb.Maintenance/Status",
                StatusRequest {},
            );
            let Ok(Ok(status)) = tokio::time::timeout(Duration::from_secs(1), request).await else { continue };
            *id = status.header.map(|header| header.member_id);
            leader = leader.or((status.leader != 0).then_some(status.leader));
        }
        let leader_index = ids.iter().position(|id| id.is_some() && *id == leader);
        leader_index.context("no member reports a reachable leader")
    }

    pub async fn restart(&mut self, member: usize) -> anyhow::Result<()> {
        self.members[member] = start_member(&self.dir, member)?;
        let deadline = tokio::time::Instant::now() + READY_TIMEOUT;
        while self.commit(member, "again").await.is_err() {
            if tokio::time::Instant::now() > deadline {
                bail!("member {member} accepts no commits; see the logs in {}", self.dir.display());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
