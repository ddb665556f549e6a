//! Queries other hosts about their files. The queries block, and need the context of the runtime.

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use common::atomic_file::directory_of;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use statemachine::codec;
use statemachine::ids::{HostId, VmId};
use statemachine::state::{FileIdentity, VmSpec};
use tokio::runtime::Handle;
use vmm_control::lock::is_on_shared_file_system;

use super::identity::{self, FileUse, ProbeFile};
use crate::cluster::Cluster;
use crate::peer::kind;
use crate::preflight::PreflightRequest;
use crate::reconcile::guest_files::{self, GuestFilesError};
use crate::reconcile::preflight_slots::{self, StorageSet};

#[derive(Serialize, Deserialize)]
struct IdentityRequest {
    path: String,
    file_use: FileUse,
}

/// `None` if there is no such file.
pub(super) type IdentityResult = Result<Option<FileIdentity>, String>;

pub(super) fn identify_local_file(path: &str, file_use: FileUse, allowed: &[PathBuf]) -> IdentityResult {
    match guest_files::resolve("the file", Path::new(path), allowed, true) {
        Ok(target) => identity::identify(&target, file_use).map(Some).map_err(|error| error.to_string()),
        Err(GuestFilesError::Missing { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

/// Identifies files under these allowed paths for other hosts.
pub struct FileIdentityHandler(pub Vec<PathBuf>);

impl PeerHandler for FileIdentityHandler {
    fn call(&self, _: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let allowed = self.0.clone();
        async move {
            let IdentityRequest { path, file_use } =
                codec::decode(&body).map_err(|error| RequestRejection::new(error.to_string()))?;
            // Not the slots of this host's preflight checks, which may be waiting for the caller.
            let storage = StorageSet::from([format!("identity {}", directory_of(Path::new(&path)).display())]);
            let identity_result =
                preflight_slots::run(storage, move || identify_local_file(&path, file_use, &allowed)).await;
            let identity_result: IdentityResult =
                identity_result.unwrap_or_else(|problem| Err(problem.detail_with_action()));
            Ok(Bytes::from(codec::encode(&identity_result)))
        }
        .boxed()
    }
}

/// Another host.
#[derive(Clone, Copy)]
pub(super) struct Peer<'a> {
    pub cluster: &'a dyn Cluster,
    pub host: HostId,
    pub timeout: Duration,
}

impl Peer<'_> {
    fn call<T: DeserializeOwned>(&self, kind: PeerKind, request: &impl Serialize) -> Result<T, String> {
        let response = self.cluster.peer_call(self.host, kind, Bytes::from(codec::encode(request)), self.timeout);
        let response = Handle::current().block_on(response).map_err(|error| error.to_string())?;
        codec::decode(&response).map_err(|error| error.to_string())
    }

    pub(crate) fn identify(&self, path: &str, file_use: FileUse) -> IdentityResult {
        self.call(kind::FILE_IDENTITY, &IdentityRequest { path: path.to_owned(), file_use })?
    }

    /// Names the file as the kernel in a preflight request, which hosts of every release handle.
    pub(crate) fn has_file(&self, path: &Path) -> Result<bool, String> {
        let kernel = path.display().to_string();
        let spec = VmSpec { vcpus: 1, memory_mib: 64, kernel: kernel.clone(), ..VmSpec::default() };
        let request =
            PreflightRequest { vm: VmId::default(), name: "probe".to_owned(), spec: Arc::new(spec), incoming: false };
        match self.call::<Option<String>>(kind::PREFLIGHT, &request)? {
            None => Ok(true),
            Some(failure) if failure.contains(&kernel) && failure.contains("No such file") => Ok(false),
            Some(failure) => Err(failure),
        }
    }

    /// Whether the host sees a file that this one creates next to `path`. If none can be created, only the type of the
    /// file system is known.
    pub(crate) fn shares_directory_of(&self, path: &Path) -> Result<bool, String> {
        let path = follow_link(path).map_err(|it| it.to_string())?;
        match ProbeFile::create(directory_of(&path)) {
            Ok(probe) => self.has_file(&probe.path),
            Err(_) if is_on_network_storage(&path) => Ok(true),
            Err(error) => Err(format!("cannot create a file in its directory: {error}")),
        }
    }

    /// Whether a marker that this host created for `path` would show that both have the same file.
    pub(crate) fn would_see_new_marker(&self, path: &Path) -> bool {
        let Ok(path) = follow_link(path) else { return false };
        identity::is_mount_point(&path).is_ok_and(|is_mounted| !is_mounted)
            && ProbeFile::create(directory_of(&path)).is_ok_and(|probe| self.has_file(&probe.path) == Ok(true))
    }
}

fn follow_link(path: &Path) -> std::io::Result<PathBuf> {
    if path.is_symlink() { path.canonicalize() } else { Ok(path.to_owned()) }
}

pub(super) fn is_on_network_storage(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| is_on_shared_file_system(&file))
}
