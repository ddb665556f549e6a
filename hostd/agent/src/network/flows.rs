//! Copies the UDP flows of a migrating guest to the target, so that they keep their outside address. A failed copy does
//! not affect the migration.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::tasks;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use overlay::UdpFlow;
use statemachine::ids::MigrationId;
use statemachine::{HostId, VmId, codec};
use tokio_util::task::AbortOnDropHandle;

use super::networks::{Networks, SharedOverlay, blocking};
use crate::background::{NO_PERIOD, Pass, PassResult, Task};
use crate::cluster::Cluster;
use crate::peer::kind;

const COPY_INTERVAL: Duration = Duration::from_secs(2);
/// The target rejects a copy until it has applied the start of the migration.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const FLOWS_PER_CALL: usize = 1024;

/// Also copies the connections of security groups.
pub(super) fn task(shared: Arc<SharedOverlay>, cluster: Arc<dyn Cluster>) -> Task {
    let folds = shared.fold.clone();
    let copier = FlowCopier { shared, cluster, outgoing_migrations: BTreeSet::new(), copy_tasks: Vec::new() };
    Task::new("network-flows", NO_PERIOD, copier, |copier| copier.start_new_copies().boxed()).on_change(folds)
}

struct FlowCopier {
    shared: Arc<SharedOverlay>,
    cluster: Arc<dyn Cluster>,
    outgoing_migrations: BTreeSet<(VmId, MigrationId, HostId)>,
    copy_tasks: Vec<AbortOnDropHandle<()>>,
}

impl FlowCopier {
    async fn start_new_copies(&mut self) -> PassResult {
        let state = &self.cluster.fold().state;
        let outgoing = state.active_migrations().filter(|(_, it)| it.from == self.shared.host && state.has_networks());
        let outgoing: BTreeSet<_> = outgoing.map(|(vm, migration)| (vm, migration.id, migration.to)).collect();
        self.copy_tasks.retain(|copy| !copy.is_finished());
        for &(vm, id, to) in outgoing.difference(&self.outgoing_migrations) {
            let (shared, cluster) = (self.shared.clone(), self.cluster.clone());
            self.copy_tasks.push(AbortOnDropHandle::new(tasks::spawn_job("network-flow-copy", async move {
                let connections = super::connections::send_until_end(&shared, &*cluster, vm, id, to);
                futures::future::join(send_until_end(&shared, &*cluster, vm, id, to), connections).await;
            })));
        }
        self.outgoing_migrations = outgoing;
        Ok(Pass::Done)
    }
}

/// The last copy follows the end of the migration, for the flows that began just before the pause.
async fn send_until_end(
    shared: &Arc<SharedOverlay>,
    cluster: &dyn Cluster,
    vm: VmId,
    id: MigrationId,
    target_host: HostId,
) {
    let (mut fold, mut has_ended, mut retry_delay) = (shared.fold.clone(), false, RETRY_DELAY);
    loop {
        let result = send(shared, cluster, vm, target_host).await;
        let result =
            result.inspect_err(|error| tracing::debug!(%vm, "cannot copy the UDP flows of the guest: {error}"));
        if has_ended {
            return;
        }
        let delay = if result.is_ok() { COPY_INTERVAL } else { retry_delay };
        retry_delay = COPY_INTERVAL.min(2 * retry_delay);
        let migration_end =
            fold.wait_for(|fold| fold.state.active_migration(vm).is_none_or(|migration| migration.id != id));
        has_ended = tokio::time::timeout(delay, migration_end.map(drop)).await.is_ok();
    }
}

async fn send(shared: &Arc<SharedOverlay>, cluster: &dyn Cluster, vm: VmId, target_host: HostId) -> Result<(), String> {
    let Some(export) = shared.run(move |overlay| overlay.export_flows(vm)).await else { return Ok(()) };
    for flows in blocking(export).await.map_err(|error| error.to_string())?.chunks(FLOWS_PER_CALL) {
        let body = Bytes::from(codec::encode(&(vm, flows)));
        cluster.peer_call(target_host, kind::UDP_FLOWS, body, CALL_TIMEOUT).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Receives the flows of a guest from the host that it migrates from.
pub struct FlowHandler(pub Networks);

impl PeerHandler for FlowHandler {
    fn call(&self, from: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let Self(Networks(shared)) = self;
        let shared = shared.clone();
        async move {
            let shared = shared.ok_or_else(|| RequestRejection::new("this host has no networks"))?;
            let (vm, flows): (VmId, Vec<UdpFlow>) =
                codec::decode(&body).map_err(|error| RequestRejection::new(error.to_string()))?;
            let fold = shared.fold.borrow().clone();
            let source = fold.state.active_migration(vm).map(|migration| migration.from);
            if source.or_else(|| fold.state.former_gateways.get(&vm)?.first().copied()) != Some(from) {
                return Err(RequestRejection::new("the VM does not migrate from the calling host"));
            }
            let import = shared.run(move |overlay| overlay.import_flows(vm, flows)).await;
            let import = import.ok_or_else(|| RequestRejection::new("this host has not caught up with the log"))?;
            blocking(import).await.map(|()| Bytes::new()).map_err(|error| RequestRejection::new(error.to_string()))
        }
        .boxed()
    }
}
