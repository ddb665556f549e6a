//! How hostd talks to hostd on other hosts: small requests over the Raft transport ([`Router`]), and bulk over HTTPS on
//! tcp ([`PeerClients`]), so that a console never waits in the socket of heartbeats.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use consensus::causes::in_full;
use consensus::node::PeerHandler;
use consensus::pki::{Identity, server_name};
use consensus::transport::{PeerKind, Refusal};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::Problem;
use hostd_api::problem::Code;
use serde::Serialize;
use serde::de::DeserializeOwned;
use statemachine::{Fold, HostId};

/// Numbers of requests between hostds. Append-only; heartbeats have 0x0101, in `grants::wire`.
pub mod kind {
    use consensus::transport::PeerKind;

    /// A join that another host received; the leader decides and signs.
    pub const JOIN: PeerKind = PeerKind(0x0201);
    /// A new voter asks for the authority's key.
    pub const CA_KEY: PeerKind = PeerKind(0x0202);
    /// Can you run this VM?
    pub const MAY_RUN: PeerKind = PeerKind(0x0203);
    /// A host asks the leader for its time and, when that is due, for a new certificate.
    pub const RENEWAL: PeerKind = PeerKind(0x0204);
    /// Passwords of fence devices: seal them, or open them for an order.
    pub const SECRETS: PeerKind = PeerKind(0x0205);
    /// The leader is to ask a directory who somebody is.
    pub const DIRECTORY: PeerKind = PeerKind(0x0206);
    /// A chart from the warehouse, if that is on your host.
    pub const HISTORY: PeerKind = PeerKind(0x0207);
    /// The host is to create its built-in storage domain, because a guest is about to migrate to it with local disks.
    pub const BUILT_IN_DOMAIN: PeerKind = PeerKind(0x0208);
    /// The caller runs under another address than the log has for it.
    pub const ADDRESS: PeerKind = PeerKind(0x02ac);
}

/// One handler a kind; the node knows only this router.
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
    fn call(&self, from: HostId, kind: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, Refusal>> {
        match self.routes.get(&kind) {
            Some(handler) => handler.call(from, kind, body),
            None => {
                let why = format!("request {:#06x} is unknown to this version; upgrade this host", kind.0);
                async move { Err(Refusal::new(why)) }.boxed()
            }
        }
    }
}

/// Largest JSON answer of a peer that is read.
const ANSWER_MAX: usize = 4 << 20;

/// HTTPS to other hosts, each proven by the name in its certificate.
#[derive(Clone)]
pub struct PeerClients {
    identity: Identity,
}

impl PeerClients {
    pub fn new(identity: Identity) -> PeerClients {
        PeerClients { identity }
    }

    pub async fn get_json<T: DeserializeOwned>(&self, fold: &Fold, host: HostId, path: &str) -> Result<T, Problem> {
        let (client, base) = self.client(fold, host)?;
        let failed = |error: reqwest::Error| unreachable_host(fold, host, &error);
        let response = client.get(format!("{base}{path}")).send().await.map_err(failed)?;
        json_of(fold, host, response).await
    }

    /// Asks once: what is asked may not be what can be done twice.
    pub async fn post_json<T: DeserializeOwned>(
        &self,
        fold: &Fold,
        host: HostId,
        path: &str,
        body: &impl Serialize,
        within: Duration,
    ) -> Result<T, Problem> {
        let (client, base) = self.client(fold, host)?;
        let request = client.post(format!("{base}{path}")).json(body).timeout(within);
        let response = request.send().await.map_err(|error| unreachable_host(fold, host, &error))?;
        json_of(fold, host, response).await
    }

    /// Passes a request on with its body, and its answer back, each as it comes.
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

    /// Opens a stream on another host: raw bytes after its 101.
    pub async fn upgraded(
        &self,
        fold: &Fold,
        host: HostId,
        path: &str,
        protocol: &str,
    ) -> Result<reqwest::Upgraded, Problem> {
        let (client, base) = self.client(fold, host)?;
        let failed = |error: reqwest::Error| unreachable_host(fold, host, &error);
        let request = client.get(format!("{base}{path}")).header("connection", "upgrade").header("upgrade", protocol);
        let response = request.send().await.map_err(failed)?;
        if response.status() != reqwest::StatusCode::SWITCHING_PROTOCOLS {
            return Err(problem_of(fold, host, response).await);
        }
        response.upgrade().await.map_err(failed)
    }

    fn client(&self, fold: &Fold, host: HostId) -> Result<(reqwest::Client, String), Problem> {
        let unknown = || Problem::new(Code::HostUnreachable, format!("the address of host {host} is not known here"));
        let known = fold.state.hosts.get(&host).ok_or_else(unknown)?;
        let address: SocketAddr = known.address.parse().map_err(|_| unknown())?;
        let broken = |error: String| Problem::new(Code::Internal, format!("a TLS client cannot be made: {error}"));
        let tls = self.identity.client_config(&[b"http/1.1"]).map_err(|error| broken(error.to_string()))?;
        let name = server_name(self.identity.site(), host);
        let client = reqwest::Client::builder()
            .use_preconfigured_tls(tls)
            .http1_only()
            .no_proxy()
            .resolve(&name, address)
            .connect_timeout(std::time::Duration::from_secs(2))
            .build()
            .map_err(|error| broken(error.to_string()))?;
        Ok((client, format!("https://{name}:{}", address.port())))
    }
}

fn unreachable_host(fold: &Fold, host: HostId, error: &reqwest::Error) -> Problem {
    let name = fold.state.hosts.get(&host).map_or_else(|| host.to_string(), |host| host.name.clone());
    let why = in_full(error);
    if why.contains("received fatal alert: CertificateExpired") {
        let words =
            format!("to host {name}, which runs an older quorate, the certificate of this host is not good now");
        return Problem::new(Code::HostUnreachable, words)
            .action("compare the clocks (`date -u` on both) and set the wrong one, or upgrade that host");
    }
    if why.contains("received fatal alert") {
        let words = format!("host {name} refuses the certificate of this host: it belongs to another cluster");
        return Problem::new(Code::HostUnreachable, words)
            .action("compare the sites in `quorate status` on both; join the one that is wrong with a new token");
    }
    let words = format!("host {name} does not answer: {why}");
    Problem::new(Code::HostUnreachable, words).action("try again when it is back; `quorate host list` shows it")
}

async fn json_of<T: DeserializeOwned>(fold: &Fold, host: HostId, response: reqwest::Response) -> Result<T, Problem> {
    if !response.status().is_success() {
        return Err(problem_of(fold, host, response).await);
    }
    if response.content_length().is_some_and(|length| length > ANSWER_MAX as u64) {
        let words = format!("host {host} answered with more than {ANSWER_MAX} bytes");
        return Err(Problem::new(Code::Internal, words));
    }
    response.json().await.map_err(|error| unreachable_host(fold, host, &error))
}

/// A peer's own problem, or words for an answer that is none.
async fn problem_of(fold: &Fold, host: HostId, response: reqwest::Response) -> Problem {
    let status = response.status();
    match response.json::<Problem>().await {
        Ok(problem) => problem,
        Err(_) => {
            let name = fold.state.hosts.get(&host).map_or_else(|| host.to_string(), |host| host.name.clone());
            Problem::new(Code::HostUnreachable, format!("host {name} answered {status} without saying why"))
        }
    }
}

#[doc(hidden)]
#[deprecated(note = "use `consensus::causes::in_full`")]
pub use consensus::causes::in_full as chain;
