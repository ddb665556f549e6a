//! Forwards a query to the host's name servers. The sockets are created here, and thus in the host's namespace.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use hickory_proto::op::{MessageType, OpCode, Query, ResponseCode};
use tokio::net::{TcpStream, UdpSocket};

use super::request::split_message;
use super::{Transport, tcp};

/// Lets the third server respond within the 5 s that a guest's resolver usually waits.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// The last server gets longer, because the only alternative is SERVFAIL.
const LAST_SERVER_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_RESPONSE_BYTES: usize = u16::MAX as usize;

/// Returns the upstream response to the encoded `query` with the query's id, or `None` if no server responded.
pub(super) async fn forward(
    query: &[u8],
    question: &Query,
    transport: Transport,
    servers: &[SocketAddr],
) -> Option<Vec<u8>> {
    let (client_id, body) = query.split_first_chunk::<2>()?;
    let mut last_response = None;
    for (position, &server) in servers.iter().enumerate() {
        // A random id and a new source port make responses hard to forge, whatever id the guest chose (RFC 5452).
        let id: u16 = rand::random();
        let query = [&id.to_be_bytes(), body].concat();
        let timeout = if position + 1 == servers.len() { LAST_SERVER_TIMEOUT } else { FAILOVER_TIMEOUT };
        let exchange = async {
            let verify = |response: &[u8]| verify(response, id, question);
            match transport {
                Transport::Udp => exchange_udp(server, &query, verify).await,
                Transport::Tcp => exchange_tcp(server, &query, verify).await,
            }
        };
        let Ok(Ok((code, mut response))) = tokio::time::timeout(timeout, exchange).await else { continue };
        response[..2].copy_from_slice(client_id);
        last_response = Some(response);
        // After these errors glibc tries the next server. A guest cannot, because it knows only this one.
        if !matches!(code, ResponseCode::ServFail | ResponseCode::NotImp | ResponseCode::Refused) {
            break;
        }
    }
    last_response
}

/// Returns the response code, if `response` is a response with this id and question.
fn verify(response: &[u8], id: u16, question: &Query) -> Option<ResponseCode> {
    let (header, echoed, _) = split_message(response)?;
    let is_response = header.message_type == MessageType::Response && header.op_code == OpCode::Query;
    (is_response && header.id == id && echoed? == *question).then_some(header.response_code)
}

async fn exchange_udp(
    server: SocketAddr,
    query: &[u8],
    verify: impl Fn(&[u8]) -> Option<ResponseCode>,
) -> io::Result<(ResponseCode, Vec<u8>)> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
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
