//! Forwards a query to the host's name servers. The sockets are created here, and thus in the host's namespace.

use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::time::Instant;

use hickory_proto::op::{MessageType, OpCode, Query, ResponseCode};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::spawn_local;

use super::health::{Attempt, QueryPlan, UpstreamHealth};
use super::request::split_message;
use super::{Transport, tcp};

const MAX_RESPONSE_BYTES: usize = u16::MAX as usize;

/// Clones share what is known about the servers.
#[derive(Clone, Default)]
pub(super) struct Forwarder {
    health: Rc<RefCell<UpstreamHealth>>,
}

impl Forwarder {
    /// Returns the upstream response to the encoded `query` with the query's id, or `None` if no server responded.
    /// Must run in a `LocalSet`.
    pub(super) async fn forward(
        &self,
        query: &[u8],
        question: &Query,
        transport: Transport,
        servers: &[SocketAddr],
    ) -> Option<Vec<u8>> {
        let (client_id, body) = query.split_first_chunk::<2>()?;
        let QueryPlan { attempts, probes } = self.health.borrow_mut().plan_query(servers, transport, Instant::now());
        for probe in probes {
            let (forwarder, body, question) = (self.clone(), body.to_vec(), question.clone());
            spawn_local(async move { forwarder.exchange(probe, &body, &question, transport).await });
        }
        let mut last_response = None;
        for attempt in attempts {
            let Some((code, mut response)) = self.exchange(attempt, body, question, transport).await else { continue };
            response[..2].copy_from_slice(client_id);
            last_response = Some(response);
            // After these errors glibc tries the next server. A guest cannot, because it knows only this one.
            if !matches!(code, ResponseCode::ServFail | ResponseCode::NotImp | ResponseCode::Refused) {
                break;
            }
        }
        last_response
    }

    /// Sends `body`, a query without its id, to one server, and records the outcome.
    async fn exchange(
        &self,
        Attempt { server, timeout }: Attempt,
        body: &[u8],
        question: &Query,
        transport: Transport,
    ) -> Option<(ResponseCode, Vec<u8>)> {
        // A random id and a new source port make responses hard to forge, whatever id the guest chose (RFC 5452).
        let id: u16 = rand::random();
        let (query, sent_at) = ([&id.to_be_bytes(), body].concat(), Instant::now());
        let exchange = async {
            let verify = |response: &[u8]| verify(response, id, question);
            match transport {
                Transport::Udp => exchange_udp(server, &query, verify).await,
                Transport::Tcp => exchange_tcp(server, &query, verify).await,
            }
        };
        let result = tokio::time::timeout(timeout, exchange).await;
        let (mut health, now) = (self.health.borrow_mut(), Instant::now());
        match &result {
            Ok(Ok(_)) => health.record_response(server, transport, now),
            // A failed ARP resolution ends a query after up to 3 s, which delays a guest like a timeout.
            Ok(Err(error)) if error.kind() != io::ErrorKind::HostUnreachable => {}
            _ => health.record_timeout(server, transport, sent_at, now),
        }
        result.ok()?.ok()
    }
}

/// Returns the response code, if `response` is a response with this id and question.
fn verify(response: &[u8], id: u16, question: &Query) -> Option<ResponseCode> {
    let (header, echoed_question, _) = split_message(response)?;
    let is_response = header.message_type == MessageType::Response && header.op_code == OpCode::Query;
    (is_response && header.id == id && echoed_question? == *question).then_some(header.response_code)
}

async fn exchange_udp(
    server: SocketAddr,
    query: &[u8],
    verify: impl Fn(&[u8]) -> Option<ResponseCode>,
) -> io::Result<(ResponseCode, Vec<u8>)> {
    let bind_address: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((bind_address, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut response = Vec::with_capacity(MAX_RESPONSE_BYTES);
    loop {
        response.clear();
        socket.recv_buf(&mut response).await?;
        if let Some(code) = verify(&response) {
            return Ok((code, response));
        }
    }
}

async fn exchange_tcp(
    server: SocketAddr,
    query: &[u8],
    verify: impl Fn(&[u8]) -> Option<ResponseCode>,
) -> io::Result<(ResponseCode, Vec<u8>)> {
    let mut stream = TcpStream::connect(server).await?;
    tcp::write_message(&mut stream, query).await?;
    let response = tcp::read_message(&mut stream, MAX_RESPONSE_BYTES).await?;
    Ok((verify(&response).ok_or(io::ErrorKind::InvalidData)?, response))
}
