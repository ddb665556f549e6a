//! Keeps a guest from getting another host's file of the same path (ADR 96).
//!
//! A host records its files before a guest writes them. Any other host passes a [`PathCheck`] before it opens them:
//! in its preflight check, so that the scheduler avoids it, and again when it acts, because a placement can choose a
//! host that was not queried or that lagged behind the log.

mod backing;
mod identity;
mod peer;
mod record;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use statemachine::ids::{HostId, VmId};
use statemachine::state::{
    FileIdentity, FileLocation, Liveness, PathBinding, VmSpec, Volume, bound_volumes, is_host_path, read_only_volumes,
};
use statemachine::{Fold, reasons};

use self::identity::{FileUse, is_network_device};
pub use self::peer::FileIdentityHandler;
use self::peer::{Peer, identify_local_file, is_on_network_storage};
pub use self::record::RecordError;
pub(crate) use self::record::{record, task};
use crate::cluster::Cluster;

/// 1 MiB, because preflight checks and starts must be quick.
const QUICK_READ: FileUse = FileUse::Read { samples: 16 };
/// 64 MiB, which the source of a migration can wait for.
const THOROUGH_READ: FileUse = FileUse::Read { samples: 1024 };
/// Shorter than the timeout of the preflight request.
const PREFLIGHT_QUERY_TIMEOUT: Duration = Duration::from_millis(1500);
const QUERY_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of hosts that are queried in place of one that has failed.
const PROBED_HOSTS_MAX: usize = 3;

fn file_use_of(volume: &Volume<'_>) -> FileUse {
    if volume.read_only { QUICK_READ } else { FileUse::Write }
}

/// The files that `host` has under the paths that a rebind moves to it. Blocks like a [`PathCheck`].
pub fn files_for_rebind(
    cluster: &dyn Cluster,
    vm: VmId,
    host: HostId,
) -> Result<BTreeMap<String, FileIdentity>, String> {
    let (check, mut files) = (PathCheck::new(cluster, &[], vm), BTreeMap::new());
    let state = &check.fold.state;
    // These hosts cannot identify files, and the state machine rejects them with the actual reason.
    if state.feature_level() < PathBinding::FEATURE_LEVEL || state.is_witness(host) {
        return Ok(files);
    }
    for volume in state.volumes_to_rebind(vm) {
        let identity = check.peer(host).and_then(|peer| peer.identify(volume.path, file_use_of(&volume)));
        files.extend(
            identity
                .map_err(|why| check.comparison_failure(&volume, host, &why))?
                .map(|file| (volume.normalized_path(), file)),
        );
    }
    Ok(files)
}

/// What the job of `disk adopt` checks on this host, for a dry run. Blocks like a [`PathCheck`].
pub fn check_adoption(cluster: &dyn Cluster, allowed: &[PathBuf], vm: VmId) -> Result<(), String> {
    let check = PathCheck { is_dry_run: true, ..PathCheck::new(cluster, allowed, vm) };
    let Some(mut spec) = check.fold.state.vms.get(&vm).map(|vm| VmSpec::clone(&vm.spec)) else { return Ok(()) };
    spec.disks.retain(|disk| !disk.read_only && !disk.shareable);
    // Missing UEFI variables are adopted as empty ones.
    for volume in bound_volumes(&spec).filter(|volume| spec.disks.iter().any(|disk| disk.path == volume.path)) {
        if identify_local_file(volume.path, FileUse::WouldWrite, allowed)?.is_none() {
            let (path, host) = (volume.path, check.host_name(cluster.host()));
            return Err(format!("{path} does not exist on host {host}; run the command on a host that has the file"));
        }
    }
    check.before_open(&spec)
}

/// Compares this host's files with those that a guest has used. The checks block on storage and on other hosts, and
/// need the context of the runtime. An error is the complete reason for the user.
pub(crate) struct PathCheck<'a> {
    cluster: &'a dyn Cluster,
    fold: Arc<Fold>,
    allowed: &'a [PathBuf],
    vm: VmId,
    is_preflight: bool,
    is_dry_run: bool,
}

