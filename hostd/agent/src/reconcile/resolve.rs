//! Resolves `disk:<id>` in a definition to the disk's current files on this host, and `lun:<wwid>` to its device.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use statemachine::state::{BackingImage, Discard, Disk, OnError, VmSpec};
use statemachine::storage::{DiskId, VolumeId, direct_lun_wwid, disk_paths_mut, disks_of, extents};
use statemachine::{Epoch, Fold, State, VmId};
use storage::direct_lun;
use storage::medium::Access;
use storage::volumes::{Layer, Volumes};
use tokio::sync::watch;
use vmm_control::{DiskConfig, MediumConfig};

use super::guest_files::{self, GuestFilesError};
use super::lease_grace;
use super::write_ahead;

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// How long to retry a lookup. This host may lag behind the log, or may have just started and still be mounting the
/// domain.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(1500);
const RETRY_DELAY: Duration = Duration::from_millis(100);

type ChainResolver = fn(&Volumes, &State, VolumeId) -> storage::Result<Vec<Layer>>;

/// Prepares volumes before a guest opens them.
pub(crate) trait DiskPreparer: Send + Sync {
    /// Returns whether a volume was extended.
    fn extend_thin_volumes(&self, disks: &[DiskId]) -> bool;

    /// Mounts the backups under these disks. An error is reported when their files are resolved.
    fn mount_backups(&self, disks: &[DiskId]);

    /// Logs in to the iSCSI target of a direct LUN, if one is registered.
    fn log_in_to_lun(&self, state: &State, wwid: &str, access: Access) -> storage::Result;
}

/// The default resolver knows no stored disks.
#[derive(Debug, Clone, Default)]
pub struct DiskResolver {
    volumes_and_fold: Option<(Arc<Volumes>, watch::Receiver<Arc<Fold>>)>,
    /// The permits whose pre-start wait has finished and that have not started yet.
    ready_permits: Arc<Mutex<BTreeMap<VmId, Epoch>>>,
    /// Extends thin volumes. Set later, because it is built from the agent, which has this resolver.
    pub(crate) storage: Arc<OnceLock<Weak<dyn DiskPreparer>>>,
}

/// A definition that contains only paths, and the allowed paths for them.
pub struct ResolvedSpec {
    pub spec: VmSpec,
    pub allowed: Vec<PathBuf>,
}

impl DiskResolver {
    pub fn new(volumes: Arc<Volumes>, fold: watch::Receiver<Arc<Fold>>) -> DiskResolver {
        DiskResolver { volumes_and_fold: Some((volumes, fold)), ..DiskResolver::default() }
    }

    /// Call this after the wait for the metadata of these disks, which also waits for their domains to be connected.
    fn add_headroom(&self, disks: &[DiskId]) {
        let Some(((volumes, fold), storage)) =
            self.volumes_and_fold.as_ref().zip(self.storage.get().and_then(Weak::upgrade))
        else {
            return;
        };
        if storage.extend_thin_volumes(disks) {
            let fold = fold.borrow().clone();
            write_ahead::wait_for_guest_metadata(volumes, &fold.state, disks);
        }
    }

    fn mount_backups(&self, disks: &[DiskId]) {
        self.storage.get().and_then(Weak::upgrade).inspect(|storage| storage.mount_backups(disks));
    }

    /// A repository is less reliable than a domain, and its errors must neither reach the guest nor drop a write.
    fn pause_on_backup_errors(&self, disk: &mut Disk) {
        let Some(((_, fold), id)) = self.volumes_and_fold.as_ref().zip(DiskId::from_path(&disk.path)) else { return };
        if fold.borrow().state.backing_backup(id).is_some() {
            disk.on_error = OnError::Stop;
        }
    }

    /// The loop device under an encrypted file turns an aborted NFS request and an exceeded quota into EIO. Neither must
    /// reach the guest or drop a write.
    fn pause_on_loop_errors(&self, disk: &mut Disk) {
        let Some(((_, fold), id)) = self.volumes_and_fold.as_ref().zip(DiskId::from_path(&disk.path)) else { return };
        let fold = fold.borrow();
        if fold.state.chain_of_disk(id).into_iter().flatten().any(|(id, it)| id.is_encrypted() && it.extents.is_empty())
        {
            disk.on_error = OnError::Stop;
        }
    }

