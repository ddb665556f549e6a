//! Destroys TCP connections with their send queues, from which a failed write could still reach the storage server.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

use tokio::process::Command;

use crate::program;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Connection {
    pub(crate) local_port: u16,
    pub(crate) remote: SocketAddr,
}

/// Succeeds without effect on a kernel without CONFIG_INET_DIAG_DESTROY. `connections` must not be empty.
pub(crate) async fn request_destroy(connections: &[Connection]) -> io::Result<()> {
    let filter = |it: &Connection| format!("( sport = :{} and dst {} )", it.local_port, it.remote);
    ss(connections.iter().map(filter).collect(), Some("--kill")).await.map(drop)
}

/// Destroys the connections to these ports of any server, and verifies that they are gone.
pub(crate) async fn destroy_by_port(ports: &BTreeSet<u16>) -> io::Result<()> {
    let filters = || ports.iter().map(|port| format!("dport = :{port}")).collect();
    let before = ss(filters(), None).await?;
    ss(filters(), Some("--kill")).await?;
    match ss(filters(), None).await?.intersection(&before).count() {
        0 => Ok(()),
        left => Err(io::Error::other(format!("`ss --kill` left {left} open; it needs CONFIG_INET_DIAG_DESTROY"))),
    }
}

/// Checks on a loopback connection of this process that connections can be destroyed.
pub(crate) async fn probe_destroy() -> io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let remote = listener.local_addr()?;
    let client = TcpStream::connect(remote)?;
    request_destroy(&[Connection { local_port: client.local_addr()?.port(), remote }]).await?;
    match client.take_error()? {
        Some(_) => Ok(()),
        None => Err(io::Error::other("`ss --kill` has no effect; use a kernel with CONFIG_INET_DIAG_DESTROY")),
    }
}

/// Runs `ss` on the connections that match any filter, and returns their cookies, which the kernel never reuses.
async fn ss(filters: Vec<String>, action: Option<&str>) -> io::Result<BTreeSet<String>> {
    let mut ss = Command::new("ss");
    ss.args(["--no-header", "--tcp", "--numeric", "--extended"]).args(action);
    ss.args(["state", "connected", "exclude", "time-wait"]).arg(format!("( {} )", filters.join(" or ")));
    let cookie = |line: &str| line.split_whitespace().find(|field| field.starts_with("sk:")).unwrap_or(line).to_owned();
    Ok(program::output(&mut ss, distro::Package::Iproute).await?.lines().map(cookie).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_probe_succeeds_exactly_if_connections_can_be_destroyed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let destroyed = destroy_by_port(&[listener.local_addr().unwrap().port()].into()).await;
        assert_eq!(probe_destroy().await.is_ok(), destroyed.is_ok(), "{destroyed:?}");
    }
}
