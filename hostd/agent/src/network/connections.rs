//! Copies the connections that the security groups of a migrating guest track, so that the target passes the packets of
//! their peers. A failed copy does not affect the migration.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use overlay::TrackedConnection;
use statemachine::ids::MigrationId;
use statemachine::{HostId, VmId, codec};
use tokio::sync::Semaphore;

use super::networks::{Networks, SharedOverlay, blocking};
use crate::cluster::Cluster;
use crate::peer::kind;

/// Below the timeout that the target gives to the connections of all but the final copy.
const COPY_INTERVAL: Duration = Duration::from_secs(30);
/// The target rejects a copy until it has applied the start of the migration.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(100);
/// With doubling delays they span 25 seconds. The source keeps the connections for a minute.
const FINAL_ATTEMPTS: u32 = 8;
/// nft needs hundreds of MiB to list a full set.
static EXPORT_SLOT: Semaphore = Semaphore::const_new(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECTIONS_PER_CALL: usize = 1024;

pub(super) async fn send_until_end(
    shared: &Arc<SharedOverlay>,
    cluster: &dyn Cluster,
    vm: VmId,
    id: MigrationId,
    target_host: HostId,
) {
    let (mut fold, mut retry_delay) = (shared.fold.clone(), FIRST_RETRY_DELAY);
    loop {
        let copy = async {
            retry_delay = COPY_INTERVAL.min(2 * retry_delay);
            let is_copied = send(shared, cluster, vm, target_host, false).await.is_ok();
            tokio::time::sleep(if is_copied { COPY_INTERVAL } else { retry_delay }).await;
        };
        let migration_end =
            fold.wait_for(|fold| fold.state.active_migration(vm).is_none_or(|migration| migration.id != id)).map(drop);
        tokio::select! {
            () = copy => {}
            () = migration_end => break,
        }
    }
    let is_on_target =
        || shared.fold.borrow().state.vms.get(&vm).and_then(|vm| vm.permit).is_some_and(|it| it.host == target_host);
    for attempt in (0..FINAL_ATTEMPTS).take_while(|_| is_on_target()) {
        match send(shared, cluster, vm, target_host, true).await {
            Ok(()) => return,
            Err(error) => tracing::warn!(%vm, "cannot copy the guest's connections to its new host; retrying: {error}"),
        }
        tokio::time::sleep(FIRST_RETRY_DELAY * 2_u32.pow(attempt)).await;
    }
}

async fn send(
    shared: &Arc<SharedOverlay>,
    cluster: &dyn Cluster,
    vm: VmId,
    target_host: HostId,
    is_final: bool,
) -> Result<(), String> {
    let Some(export) = shared.run(move |overlay| overlay.export_connections(vm)).await else { return Ok(()) };
    let export_permit = EXPORT_SLOT.acquire().await;
    let exported = blocking(move || export_permit.map_or(Ok(Vec::new()), |_permit| export())).await;
    for connections in exported.map_err(|error| error.to_string())?.chunks(CONNECTIONS_PER_CALL) {
        let body = Bytes::from(codec::encode(&(vm, connections, is_final)));
        cluster
            .peer_call(target_host, kind::CONNECTIONS, body, CALL_TIMEOUT)
            .await
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Receives the connections of a guest that runs on this host or migrates to it.
pub struct ConnectionHandler(pub Networks);

impl PeerHandler for ConnectionHandler {
    fn call(&self, _: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let Self(Networks(shared)) = self;
        let shared = shared.clone();
        async move {
            let shared = shared.ok_or_else(|| RequestRejection::new("this host has no networks"))?;
            let (vm, connections, is_final): (VmId, Vec<TrackedConnection>, bool) =
                codec::decode(&body).map_err(|error| RequestRejection::new(error.to_string()))?;
            let result = shared.run(move |overlay| overlay.import_connections(vm, &connections, is_final)).await;
            let result = result.ok_or_else(|| RequestRejection::new("this host has not caught up with the log"))?;
            result.map(|()| Bytes::new()).map_err(|error| RequestRejection::new(error.to_string()))
        }
        .boxed()
    }
}