impl<'a> PathCheck<'a> {
    pub(crate) fn new(cluster: &'a dyn Cluster, allowed: &'a [PathBuf], vm: VmId) -> PathCheck<'a> {
        PathCheck { cluster, fold: cluster.fold(), allowed, vm, is_preflight: false, is_dry_run: false }
    }

    pub(crate) fn for_preflight(self) -> PathCheck<'a> {
        PathCheck { is_preflight: true, ..self }
    }

    /// Before a start, a hot plug or an adoption. The bound host may have replaced its own files.
    pub(crate) fn before_open(&self, spec: &VmSpec) -> Result<(), String> {
        let (bindings, local_host) = (self.fold.state.path_bindings_of(self.vm), self.cluster.host());
        let read_only = read_only_volumes(spec).map(|volume| (volume, true));
        for (volume, is_now_read_only) in bound_volumes(spec).map(|volume| (volume, false)).chain(read_only) {
            let Some(binding) = bindings.get(&volume.normalized_path()) else { continue };
            if binding.host.is_none() && is_on_network_storage(Path::new(volume.path)) {
                continue;
            }
            for writer in self.fold.state.possible_writers(self.vm, binding).into_iter().filter(|it| *it != local_host)
            {
                let has_file = self.has_file_of(writer, &volume, is_now_read_only, binding.identity.as_ref());
                if !has_file.map_err(|why| self.comparison_failure(&volume, writer, &why))? {
                    let (writer, local_host, vm) = (self.host_name(writer), self.host_name(local_host), self.vm_name());
                    return Err(match binding.host {
                        Some(_) => reasons::path_bound_to_host(&volume.path, &writer, &vm, &local_host),
                        None => reasons::path_writer_unknown(&volume.path, &writer, &vm, &local_host),
                    });
                }
            }
        }
        Ok(())
    }

    /// On the target of a migration. A suspended guest resumes on the host of its files.
    pub(crate) fn before_receive(&self, spec: &VmSpec) -> Result<(), String> {
        let permit = self.fold.state.vms.get(&self.vm).and_then(|vm| vm.permit);
        let Some(source) = permit.map(|permit| permit.host).filter(|host| *host != self.cluster.host()) else {
            return Ok(());
        };
        let bindings = self.fold.state.path_bindings_of(self.vm);
        for volume in bound_volumes(spec).filter(|volume| !volume.read_only) {
            let recorded = bindings.get(&volume.normalized_path()).and_then(|binding| binding.identity.as_ref());
            self.require_shared(&volume, source, self.has_open_file(&volume, source, recorded))?;
        }
        for volume in spec.volumes().filter(|volume| volume.read_only && is_host_path(volume)) {
            match self.has_equal_content(&volume, source) {
                Ok(true) => {}
                Ok(false) => return Err(reasons::file_differs_from_source(&volume.path, &self.host_name(source))),
                // The migration repeats the comparison with more time.
                Err(_) if self.is_preflight => {}
                Err(why) => return Err(self.comparison_failure(&volume, source, &why)),
            }
        }
        Ok(())
    }

    /// On the source of a migration, in place of a target that is too old to check its files.
    pub(crate) fn before_send(&self, target: HostId) -> Result<(), String> {
        let spec = self.fold.state.vms.get(&self.vm).and_then(|vm| vm.granted_spec.as_deref());
        let Some(spec) = spec.filter(|_| self.is_older_release(target)) else { return Ok(()) };
        for volume in bound_volumes(spec).filter(|volume| !volume.read_only && Path::new(volume.path).is_file()) {
            let is_shared = self.peer(target).and_then(|peer| peer.shares_directory_of(Path::new(volume.path)));
            let is_shared = is_shared.map_err(|why| self.comparison_failure(&volume, target, &why))?;
            self.require_shared(&volume, self.cluster.host(), Ok(is_shared))?;
        }
        Ok(())
    }

    fn require_shared(&self, volume: &Volume<'_>, source: HostId, shared: Result<bool, String>) -> Result<(), String> {
        match shared.map_err(|why| self.comparison_failure(volume, source, &why))? {
            true => Ok(()),
            false => Err(reasons::file_not_shared(&volume.path, &self.host_name(source), &self.vm_name())),
        }
    }

    fn has_file_of(
        &self,
        writer: HostId,
        volume: &Volume<'_>,
        is_now_read_only: bool,
        recorded: Option<&FileIdentity>,
    ) -> Result<bool, String> {
        let file_use = if self.is_dry_run && !volume.read_only { FileUse::WouldWrite } else { file_use_of(volume) };
        let local_file = identify_local_file(volume.path, file_use, self.allowed)?;
        let is_unmarked =
            matches!(local_file, Some(FileIdentity { location: FileLocation::File { entry: None, .. }, .. }));
        if file_use == FileUse::WouldWrite
            && is_unmarked
            && self.peer(writer).is_ok_and(|peer| peer.would_see_new_marker(Path::new(volume.path)))
        {
            return Ok(true);
        }
        let is_shared = |remote_file: &FileIdentity| {
            local_file.as_ref().is_some_and(|local_file| local_file.is_same_entry(remote_file))
        };
        let matches_local = |remote_file: &FileIdentity| {
            is_shared(remote_file)
                || volume.read_only
                    && local_file.as_ref().is_some_and(|local_file| local_file.content == remote_file.content)
        };
        let query = || self.peer(writer)?.identify(volume.path, file_use);
        match recorded {
            Some(recorded) if is_shared(recorded) => return Ok(true),
            // An administrator may have replaced the writer's file since it was recorded.
            Some(recorded) if is_now_read_only => {
                return Ok(matches_local(query().ok().flatten().as_ref().unwrap_or(recorded)));
            }
            // The directory may have been moved to shared storage since.
            Some(recorded) => {
                return Ok(matches_local(recorded) || query().is_ok_and(|it| it.as_ref().is_some_and(matches_local)));
            }
            None => {}
        }
        // If no content can be compared, a copy passes only for a file that no guest has written.
        let fallback_volume = Volume { read_only: volume.read_only && !is_now_read_only, ..*volume };
        // A host without the file has no data to lose: the path was added after the VM had run there.
        let comparison = match self.is_older_release(writer) {
            true => self.peer(writer).and_then(|peer| {
                let is_file = local_file
                    .as_ref()
                    .is_none_or(|local_file| matches!(local_file.location, FileLocation::File { .. }));
                Ok(is_file && !peer.has_file(Path::new(volume.path))?
                    || is_shared_with_older_release(peer, &fallback_volume, local_file.as_ref())?)
            }),
            false => query().map(|remote_file| remote_file.as_ref().is_none_or(matches_local)),
        };
        Ok(comparison.unwrap_or_else(|_| {
            local_file.is_some_and(|local_file| self.is_shared_storage(&fallback_volume, &local_file))
        }))
    }

    /// What is left to check if the bound host has failed before it has recorded its file.
    fn is_shared_storage(&self, volume: &Volume<'_>, local_file: &FileIdentity) -> bool {
        let (state, path) = (&self.fold.state, Path::new(volume.path));
        if let FileLocation::Device { .. } = local_file.location {
            return volume.read_only || is_network_device(path);
        }
        let other_hosts = state.hosts.iter().filter(|(id, host)| **id != self.cluster.host() && !host.is_witness());
        let mut other_hosts = other_hosts.filter_map(|(id, _)| self.peer(*id).ok()).take(PROBED_HOSTS_MAX);
        volume.read_only
            || is_on_network_storage(path)
            || other_hosts.any(|it| it.shares_directory_of(path) == Ok(true))
    }

    /// Whether the path leads to the very file that the guest has open on `source`.
    fn has_open_file(
        &self,
        volume: &Volume<'_>,
        source: HostId,
        recorded: Option<&FileIdentity>,
    ) -> Result<bool, String> {
        let Some(local_file) = identify_local_file(volume.path, FileUse::Write, self.allowed)? else {
            return Ok(false);
        };
        let matches_local = |remote_file: &FileIdentity| local_file.is_same_file(remote_file);
        match recorded {
            Some(recorded) => Ok(matches_local(recorded)),
            None if self.is_older_release(source) => {
                is_shared_with_older_release(self.peer(source)?, volume, Some(&local_file))
            }
            None => Ok(self.peer(source)?.identify(volume.path, FileUse::Write)?.as_ref().is_some_and(matches_local)),
        }
    }

    /// A file that this host lacks is left to the start of the VMM. One that the source has lost cannot be compared.
    fn has_equal_content(&self, volume: &Volume<'_>, source: HostId) -> Result<bool, String> {
        let Ok(Some(local_file)) = identify_local_file(volume.path, QUICK_READ, self.allowed) else { return Ok(true) };
        if self.is_older_release(source) {
            return Ok(true);
        }
        let peer = self.peer(source)?;
        let Some(remote_file) = peer.identify(volume.path, QUICK_READ)? else { return Ok(true) };
        if local_file.is_same_file(&remote_file) {
            return Ok(true);
        }
        if local_file.content != remote_file.content || self.is_preflight {
            return Ok(local_file.content == remote_file.content);
        }
        let local_file = identify_local_file(volume.path, THOROUGH_READ, self.allowed)?.map(|file| file.content);
        Ok(local_file == peer.identify(volume.path, THOROUGH_READ)?.map(|file| file.content))
    }

    fn peer(&self, host: HostId) -> Result<Peer<'a>, String> {
        let timeout = if self.is_preflight { PREFLIGHT_QUERY_TIMEOUT } else { QUERY_TIMEOUT };
        match self.fold.state.hosts.get(&host).is_some_and(|host| host.liveness == Liveness::Alive) {
            true => Ok(Peer { cluster: self.cluster, host, timeout }),
            false => Err(reasons::HOST_NOT_RESPONDING.to_owned()),
        }
    }

    fn is_older_release(&self, host: HostId) -> bool {
        self.fold.state.hosts.get(&host).is_some_and(|host| host.facts.feature_level < PathBinding::FEATURE_LEVEL)
    }

    fn comparison_failure(&self, volume: &Volume<'_>, host: HostId, why: &str) -> String {
        reasons::file_not_compared(&volume.path, &self.host_name(host), &why)
    }

    fn host_name(&self, id: HostId) -> String {
        self.fold.state.hosts.get(&id).map_or_else(|| id.to_string(), |host| host.name.clone())
    }

    fn vm_name(&self) -> String {
        self.fold.state.vms.get(&self.vm).map_or_else(|| self.vm.to_string(), |vm| vm.name.clone())
    }
}

/// A host of release 0.4 can only show that it shares a directory. It cannot identify a device, or read a file.
fn is_shared_with_older_release(
    peer: Peer<'_>,
    volume: &Volume<'_>,
    local_file: Option<&FileIdentity>,
) -> Result<bool, String> {
    match local_file.map(|local_file| &local_file.location) {
        None => Ok(false),
        Some(_) if volume.read_only => Ok(true),
        Some(FileLocation::Device { .. }) => Ok(is_network_device(Path::new(volume.path))),
        Some(FileLocation::File { .. }) => peer.shares_directory_of(Path::new(volume.path)),
    }
}
