//! Serves the API also on this host's addresses in the migration and display networks, for the other hosts.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use statemachine::network::NetworkRole;
use tokio_util::sync::DropGuard;

use crate::config::Config;
use crate::member::Member;
use crate::serve;

/// Addresses come and go without a notification, and the inventory that names them can be outdated.
const INTERVAL: Duration = Duration::from_secs(1);

/// Never returns.
pub(crate) async fn run(
    config: Arc<Config>,
    member: Arc<Member>,
    tls: Arc<rustls::ServerConfig>,
    router: axum::Router,
) {
    let mut listeners: BTreeMap<SocketAddr, DropGuard> = BTreeMap::new();
    loop {
        let own = [NetworkRole::Migration, NetworkRole::Display]
            .map(|role| member.fold().state.role_address(member.own(), role));
        let wanted = own.into_iter().flatten().map(|ip| SocketAddr::new(ip, config.address.port()));
        let wanted: Vec<SocketAddr> = wanted.filter(|address| !covers(config.listen(), *address)).collect();
        listeners.retain(|address, _| wanted.contains(address));
        for address in wanted {
            if listeners.contains_key(&address) {
                continue;
            }
            match serve::bind_tcp(address).await {
                Ok(listener) => {
                    let (stop, until_shutdown) = (member.cancel().child_token(), member.cancel().clone());
                    // Only the listener ends with the role. Its connections may carry a migration.
                    let server = serve::tls(listener, tls.clone(), member.site(), router.clone(), until_shutdown);
                    tokio::spawn(stop.clone().run_until_cancelled_owned(server));
                    listeners.insert(address, stop.drop_guard());
                }
                // The other hosts then use the management network, and report that.
                Err(error) => tracing::debug!("{error}"),
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn covers(listen: SocketAddr, address: SocketAddr) -> bool {
    let is_wildcard = listen.ip().is_unspecified() && (listen.is_ipv6() || address.is_ipv4());
    listen == address || is_wildcard && listen.port() == address.port()
}