    /// A discard would return the space of a preallocated disk to its domain, so the guest is not offered it.
    fn keep_preallocation(&self, disk: &mut Disk) {
        let Some(((_, fold), id)) = self.volumes_and_fold.as_ref().zip(DiskId::from_path(&disk.path)) else { return };
        if fold.borrow().state.is_preallocated(id) {
            disk.discard = Discard::Ignore;
        }
    }

    fn ready_permits(&self) -> MutexGuard<'_, BTreeMap<VmId, Epoch>> {
        self.ready_permits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the pre-start waits once per permit ([`lease_grace::take`], [`write_ahead`]). Returns true if they took so
    /// long that the start must be planned again.
    pub fn wait_needs_replan(&self, vm: VmId, epoch: Epoch) -> bool {
        let Some((volumes, fold)) = &self.volumes_and_fold else { return false };
        if self.ready_permits().remove(&vm) == Some(epoch) {
            return false;
        }
        let (folds, fold, started) = (fold, fold.borrow().clone(), Instant::now());
        if !lease_grace::wait_for_revocation(volumes, folds, vm) {
            return true;
        }
        let spec = fold.state.vms.get(&vm).and_then(|vm| vm.granted_spec.as_deref());
        let disks: Vec<_> = spec.into_iter().flat_map(write_ahead::writable_disks).collect();
        write_ahead::wait_for_guest_metadata(volumes, &fold.state, &disks);
        self.add_headroom(&disks);
        self.mount_backups(&spec.into_iter().flat_map(disks_of).collect::<Vec<_>>());
        let has_waited = started.elapsed() > RESOLVE_TIMEOUT;
        self.ready_permits().extend(has_waited.then_some((vm, epoch)));
        has_waited
    }

    /// The VM generation ID, if it has ever changed. The log does not change it while the VM has a permit.
    pub(super) fn generation(&self, vm: VmId) -> Option<uuid::Uuid> {
        let (_, fold) = self.volumes_and_fold.as_ref()?;
        fold.borrow().state.vm_generations.get(&vm).copied()
    }

    /// The domain of each volume of a definition's stored disks. Does not touch storage.
    pub(super) fn domain_ids(&self, spec: &VmSpec) -> Vec<String> {
        let Some((_, fold)) = &self.volumes_and_fold else { return Vec::new() };
        let fold = fold.borrow().clone();
        let volumes = disks_of(spec).filter_map(|disk| fold.state.chain_of_disk(disk)).flatten();
        volumes.map(|(_, volume)| volume.domain.to_string()).collect()
    }

    /// Whether the cluster of the VM allows KSM.
    pub(super) fn allows_ksm(&self, vm: VmId) -> bool {
        let Some((_, fold)) = &self.volumes_and_fold else { return false };
        let state = &fold.borrow().state;
        state.vms.get(&vm).and_then(|vm| state.memory_policies.get(&vm.cluster)).is_some_and(|policy| policy.ksm)
    }

    /// The virtual size of a stored disk, and the space of its volumes, including those of its snapshots but not those
    /// of its template. Blocks on storage.
    pub(crate) fn size_and_allocation(&self, disk: DiskId) -> Option<(u64, u64)> {
        let (volumes, fold) = self.volumes_and_fold.as_ref()?;
        let fold = fold.borrow().clone();
        let bytes = fold.state.volumes.get(&fold.state.disks.get(&disk)?.top?)?.bytes;
        let disk_volumes = fold.state.chain_of_disk(disk)?.into_iter().filter(|(_, volume)| volume.disk == disk);
        let disk_volumes = disk_volumes.filter(|(id, _)| !fold.state.backup_volumes.contains(id));
        let allocated = disk_volumes.map(|(id, volume)| match volumes.store(volume.domain).ok()?.volume_file(id) {
            Some(file) => Some(file.metadata().ok()?.blocks() * STAT_BLOCK_BYTES),
            None => Some(extents::total_bytes(&volume.extents)),
        });
        Some((bytes, allocated.sum::<Option<u64>>()?))
    }

