//! Records in the log which files this host has under a VM's disk paths.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use consensus::decider::ProposeError;
use futures::FutureExt;
use statemachine::command::{Actor, Command, Request};
use statemachine::ids::{Epoch, HostId, VmId};
use statemachine::state::{FileIdentity, PathBinding, VmSpec};
use statemachine::{Rejection, State};
use thiserror::Error;
use tokio::runtime::Handle;

use super::peer::identify_local_file;
use super::{FileUse, file_use_of};
use crate::background::{self, Pass, PassResult, Task};
use crate::cluster::Cluster;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
pub enum RecordError {
    #[error("cannot identify {path}: {why}")]
    Identify { path: String, why: String },
    #[error("cannot record which files the guest writes: {0}")]
    Log(ProposeError),
}

impl RecordError {
    /// Whether the start must be planned again, instead of failing.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            RecordError::Identify { .. } => false,
            RecordError::Log(ProposeError::Rejected(why)) => **why == Rejection::StaleReport,
            RecordError::Log(_) => true,
        }
    }
}

/// Binds the writable paths of `spec` to this host's files. The guest may open them only afterwards, because the other
/// hosts need the record if this one fails. Blocks, and needs the context of the runtime.
pub(crate) fn record(
    cluster: &dyn Cluster,
    allowed: &[PathBuf],
    (vm, epoch): (VmId, Epoch),
    spec: &VmSpec,
) -> Result<(), RecordError> {
    let (fold, host) = (cluster.fold(), cluster.host());
    if fold.state.feature_level() < PathBinding::FEATURE_LEVEL {
        return Ok(());
    }
    let (bindings, mut files) = (fold.state.path_bindings_of(vm), BTreeMap::new());
    for volume in fold.state.volumes_to_record(vm, host, spec) {
        let path = volume.normalized_path();
        let identity_result = identify_local_file(&path, file_use_of(&volume), allowed);
        let identity_result = identity_result.and_then(|file| file.ok_or_else(|| "it does not exist".to_owned()));
        let file = identity_result.map_err(|why| RecordError::Identify { path: path.clone(), why })?;
        if bindings.get(&path) != Some(&PathBinding::new(host, Some(file.clone()))) {
            files.insert(path, file);
        }
    }
    if files.is_empty() {
        return Ok(());
    }
    let command = Command::ReportVmPaths { host, vm, epoch: Some(epoch), files };
    let request = Request { actor: Actor::Host(host), origin: host, idempotency: None, command };
    Handle::current().block_on(cluster.propose(request)).map(drop).map_err(RecordError::Log)
}

/// Identifies the files of paths that are bound to this host without an identity, as after an upgrade from release 0.4.
/// Also follows what an administrator can change at any time: the disks below a volume, and the content of a disk that
/// has become read-only.
pub(crate) fn task(cluster: Arc<dyn Cluster>, allowed: Vec<PathBuf>) -> Task {
    let folds = cluster.watch_fold();
    Task::new("path-bindings", CHECK_INTERVAL, (cluster, allowed), |(cluster, allowed)| {
        refresh_bindings(&**cluster, allowed).boxed()
    })
    .on_change_of(folds, |fold| fold.state.feature_level())
}

async fn refresh_bindings(cluster: &dyn Cluster, allowed: &[PathBuf]) -> PassResult {
    let host = cluster.host();
    let paths_by_vm = monitored_paths(&cluster.fold().state, host);
    let mut result = Ok(Pass::Done);
    for (vm, paths) in paths_by_vm {
        let allowed = allowed.to_vec();
        // A file that is missing or unreadable is reported by the next start.
        let identify = move |(path, file_use): (String, FileUse)| {
            let file = identify_local_file(&path, file_use, &allowed).ok()??;
            Some((path, file))
        };
        let files = tokio::task::spawn_blocking(move || paths.into_iter().filter_map(identify).collect()).await;
        let mut files: BTreeMap<String, FileIdentity> = files.map_err(|error| error.to_string())?;
        let bindings = cluster.fold().state.path_bindings_of(vm);
        files.retain(|path, file| {
            let recorded = bindings.get(path).and_then(|binding| binding.identity.as_ref());
            recorded.is_none_or(|recorded| file != recorded && file.may_replace_record(recorded))
        });
        if !files.is_empty() {
            let command = Command::ReportVmPaths { host, vm, epoch: None, files };
            result = result.and(background::report(cluster, "the disk files of a VM", command).await);
        }
    }
    result
}

fn monitored_paths(state: &State, host: HostId) -> Vec<(VmId, BTreeMap<String, FileUse>)> {
    if state.feature_level() < PathBinding::FEATURE_LEVEL {
        return Vec::new();
    }
    let mut paths_by_vm = Vec::new();
    for (id, _) in state.vms.iter() {
        let volumes = state.volumes_to_monitor(*id, host);
        let paths: BTreeMap<_, _> =
            volumes.iter().map(|volume| (volume.normalized_path(), file_use_of(volume))).collect();
        paths_by_vm.extend((!paths.is_empty()).then_some((*id, paths)));
    }
    paths_by_vm
}
