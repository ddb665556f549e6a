//! Sends the liveness probes that a guest has passed to the target of its migration. Without that, a guest that hangs before
//! its first probe there would look like one that never came up, and never be reset.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use statemachine::codec;
use statemachine::ids::{HostId, MigrationId, VmId};

use super::run_dir::RunDir;
use crate::cluster::Cluster;
use crate::migration::source::Transfer;
use crate::peer::kind;

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// A failure does not stop the migration, because a host of release 0.4 rejects the request.
pub(super) async fn send(cluster: &dyn Cluster, run_dir: &RunDir, transfer: &Transfer) {
    let Some(probes) = run_dir.passed_probes() else { return };
    let body = Bytes::from(codec::encode(&(transfer.vm, transfer.migration, probes)));
    if let Err(error) = cluster.peer_call(transfer.target_host, kind::PASSED_PROBES, body, CALL_TIMEOUT).await {
        tracing::info!(vm = %transfer.vm, "the guest must pass its liveness probes again on the target: {error}");
    }
}

pub struct PassedProbesHandler {
    pub vms_dir: PathBuf,
}

impl PeerHandler for PassedProbesHandler {
    fn call(&self, _: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let vms_dir = self.vms_dir.clone();
        async move {
            let (vm, migration, probes): (VmId, MigrationId, String) =
                codec::decode(&body).map_err(|error| RequestRejection::new(error.to_string()))?;
            let run_dir = RunDir::for_vm(&vms_dir, vm);
            let recorded = run_dir.create().and_then(|()| run_dir.record_incoming_probes(migration, &probes));
            recorded.map(|()| Bytes::new()).map_err(|error| RequestRejection::new(error.to_string()))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use statemachine::state::Probe;

    use super::*;

    #[tokio::test]
    async fn only_the_guest_of_the_same_migration_inherits_the_passed_probes() {
        let (dir, vm) = (tempfile::tempdir().unwrap(), VmId::default());
        let [source, target] = ["source", "target"].map(|host| RunDir::for_vm(&dir.path().join(host), vm));
        source.create().and_then(|()| source.record_passed_probes(&[Probe::Agent])).unwrap();
        let body = codec::encode(&(vm, MigrationId(7), source.passed_probes().unwrap()));
        let handler = PassedProbesHandler { vms_dir: dir.path().join("target") };
        assert!(handler.call(HostId(1), kind::PASSED_PROBES, body.into()).await.is_ok());
        for (migration, inherits) in [(8, false), (7, true)] {
            std::fs::write(target.path().join("migration"), MigrationId(migration).to_string()).unwrap();
            target.adopt_incoming_probes().unwrap();
            assert_eq!(target.has_passed_probes(&[Probe::Agent]), inherits);
        }
    }
}