    /// Waits for the domain metadata of disks that are about to be hot-plugged.
    pub fn wait_for_metadata<'a>(&self, disks: impl IntoIterator<Item = &'a Disk>) {
        let Some((volumes, fold)) = &self.volumes_and_fold else { return };
        let managed_disks: Vec<_> =
            disks.into_iter().filter_map(|it| Some((DiskId::from_path(&it.path)?, it.read_only))).collect();
        let disks: Vec<_> = managed_disks.iter().map(|(id, _)| *id).collect();
        let fold = fold.borrow().clone();
        write_ahead::wait_for_guest_metadata(volumes, &fold.state, &disks);
        self.mount_backups(&disks);
        self.add_headroom(
            &managed_disks.iter().filter(|(_, read_only)| !read_only).map(|(id, _)| *id).collect::<Vec<_>>(),
        );
    }

    /// Waits for the metadata of a local disk before its files are reopened. They may be copies that a migration has
    /// just made current.
    pub(crate) fn wait_for_local_metadata(&self, path: &str) {
        let Some((volumes, fold)) = &self.volumes_and_fold else { return };
        let fold = fold.borrow().clone();
        if let Some(disk) = DiskId::from_path(path).filter(|disk| fold.state.has_local_layer(*disk)) {
            write_ahead::wait_for_guest_metadata(volumes, &fold.state, &[disk]);
        }
    }

    fn layers(&self, id: DiskId, resolve_chain: ChainResolver) -> Result<Vec<Layer>, GuestFilesError> {
        let unknown_disk_error = || GuestFilesError::DomainDisk {
            disk: id.to_string(),
            cause: "it has not been created yet, or does not belong to this site".to_owned(),
        };
        let (volumes, fold) = self.volumes_and_fold.as_ref().ok_or_else(unknown_disk_error)?;
        let lookup = || {
            let fold = fold.borrow().clone();
            let (name, top) = fold
                .state
                .disks
                .get(&id)
                .and_then(|disk| Some((&disk.name, disk.top?)))
                .ok_or_else(unknown_disk_error)?;
            // The target of a migration reaches the copy of a local disk, and not the original.
            let is_reachable =
                |top: &VolumeId| fold.state.volumes.get(top).is_some_and(|it| volumes.store(it.domain).is_ok());
            resolve_chain(volumes, &fold.state, fold.state.mirrored_top(id).filter(is_reachable).unwrap_or(top))
                .map_err(|why| GuestFilesError::DomainDisk { disk: name.clone(), cause: why.to_string() })
        };
        let started = Instant::now();
        loop {
            match lookup() {
                Err(_) if started.elapsed() < RESOLVE_TIMEOUT => std::thread::sleep(RETRY_DELAY),
                result => return result,
            }
        }
    }

    /// Blocks on storage. An unreachable ISO image is left unresolved, because the guest may be able to run without it.
    pub fn resolve(&self, spec: &VmSpec, allowed: &[PathBuf]) -> Result<ResolvedSpec, GuestFilesError> {
        self.resolve_with_access(Access::ReadWrite, spec, allowed)
    }

    /// Like [`DiskResolver::resolve`] for a preflight check. Its only side effects are the login and the scan for a
    /// missing direct LUN. No guest may use these paths.
    pub fn resolve_for_preflight(&self, spec: &VmSpec, allowed: &[PathBuf]) -> Result<ResolvedSpec, GuestFilesError> {
        self.resolve_with_access(Access::Inspect, spec, allowed)
    }

    /// The import of an oVirt domain, and `disk adopt` up to release 0.4, leave the old path as a hard link to a volume.
    /// A guest that wrote through it would corrupt the stored disk and its snapshots.
    fn check_not_adopted(&self, path: &str) -> Result<(), GuestFilesError> {
        let Some((volumes, fold)) = &self.volumes_and_fold else { return Ok(()) };
        let Some(file_metadata) = std::fs::metadata(path).ok().filter(|it| it.is_file() && it.nlink() > 1) else {
            return Ok(());
        };
        let fold = fold.borrow().clone();
        let mut files =
            fold.state.volumes.iter().filter_map(|(id, it)| volumes.store(it.domain).ok()?.volume_file(*id));
        let volume = files.find(|volume_file| {
            volume_file.metadata().is_ok_and(|it| (it.dev(), it.ino()) == (file_metadata.dev(), file_metadata.ino()))
        });
        // A definition that is already resolved has the volume's own path.
        if volume.is_none_or(|volume| volume.canonicalize().ok() == std::fs::canonicalize(path).ok()) {
            return Ok(());
        }
        let cause = "it is a hard link to a managed disk; attach that disk, or use a copy of the file".to_owned();
        Err(GuestFilesError::DomainDisk { disk: path.to_owned(), cause })
    }

    fn direct_lun(&self, spec: &VmSpec, disk: &Disk, access: Access) -> Result<Option<PathBuf>, GuestFilesError> {
        let Some(((_, fold), wwid)) = self.volumes_and_fold.as_ref().zip(direct_lun_wwid(&disk.path)) else {
            return Ok(None);
        };
        let fold = fold.borrow().clone();
        let disk_error = |cause: String| GuestFilesError::DomainDisk { disk: disk.id.clone(), cause };
        if let Some(storage) = self.storage.get().and_then(Weak::upgrade) {
            storage.log_in_to_lun(&fold.state, wwid, access).map_err(|cause| disk_error(cause.to_string()))?;
        }
        let device =
            direct_lun::device_path(&fold.state, wwid, access).map_err(|cause| disk_error(cause.to_string()))?;
        if disk.passthrough {
            storage::passthrough::check_is_scsi(wwid).map_err(|cause| disk_error(cause.to_string()))?;
        }
        // The device becomes an allowed path, through which a second disk could write to a read-only LUN.
        let device_node = device.canonicalize().map_err(|cause| disk_error(cause.to_string()))?;
        match spec.volumes().find(|it| std::fs::canonicalize(it.path).is_ok_and(|other| other == device_node)) {
            Some(alias) => Err(disk_error(format!("{} is the same LUN; detach it", alias.path))),
            None => Ok(Some(device)),
        }
    }

    fn resolve_with_access(
        &self,
        access: Access,
        spec: &VmSpec,
        allowed: &[PathBuf],
    ) -> Result<ResolvedSpec, GuestFilesError> {
        let chain: ChainResolver =
            if access == Access::ReadWrite { Volumes::linked_chain } else { Volumes::unmapped_top_layer };
        let mut writable_files = spec.volumes().filter(|it| !it.read_only && DiskId::from_path(it.path).is_none());
        writable_files.try_for_each(|file| self.check_not_adopted(file.path))?;
        let luns = spec.disks.iter().map(|disk| self.direct_lun(spec, disk, access)).collect::<Result<Vec<_>, _>>()?;
        let (mut spec, mut allowed) = (spec.clone(), allowed.to_vec());
        spec.disks.iter_mut().for_each(|disk| self.pause_on_backup_errors(disk));
        spec.disks.iter_mut().for_each(|disk| self.pause_on_loop_errors(disk));
        spec.disks.iter_mut().for_each(|disk| self.keep_preallocation(disk));
        for (disk, device) in spec.disks.iter_mut().zip(luns).filter_map(|(disk, lun)| Some((disk, lun?))) {
            disk.path = device.display().to_string();
            allowed.push(device);
        }
        let mut chains = Vec::new();
        for (path, content) in disk_paths_mut(&mut spec) {
            let layers = match DiskId::from_path(path).map(|id| self.layers(id, chain)) {
                Some(Err(why)) if content != statemachine::storage::DiskContent::Iso => return Err(why),
                result => result.and_then(Result::ok).unwrap_or_default(),
            };
            layers.iter().take(1).for_each(|top| *path = top.path.display().to_string());
            allowed.extend(layers.iter().map(|layer| layer.path.clone()));
            chains.push(layers);
        }
        // `disk_paths_mut` yields the disks first.
        for (disk, (top, backing_layers)) in
            spec.disks.iter_mut().zip(&chains).filter_map(|(disk, chain)| Some((disk, chain.split_first()?)))
        {
            disk.format = top.format;
            disk.backing = backing_layers
                .iter()
                .map(|it| BackingImage { path: it.path.display().to_string(), format: it.format })
                .collect();
        }
        Ok(ResolvedSpec { spec, allowed })
    }

    pub fn disk_config(&self, disk: &Disk, allowed: &[PathBuf]) -> Result<DiskConfig, GuestFilesError> {
        let ResolvedSpec { spec, allowed } =
            self.resolve(&VmSpec { disks: vec![disk.clone()], ..VmSpec::default() }, allowed)?;
        guest_files::disk_config(&spec.disks[0], &allowed)
    }

    pub fn medium(&self, image: &str, allowed: &[PathBuf]) -> Result<MediumConfig, GuestFilesError> {
        match DiskId::from_path(image) {
            Some(id) => Ok(MediumConfig {
                name: image.to_owned(),
                path: self.layers(id, Volumes::linked_chain)?.swap_remove(0).path,
            }),
            None => guest_files::medium_config(image, allowed),
        }
    }
}
