//! Requests between the hostd processes of different hosts. Small ones use the Raft transport ([`Router`]). Bulk data
//! uses HTTPS over TCP ([`PeerClients`]), so that console traffic never shares a socket with heartbeats.

pub mod detach;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use common::causes::error_chain;
use consensus::node::PeerHandler;
use consensus::pki::{Identity, server_name};
use consensus::transport::{PeerKind, RequestRejection};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt};
use hostd_api::Problem;
use hostd_api::problem::Code;
use serde::Serialize;
use serde::de::DeserializeOwned;
use statemachine::network::NetworkRole;
use statemachine::{Fold, HostId};
use tokio_rustls::rustls::ClientConfig;

use crate::grants::wire::HEARTBEAT;

/// The request kinds between hosts. Append-only. Heartbeats use 0x0101, defined in `grants::wire`.
pub mod kind {
    use consensus::transport::PeerKind;

    /// A join request, forwarded to the leader, which validates it and signs the certificate.
    pub const JOIN: PeerKind = PeerKind(0x0201);
    /// A new voter requests the CA key.
    pub const CA_KEY: PeerKind = PeerKind(0x0202);
    /// Preflight check: whether the host can run a VM.
    pub const PREFLIGHT: PeerKind = PeerKind(0x0203);
    /// A host requests the leader's time and, when renewal is due, a new certificate.
    pub const RENEWAL: PeerKind = PeerKind(0x0204);
    /// Encrypt the passwords of fence devices, or decrypt them for a power order.
    pub const SECRETS: PeerKind = PeerKind(0x0205);
    /// The leader is to look up a user in a directory.
    pub const DIRECTORY: PeerKind = PeerKind(0x0206);
    /// A chart from the data warehouse, if that runs on the receiving host.
    pub const HISTORY: PeerKind = PeerKind(0x0207);
    /// The host is to create its built-in storage domain, because a guest is about to migrate to it with local disks.
    pub const BUILT_IN_DOMAIN: PeerKind = PeerKind(0x0208);
    /// The UDP flows of a guest that migrates to the receiving host.
    pub const UDP_FLOWS: PeerKind = PeerKind(0x0209);
    /// The host is to send and receive the probes of a physical network.
    pub const NETWORK_CHECK: PeerKind = PeerKind(0x020a);
    /// The connections that the security groups of a migrating guest track.
    pub const CONNECTIONS: PeerKind = PeerKind(0x020b);
    /// Planning and checking a change of a host's own network.
    pub const HOST_NETWORK: PeerKind = PeerKind(0x020c);
    /// The host is to check its access to a backup repository.
    pub const REPOSITORY_CHECK: PeerKind = PeerKind(0x020d);
    /// The host is to measure the paths of a network with its synthetic guest.
    pub const PATH_CHECK: PeerKind = PeerKind(0x020e);
    /// The LLDP neighbors of the receiving host.
    pub const LLDP_NEIGHBORS: PeerKind = PeerKind(0x0220);
    /// The liveness probes that a guest has passed before it migrates to the receiving host.
    pub const PASSED_PROBES: PeerKind = PeerKind(0x0230);
    /// Which file the receiving host has under a disk path.
    pub const FILE_IDENTITY: PeerKind = PeerKind(0x0240);
    /// The leader is to compare a user's TOTP code.
    pub const TOTP: PeerKind = PeerKind(0x0250);
    /// A host requests the keys that decrypt the site's secrets.
    pub const SEALING_KEYS: PeerKind = PeerKind(0x0258);
    /// The caller runs under another address than the log has for it.
    pub const ADDRESS: PeerKind = PeerKind(0x02ac);
    /// The background tasks of the caller that keep failing.
    pub const FAILING_TASKS: PeerKind = PeerKind(0x02ad);
}

/// The requests that a witness and a host exchange in both directions. None carries a secret or reaches a guest.
const WITNESS_REQUESTS: [PeerKind; 4] = [HEARTBEAT, kind::ADDRESS, kind::FAILING_TASKS, kind::HOST_NETWORK];

/// Dispatches requests to one handler per kind. This is the only handler that the node knows.
#[derive(Default)]
pub struct Router {
    routes: BTreeMap<PeerKind, Arc<dyn PeerHandler>>,
}

impl Router {
    pub fn new() -> Router {
        Router::default()
    }

