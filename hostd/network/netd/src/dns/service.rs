//! The UDP and TCP listeners. Socket errors are not logged, because a guest can cause them.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::decision::{Decision, decide};
use super::forward::Forwarder;
use super::limiter::Limiter;
use super::request::Request;
use super::{MAX_QUERY_BYTES, Transport, resolv_conf, tcp};
use crate::index::Index;
use crate::watched_file::WatchedFile;

// Each forward and each connection needs a descriptor. The totals stay below the default RLIMIT_NOFILE of 1024.
const MAX_FORWARDS: usize = 640;
const MAX_FORWARDS_PER_SOURCE: usize = 64;
const MAX_CONNECTIONS: usize = 256;
const MAX_CONNECTIONS_PER_SOURCE: usize = 16;
/// Applies to a whole message, so that a client cannot keep a connection by sending single bytes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct Service {
    table: Rc<WatchedFile<Index>>,
    servers: WatchedFile<Vec<SocketAddr>>,
    forwards: Rc<Limiter>,
    forwarder: Forwarder,
}

impl Service {
    pub(crate) fn new(table: Rc<WatchedFile<Index>>, path: PathBuf) -> Self {
        let servers = WatchedFile::with_default(path, |bytes| Ok(resolv_conf::parse(bytes)), resolv_conf::parse(b""));
        let forwards = Limiter::new(MAX_FORWARDS, MAX_FORWARDS_PER_SOURCE);
        Self { table, servers, forwards, forwarder: Forwarder::default() }
    }

    /// Serves forever. A response is dropped if the send buffer is full, because waiting would delay all guests.
    pub(crate) async fn serve_udp(self: Rc<Self>, socket: UdpSocket) {
        let socket = Rc::new(socket);
        let mut buffer = [0; MAX_QUERY_BYTES];
        loop {
            let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
            let query = &buffer[..length];
            let response = match decide(query, Transport::Udp, self.table.current().view_for_client(client.ip())) {
                Decision::Ignore => None,
                Decision::Respond(response) => Some(response),
                Decision::Forward(request) => match self.forwards.try_acquire(client.ip()) {
                    None => server_failure(&request, Transport::Udp),
                    Some(slot) => {
                        let (service, socket, query) = (self.clone(), socket.clone(), query.to_vec());
                        spawn_local(async move {
                            if let Some(response) = service.forward(&query, &request, Transport::Udp).await {
                                let _ = socket.try_send_to(&response, client);
                            }
                            drop(slot);
                        });
                        None
                    }
                },
            };
            if let Some(response) = response {
                let _ = socket.try_send_to(&response, client);
            }
        }
    }

    /// Serves forever. Connections above the limits are closed immediately.
    pub(crate) async fn serve_tcp(self: Rc<Self>, listener: TcpListener) {
        let connections = Limiter::new(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_SOURCE);
        loop {
            let Ok((mut stream, client)) = listener.accept().await else {
                // After EMFILE the connection stays queued, so an immediate retry would spin.
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            let Some(slot) = connections.try_acquire(client.ip()) else { continue };
            // Nagle's algorithm would delay the second of two pipelined responses.
            let _ = stream.set_nodelay(true);
            let service = self.clone();
            spawn_local(async move {
                while service.serve_tcp_query(&mut stream, client.ip()).await.is_some() {}
                drop(slot);
            });
        }
    }

    /// Returns `None` if the connection is to be closed.
    async fn serve_tcp_query(&self, stream: &mut TcpStream, source: IpAddr) -> Option<()> {
        let query = timeout(IDLE_TIMEOUT, tcp::read_message(stream, MAX_QUERY_BYTES)).await.ok()?.ok()?;
        let decision = decide(&query, Transport::Tcp, self.table.current().view_for_client(source));
        let response = match decision {
            Decision::Ignore => return None,
            Decision::Respond(response) => response,
            Decision::Forward(request) => match self.forwards.try_acquire(source) {
                Some(_slot) => self.forward(&query, &request, Transport::Tcp).await?,
                None => server_failure(&request, Transport::Tcp)?,
            },
        };
        timeout(IDLE_TIMEOUT, tcp::write_message(stream, &response)).await.ok()?.ok()
    }

    async fn forward(&self, query: &[u8], request: &Request, transport: Transport) -> Option<Vec<u8>> {
        let (question, servers) = (request.question.as_ref()?, self.servers.current());
        let response = self.forwarder.forward(query, question, transport, &servers).await;
        response.or_else(|| server_failure(request, transport))
    }
}

fn server_failure(request: &Request, transport: Transport) -> Option<Vec<u8>> {
    request.encode(&request.response(ResponseCode::ServFail), transport)
}
