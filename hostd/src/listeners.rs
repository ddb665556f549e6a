//! The API's listeners beside the main one: in the migration and display networks, and on the site's API address.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use hostd_node::admission::{Admission, Listener};
use hostd_node::background::{Pass, PassResult, Task};
use statemachine::network::NetworkRole;
use tokio::net::{TcpListener, TcpSocket};
use tokio_util::sync::DropGuard;

use crate::config::Config;
use crate::host::Host;
use crate::member::Member;
use crate::serve;

/// Addresses come and go without a notification, and the inventory that names them can be outdated.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// For the other hosts.
pub(crate) fn roles_task(
    config: Arc<Config>,
    admission: Arc<Admission>,
    member: Arc<Member>,
    tls: Arc<rustls::ServerConfig>,
    router: axum::Router,
) -> Task {
    let listeners = RoleListeners { config, admission, member, tls, router, listeners: BTreeMap::new() };
    Task::new("role-listeners", POLL_INTERVAL, listeners, |listeners| listeners.run_pass().boxed()).without_time_scale()
}

struct RoleListeners {
    config: Arc<Config>,
    admission: Arc<Admission>,
    member: Arc<Member>,
    tls: Arc<rustls::ServerConfig>,
    router: axum::Router,
    listeners: BTreeMap<SocketAddr, DropGuard>,
}

impl RoleListeners {
    async fn run_pass(&mut self) -> PassResult {
        let RoleListeners { config, admission, member, tls, router, listeners } = self;
        let mut outcome = Ok(Pass::Done);
        let role_addresses = [NetworkRole::Migration, NetworkRole::Display]
            .map(|role| member.current_fold().state.role_address(member.local_host_id(), role));
        let desired_addresses =
            role_addresses.into_iter().flatten().map(|ip| SocketAddr::new(ip, config.address.port()));
        let desired_addresses: Vec<SocketAddr> =
            desired_addresses.filter(|address| !is_served_by_listener(config.listen(), *address)).collect();
        listeners.retain(|address, _| desired_addresses.contains(address));
        for address in desired_addresses {
            if listeners.contains_key(&address) {
                continue;
            }
            match serve::bind_tcp(address).await {
                Ok(listener) => {
                    let (stop, until_shutdown) = (member.cancel_token().child_token(), member.cancel_token().clone());
                    // Only the listener ends with the role. Its connections may carry a migration.
                    let listener = Listener::new(listener, admission);
                    let server =
                        serve::serve_https(listener, tls.clone(), member.site(), router.clone(), until_shutdown);
                    tokio::spawn(stop.clone().run_until_cancelled_owned(server));
                    listeners.insert(address, stop.drop_guard());
                }
                // The other hosts then use the management network, and report that.
                Err(error) => outcome = Err(error.to_string()),
            }
        }
        outcome
    }
}

/// Never returns.
pub(crate) fn serve_api_address(
    config: Arc<Config>,
    admission: Arc<Admission>,
    host: &Host,
    tls: Arc<rustls::ServerConfig>,
    router: axum::Router,
) -> impl Future<Output = ()> + use<> {
    let (member, lease) = (host.member.clone(), statemachine::network::ApiAddress::LIFETIME);
    let (site, cancel) = (member.site(), member.cancel_token().clone());
    hostd_agent::network::hold_api_address(member, host.lease.address_grant(), lease, move |address| {
        let stop = cancel.child_token();
        if !is_served_by_listener(config.listen(), address) {
            let listener = bind_nonlocal(address).map_err(|error| format!("cannot listen on {address}: {error}"))?;
            let listener = Listener::new(listener, &admission);
            tokio::spawn(serve::serve_https(listener, tls.clone(), site, router.clone(), stop.clone()));
        }
        Ok(stop.drop_guard())
    })
}

/// Listens before the host has the address, so that no client is refused in between.
pub(crate) fn bind_nonlocal(address: SocketAddr) -> io::Result<TcpListener> {
    const BACKLOG: u32 = 1024;
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    rustix::net::sockopt::set_ip_freebind(&socket, true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

fn is_served_by_listener(listen: SocketAddr, address: SocketAddr) -> bool {
    let is_wildcard = listen.ip().is_unspecified() && (listen.is_ipv6() || address.is_ipv4());
    listen == address || is_wildcard && listen.port() == address.port()
}