    pub fn route(mut self, kind: PeerKind, handler: Arc<dyn PeerHandler>) -> Router {
        self.routes.insert(kind, handler);
        self
    }
}

impl PeerHandler for Router {
    fn call(&self, from: HostId, kind: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        match self.routes.get(&kind) {
            Some(handler) => handler.call(from, kind, body),
            None => {
                let why = format!("request {:#06x} is unknown to this version; upgrade this host", kind.0);
                async move { Err(RequestRejection::new(why)) }.boxed()
            }
        }
    }

    fn accepts_from_witness(&self, request: PeerKind) -> bool {
        request == kind::RENEWAL || WITNESS_REQUESTS.contains(&request)
    }

    fn may_send_to_witness(&self, request: PeerKind) -> bool {
        WITNESS_REQUESTS.contains(&request)
    }
}

/// Maximum size of a peer's JSON response.
const RESPONSE_MAX_BYTES: usize = 4 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than the interval at which the warehouse reads samples, and shorter than the time for which a server keeps
/// the idle connection of a host.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(25);
const POOL_CONNECTIONS_PER_HOST: usize = 2;
/// A pooled connection to a host that has lost power fails after this time, instead of after TCP's retransmissions. It
/// also applies to the handshake, so it exceeds [`CONNECT_TIMEOUT`].
const POOL_ACK_TIMEOUT: Duration = Duration::from_millis(2500);

/// HTTPS clients for other hosts. Each host is authenticated by the name in its certificate.
#[derive(Clone)]
pub struct PeerClients {
    identity: Identity,
    /// Replaces the IP address that the log has for the other host.
    ip_override: Option<IpAddr>,
    /// The clients that keep their connections, each for one address of its host.
    pooled: Arc<Mutex<BTreeMap<HostId, (SocketAddr, reqwest::Client)>>>,
}

impl PeerClients {
    pub fn new(identity: Identity) -> PeerClients {
        PeerClients { identity, ip_override: None, pooled: Arc::default() }
    }

    /// Reuses connections. Other requests open a new one, because they cannot be repeated if the host has closed it.
    pub async fn get_json<T: DeserializeOwned>(&self, fold: &Fold, host: HostId, path: &str) -> Result<T, Problem> {
        let (client, base) = self.pooled_client(fold, host)?;
        let url = format!("{base}{path}");
        let response = match client.get(&url).send().await {
            Err(error) if !error.is_connect() => self.client(fold, host)?.0.get(&url).send().await,
            response => response,
        };
        parse_json_response(fold, host, response.map_err(|error| unreachable_host(fold, host, &error))?).await
    }

