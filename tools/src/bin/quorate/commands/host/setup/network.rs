//! Reads this machine's addresses, and tests its route to a site.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use common::program::with_timeout;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use tokio::net::{TcpSocket, TcpStream};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The addresses of the interfaces that are up, each with the name of its interface.
pub(crate) fn addresses() -> Result<Vec<(String, IpAddr)>, String> {
    let entries = getifaddrs().map_err(|error| format!("cannot list the addresses of this host: {error}"))?;
    let up_addresses = entries.filter(|entry| entry.flags.contains(InterfaceFlags::IFF_UP)).filter_map(|entry| {
        let address = entry.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        let ip = v4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))?;
        // An IPv4 address can have a label such as `eth0:1`.
        Some((entry.interface_name.split(':').next()?.to_owned(), ip))
    });
    Ok(up_addresses.collect())
}

/// The local address of a connection to the first of `site_addresses` that accepts one. `None` if the list is empty.
/// A connection `from` a given address also shows that the site has a route back to it.
pub(crate) async fn site_facing_ip(
    site_addresses: &[String],
    source: Option<IpAddr>,
) -> Result<Option<IpAddr>, String> {
    if site_addresses.is_empty() {
        return Ok(None);
    }
    let mut errors = Vec::new();
    for address in site_addresses {
        let connected = with_timeout(CONNECT_TIMEOUT, connect(address, source)).await;
        match connected.and_then(|stream| stream.local_addr()) {
            Ok(local) => return Ok(Some(local.ip())),
            Err(error) => errors.push(format!("{address}: {error}")),
        }
    }
    let errors = errors.join("; ");
    Err(match source {
        Some(ip) => {
            format!("the host cannot reach the site from {ip} ({errors}); specify another address with --address")
        }
        None => format!(
            "the host cannot reach the site ({errors}); check the site's addresses, the routes and the firewalls"
        ),
    })
}

async fn connect(address: &str, source: Option<IpAddr>) -> io::Result<TcpStream> {
    match (source, address.parse::<SocketAddr>()) {
        (Some(source), Ok(destination)) if source.is_ipv4() == destination.is_ipv4() => {
            let socket = if destination.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.bind(SocketAddr::new(source, 0))?;
            socket.connect(destination).await
        }
        _ => TcpStream::connect(address).await,
    }
}

pub(crate) fn check_bind(listen: SocketAddr) -> Result<(), String> {
    TcpListener::bind(listen).and_then(|_| UdpSocket::bind(listen)).map(drop).map_err(|error| {
        format!("cannot listen on {listen}: {error}; specify an address of the host and a free port with --address")
    })
}
