//! Parsers of the HTTP headers that identify a client. The fuzz target `headers` includes this file, so it uses only
//! the standard library.

use std::net::{IpAddr, SocketAddr};

/// The client's address. Each proxy appends its own peer to `X-Forwarded-For`, and the client can forge everything
/// before that, so the list is read from the right and only as long as the sender is trusted.
pub fn client_address(peer: IpAddr, forwarded_for: &str, trusted_proxies: &[IpAddr]) -> IpAddr {
    let mut client = peer.to_canonical();
    for hop in forwarded_for.rsplit(',').map(str::trim) {
        let is_trusted = trusted_proxies.iter().any(|proxy| proxy.to_canonical() == client);
        match hop.parse::<IpAddr>().or_else(|_| hop.parse::<SocketAddr>().map(|socket| socket.ip())) {
            Ok(address) if is_trusted => client = address.to_canonical(),
            _ => break,
        }
    }
    client
}

pub(crate) fn bearer(header: &str) -> Option<&str> {
    let (scheme, text) = header.split_once(' ')?;
    let text = text.trim();
    (scheme.eq_ignore_ascii_case("bearer") && !text.is_empty()).then_some(text)
}

/// The value of the first cookie called `name` in a `Cookie` header.
pub fn cookie_value<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = header.split(';').filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
}