    /// Never retries, because the request may not be idempotent.
    pub async fn post_json<T: DeserializeOwned>(
        &self,
        fold: &Fold,
        host: HostId,
        path: &str,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<T, Problem> {
        let (client, base) = self.client(fold, host)?;
        let request = client.post(format!("{base}{path}")).json(body).timeout(timeout);
        let response = request.send().await.map_err(|error| unreachable_host(fold, host, &error))?;
        parse_json_response(fold, host, response).await
    }

    /// Returns the body of the response while it arrives.
    pub async fn post_streamed(
        &self,
        fold: &Fold,
        host: HostId,
        path: &str,
        body: &impl Serialize,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, Problem> {
        let (client, base) = self.client(fold, host)?;
        Self::send_streamed(fold, host, client.post(format!("{base}{path}")).json(body)).await
    }

    /// Returns the body of the response while it arrives.
    pub async fn get_streamed(
        &self,
        fold: &Fold,
        host: HostId,
        path: &str,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, Problem> {
        let (client, base) = self.client(fold, host)?;
        Self::send_streamed(fold, host, client.get(format!("{base}{path}"))).await
    }

    async fn send_streamed(
        fold: &Fold,
        host: HostId,
        request: reqwest::RequestBuilder,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, Problem> {
        match request.send().await.map_err(|error| unreachable_host(fold, host, &error))? {
            response if response.status().is_success() => Ok(response.bytes_stream().map_err(io::Error::other).boxed()),
            response => Err(problem_from_response(fold, host, response).await),
        }
    }

    /// Proxies a request to another host, streaming both bodies.
    pub async fn forward(&self, fold: &Fold, host: HostId, request: Request) -> Result<Response, Problem> {
        let ((client, base), (parts, body)) = (self.client(fold, host)?, request.into_parts());
        let path = parts.uri.path_and_query().map_or("", |path| path.as_str());
        let mut request = client.request(parts.method.clone(), format!("{base}{path}"));
        for (name, value) in
            parts.headers.iter().filter(|(name, _)| ["range", "content-range", "if-match"].contains(&name.as_str()))
        {
            request = request.header(name, value);
        }
        if !parts.method.is_safe() {
            request = request.body(reqwest::Body::wrap_stream(body.into_data_stream()));
        }
        let response = request.send().await.map_err(|error| unreachable_host(fold, host, &error))?;
        Ok(Response::<reqwest::Body>::from(response).map(Body::new))
    }

    /// Opens a raw byte stream to another host with an HTTP upgrade (101).
    pub async fn open_upgraded(
        &self,
        fold: &Fold,
        host: HostId,
        path: &str,
        protocol: &str,
    ) -> Result<reqwest::Upgraded, Problem> {
        let (client, base) = self.client(fold, host)?;
        let to_problem = |error: reqwest::Error| unreachable_host(fold, host, &error);
        let request = client.get(format!("{base}{path}")).header("connection", "upgrade").header("upgrade", protocol);
        let response = request.send().await.map_err(to_problem)?;
        if response.status() != reqwest::StatusCode::SWITCHING_PROTOCOLS {
            return Err(problem_from_response(fold, host, response).await);
        }
        response.upgrade().await.map_err(to_problem)
    }

    /// Like [`PeerClients::open_upgraded`], over the subnet of a role. If that fails, it uses the management network,
    /// and also returns the cause: an evacuation must not depend on a second network.
    pub async fn open_upgraded_via_role(
        &self,
        role: NetworkRole,
        fold: &Fold,
        host: HostId,
        path: &str,
        protocol: &str,
    ) -> Result<(reqwest::Upgraded, Option<String>), Problem> {
        self.open_via_role(
            role,
            fold,
            host,
            |peers| async move { peers.open_upgraded(fold, host, path, protocol).await },
        )
        .await
    }

    async fn open_via_role<T, F: Future<Output = Result<T, Problem>>>(
        &self,
        role: NetworkRole,
        fold: &Fold,
        host: HostId,
        open: impl Fn(PeerClients) -> F,
    ) -> Result<(T, Option<String>), Problem> {
        let state = &fold.state;
        let host_without_role = [host, self.identity.host()]
            .into_iter()
            .find_map(|id| Some((state.hosts.get(&id)?, state.missing_role_subnet(id, role)?)));
        let bypass_reason = match (host_without_role, state.role_address(host, role)) {
            (Some((host_without_role, subnet)), _) => {
                Some(format!("host {} has no address in {subnet}", host_without_role.name))
            }
            (None, None) => None,
            (None, ip_override) => match open(PeerClients { ip_override, ..self.clone() }).await {
                Err(problem) if problem.code() == Code::HostUnreachable.as_str() => Some(problem.detail),
                result => return Ok((result?, None)),
            },
        };
        let stream = open(self.clone()).await?;
        bypass_reason
            .iter()
            .for_each(|why| tracing::warn!("using the management network in place of the {role} network: {why}"));
        Ok((stream, bypass_reason))
    }

    fn address(&self, fold: &Fold, host: HostId) -> Result<SocketAddr, Problem> {
        let unknown_address =
            || Problem::new(Code::HostUnreachable, format!("the address of host {host} is not known here"));
        let stored_host = fold.state.hosts.get(&host).ok_or_else(unknown_address)?;
        let address: SocketAddr = stored_host.address.parse().map_err(|_| unknown_address())?;
        Ok(SocketAddr::new(self.ip_override.unwrap_or(address.ip()), address.port()))
    }

    fn endpoint(&self, fold: &Fold, host: HostId) -> Result<(SocketAddr, ClientConfig), Problem> {
        Ok((self.address(fold, host)?, self.identity.client_config(&[b"http/1.1"]).map_err(tls_client_problem)?))
    }

    fn base_url(&self, host: HostId, address: SocketAddr) -> String {
        format!("https://{}:{}", server_name(self.identity.site(), host), address.port())
    }

    fn builder(&self, fold: &Fold, host: HostId) -> Result<reqwest::ClientBuilder, Problem> {
        let (address, tls) = self.endpoint(fold, host)?;
        Ok(reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .http1_only()
            .no_proxy()
            // A witness could redirect a request to another host, which would trust this host's certificate.
            .redirect(reqwest::redirect::Policy::none())
            .resolve(&server_name(self.identity.site(), host), address)
            .connect_timeout(CONNECT_TIMEOUT))
    }

    fn client(&self, fold: &Fold, host: HostId) -> Result<(reqwest::Client, String), Problem> {
        let client = self.builder(fold, host)?.build().map_err(tls_client_problem)?;
        Ok((client, self.base_url(host, self.address(fold, host)?)))
    }

    fn pooled_client(&self, fold: &Fold, host: HostId) -> Result<(reqwest::Client, String), Problem> {
        let address = self.address(fold, host)?;
        let mut pooled = self.pooled.lock().unwrap_or_else(PoisonError::into_inner);
        let client = match pooled.get(&host) {
            Some((pooled_address, client)) if *pooled_address == address => client.clone(),
            _ => {
                let builder = self.builder(fold, host)?.tcp_user_timeout(POOL_ACK_TIMEOUT);
                let builder = builder.pool_idle_timeout(POOL_IDLE_TIMEOUT);
                let client =
                    builder.pool_max_idle_per_host(POOL_CONNECTIONS_PER_HOST).build().map_err(tls_client_problem)?;
                pooled.retain(|id, _| fold.state.hosts.contains(id));
                pooled.insert(host, (address, client.clone()));
                client
            }
        };
        Ok((client, self.base_url(host, address)))
    }
}

fn tls_client_problem(error: impl std::error::Error) -> Problem {
    Problem::new(Code::Internal, format!("cannot create a TLS client: {error}"))
}

fn unreachable_host(fold: &Fold, host: HostId, error: &reqwest::Error) -> Problem {
    // reqwest and its connector each time a connection attempt, and describe the timeout differently.
    let timed_out = error.is_connect() && error.is_timeout();
    unreachable_with_cause(
        fold,
        host,
        if timed_out { "the connection attempt timed out".to_owned() } else { error_chain(error) },
    )
}

fn unreachable_with_cause(fold: &Fold, host: HostId, why: String) -> Problem {
    let name = fold.state.hosts.get(&host).map_or_else(|| host.to_string(), |host| host.name.clone());
    if why.contains("received fatal alert: CertificateExpired") {
        let message = format!(
            "host {name}, which runs an older release, rejects this host's certificate as expired or not yet valid"
        );
        return Problem::new(Code::HostUnreachable, message)
            .action("compare the clocks (`date -u` on both hosts) and correct the wrong one, or upgrade that host");
    }
    if why.contains("received fatal alert") {
        let message = format!("host {name} rejects this host's certificate: it belongs to another site");
        return Problem::new(Code::HostUnreachable, message)
            .action("compare the sites in `quorate status` on both hosts, and rejoin the wrong one with a new token");
    }
    let message = format!("host {name} does not respond: {why}");
    Problem::new(Code::HostUnreachable, message)
        .action("check that `quorate host list` shows it as up, and that its firewall allows its TCP port")
}

async fn parse_json_response<T: DeserializeOwned>(
    fold: &Fold,
    host: HostId,
    response: reqwest::Response,
) -> Result<T, Problem> {
    if !response.status().is_success() {
        return Err(problem_from_response(fold, host, response).await);
    }
    if response.content_length().is_some_and(|length| length > RESPONSE_MAX_BYTES as u64) {
        let message = format!("the response of host {host} exceeds {RESPONSE_MAX_BYTES} bytes");
        return Err(Problem::new(Code::Internal, message));
    }
    response.json().await.map_err(|error| unreachable_host(fold, host, &error))
}

/// The problem in a peer's error response, or a generic one if the body contains none.
async fn problem_from_response(fold: &Fold, host: HostId, response: reqwest::Response) -> Problem {
    let status = response.status();
    response.json().await.unwrap_or_else(|_| problem_without_details(fold, host, status))
}

fn problem_without_details(fold: &Fold, host: HostId, status: reqwest::StatusCode) -> Problem {
    let name = fold.state.hosts.get(&host).map_or_else(|| host.to_string(), |host| host.name.clone());
    Problem::new(Code::HostUnreachable, format!("host {name} responded with {status} and no details"))
}
