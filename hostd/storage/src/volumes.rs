//! The domains that this host is connected to, and the files and devices of their volumes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use statemachine::State;
use statemachine::state::DiskFormat;
use statemachine::storage::{Allocation, DomainId, StoredVolume, VolumeId, extents};

use crate::backup_mounts::BackupMounts;
use crate::direct::DirectFile;
use crate::error::ignore_kind;
use crate::luks::{self, Container, CryptDevices, DomainKeys};
use crate::mapper::DeviceMapper;
use crate::recorded::RecordedMetadata;
use crate::store::{self, Store};
use crate::{Error, PathContext, Result, metadata};

/// The offset of the big-endian virtual size in a qcow2 header.
const QCOW2_SIZE_OFFSET: u64 = 24;
const LINK_GRACE_SECONDS: u64 = 60;

/// A volume's path and format on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layer {
    pub path: PathBuf,
    pub format: DiskFormat,
}

impl Layer {
    /// The size that a guest sees if this layer is the top.
    pub(crate) fn virtual_bytes(&self) -> Result<u64> {
        let file = DirectFile::open(&self.path, false)?;
        match self.format {
            // The header's other fields may change under a running guest.
            DiskFormat::Qcow2 => {
                Ok(file.read(QCOW2_SIZE_OFFSET, 8)?.iter().fold(0, |size, byte| size << 8 | u64::from(*byte)))
            }
            DiskFormat::Raw => file.size_bytes(),
        }
    }
}

#[derive(Debug)]
pub struct Volumes {
    /// A directory with a symlink for each volume that a guest uses. An image finds its backing file there, whichever
    /// domain holds it.
    links_dir: PathBuf,
    stores: Mutex<BTreeMap<DomainId, Arc<Store>>>,
    /// One lock per domain, so that a hung domain blocks no other.
    mappers: Mutex<BTreeMap<DomainId, Arc<Mutex<DeviceMapper>>>>,
    crypt_devices: Mutex<BTreeMap<DomainId, Arc<Mutex<CryptDevices>>>>,
    keys: OnceLock<Box<dyn DomainKeys>>,
    /// The last metadata record read from each domain.
    metadata_cache: Mutex<BTreeMap<DomainId, Arc<RecordedMetadata>>>,
    /// In the directory `backups` beside `links`.
    pub backups: BackupMounts,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Volumes {
    pub fn new(links_dir: PathBuf) -> Volumes {
        let backups = BackupMounts::new(links_dir.with_file_name("backups"));
        let (stores, mappers, crypt_devices, keys, metadata_cache) = Default::default();
        Volumes { links_dir, backups, stores, mappers, crypt_devices, keys, metadata_cache }
    }

    /// Only the first call has an effect.
    pub fn set_key_source(&self, keys: Box<dyn DomainKeys>) {
        self.keys.get_or_init(|| keys);
    }

    fn passphrase(&self, domain: DomainId, may_create: bool) -> Result<String> {
        self.keys.get().ok_or(Error::Interrupted)?.passphrase(domain, may_create)
    }

    /// Registers a domain that was probed and matches the log.
    pub fn register_store(&self, store: Store) {
        locked(&self.stores).insert(store.id, Arc::new(store));
    }

    pub fn unregister_store(&self, domain: DomainId) {
        locked(&self.stores).remove(&domain);
        locked(&self.metadata_cache).remove(&domain);
    }

    pub fn store(&self, domain: DomainId) -> Result<Arc<Store>> {
        let not_connected = || {
            Error::Rejected("the storage domain is not reachable from this host; see `quorate storage list`".to_owned())
        };
        locked(&self.stores).get(&domain).cloned().ok_or_else(not_connected)
    }

    /// The domain's current metadata. Reads the head on every call, and the body only when it has changed.
    pub fn recorded_metadata(&self, domain: DomainId) -> Result<Arc<RecordedMetadata>> {
        let store = self.store(domain)?;
        let newest = metadata::newest_version(&store)?;
        if let Some(cached) = locked(&self.metadata_cache).get(&domain).filter(|cached| Some(cached.head) == newest) {
            return Ok(cached.clone());
        }
        let (head, description) = metadata::newest_complete(&store, u64::MAX)?.ok_or(Error::Interrupted)?;
        let recorded_metadata = Arc::new(RecordedMetadata::new(head, description));
        locked(&self.metadata_cache).insert(domain, recorded_metadata.clone());
        Ok(recorded_metadata)
    }

    fn mapper(&self, domain: DomainId) -> Arc<Mutex<DeviceMapper>> {
        locked(&self.mappers).entry(domain).or_insert_with(|| Arc::new(Mutex::new(DeviceMapper::new(domain)))).clone()
    }

    fn crypt_devices(&self, domain: DomainId) -> Arc<Mutex<CryptDevices>> {
        let new = || Arc::new(Mutex::new(CryptDevices::new(&self.links_dir, domain)));
        locked(&self.crypt_devices).entry(domain).or_insert_with(new).clone()
    }

    /// The volume's image: a file, or a device with all extents allocated so far.
    pub fn layer(&self, id: VolumeId, volume: &StoredVolume) -> Result<Layer> {
        self.layer_named(id, id, volume)
    }

    /// Like [`Volumes::layer`], through devices that no guest has open.
    pub(crate) fn private_layer(&self, id: VolumeId, volume: &StoredVolume) -> Result<Layer> {
        // The end of the ID marks an encrypted volume.
        let (random_high_bits, low_bits) = (uuid::Uuid::new_v4().as_u64_pair().0, id.0.as_u64_pair().1);
        self.layer_named(VolumeId(uuid::Uuid::from_u64_pair(random_high_bits, low_bits)), id, volume)
    }

    fn layer_named(&self, name: VolumeId, id: VolumeId, volume: &StoredVolume) -> Result<Layer> {
        let (container, format) = (self.container_path_named(name, id, volume)?, volume.allocation.format());
        if !id.is_encrypted() {
            return Ok(Layer { path: container, format });
        }
        let is_file = self.store(volume.domain)?.root().is_some();
        let size_bytes = match format {
            // The file is longer while a merge extends it, and what is not zeroed yet decrypts to noise.
            DiskFormat::Raw if is_file => id.header_bytes() + volume.bytes,
            DiskFormat::Raw | DiskFormat::Qcow2 => DirectFile::open(&container, false)?.size_bytes()?,
        };
        let (devices, fetch_passphrase) = (self.crypt_devices(volume.domain), || self.passphrase(volume.domain, false));
        // Waiting for the leader under the lock would delay the extension of other guests' volumes.
        let is_open = locked(&devices).is_open(name);
        let prefetched = (!is_open).then(fetch_passphrase).transpose()?;
        let container = Container { path: &container, is_file, size_bytes };
        Ok(Layer {
            path: locked(&devices).open(name, container, || prefetched.map_or_else(fetch_passphrase, Ok))?,
            format,
        })
    }

    /// Writes the LUKS header of a new encrypted volume.
    pub(crate) fn format_luks(&self, id: VolumeId, volume: &StoredVolume) -> Result {
        luks::format(&self.container_path(id, volume)?, id, &self.passphrase(volume.domain, true)?)
    }

    /// The file or device as it is on the storage, which for an encrypted volume has the header and the ciphertext.
    pub fn container_path(&self, id: VolumeId, volume: &StoredVolume) -> Result<PathBuf> {
        self.container_path_named(id, id, volume)
    }

    fn container_path_named(&self, name: VolumeId, id: VolumeId, volume: &StoredVolume) -> Result<PathBuf> {
        let store = self.store(volume.domain)?;
        if let Some(file) = store.volume_file(id) {
            return store::require_regular_file(file);
        }
        let all_segments = store.device_segments(&volume.extents, extents::total_bytes(&volume.extents))?;
        let segments = match all_segments.first().filter(|_| volume.allocation != Allocation::Thin) {
            Some(first) => {
                let image_bytes = volume.bytes.next_multiple_of(sector_bytes(first.device)?);
                store.device_segments(&volume.extents, id.header_bytes() + image_bytes)?
            }
            None => all_segments,
        };
        locked(&self.mapper(volume.domain)).map(name, &segments)
    }

    /// The size of the file or device of a raw volume. Creates no device on LUNs.
    pub fn raw_bytes(&self, id: VolumeId, volume: &StoredVolume) -> Result<u64> {
        let store = self.store(volume.domain)?;
        match store.device_segments(&volume.extents, 1)?.first() {
            Some(first) => Ok(volume.bytes.next_multiple_of(sector_bytes(first.device)?)),
            None => self.layer(id, volume)?.virtual_bytes(),
        }
    }

    /// Like [`Volumes::layer`], for a volume that may be a backup volume.
    pub(crate) fn backing_layer(&self, state: &State, id: VolumeId, volume: &StoredVolume) -> Result<Layer> {
        match state.backup_volumes.get(&id) {
            Some(source) => Ok(Layer { path: self.backups.image_path(source)?, format: DiskFormat::Raw }),
            None => self.layer(id, volume),
        }
    }

    /// Moves a domain's devices to the LUN devices that it was last admitted with. Returns how many were elsewhere.
    pub fn retarget_mappings(&self, state: &State, domain: DomainId) -> Result<usize> {
        let store = self.store(domain)?;
        if store.root().is_some() {
            return Ok(0);
        }
        locked(&self.mapper(domain))
            .retarget(|id, bytes| store.device_segments(&state.volumes.get(&id)?.extents, bytes).ok())
    }

    /// A volume and its backing chain, top first.
    pub fn chain(&self, state: &State, top: VolumeId) -> Result<Vec<Layer>> {
        full_chain(state, top)?.into_iter().map(|(id, volume)| self.backing_layer(state, id, volume)).collect()
    }

    /// Like [`Volumes::chain`], but returns the symlinks, for a guest or a tool that follows backing file names.
    pub fn linked_chain(&self, state: &State, top: VolumeId) -> Result<Vec<Layer>> {
        fs::create_dir_all(&self.links_dir).io_context("create", &self.links_dir)?;
        let link = |(id, volume): (VolumeId, &StoredVolume)| {
            let (layer, path) = (self.backing_layer(state, id, volume)?, self.links_dir.join(id.to_string()));
            if fs::read_link(&path).ok().as_ref() != Some(&layer.path) {
                let temporary_link = path.with_extension(uuid::Uuid::new_v4().to_string());
                std::os::unix::fs::symlink(&layer.path, &temporary_link)
                    .and_then(|()| fs::rename(&temporary_link, &path))
                    .io_context("create", &path)?;
            }
            Ok(Layer { path, ..layer })
        };
        full_chain(state, top)?.into_iter().map(link).collect()
    }

    /// Checks that all layers exist and returns only the top, with its LUN or its encrypted file in place of a device.
    /// Creating devices takes seconds on a busy host.
    pub fn unmapped_top_layer(&self, state: &State, top: VolumeId) -> Result<Vec<Layer>> {
        let layer = |(id, volume): (VolumeId, &StoredVolume)| {
            let store = self.store(volume.domain)?;
            match store.device_segments(&volume.extents, 1)?.first() {
                Some(piece) => Ok(Layer { path: piece.device.to_owned(), format: volume.allocation.format() }),
                None => Ok(Layer { path: self.container_path(id, volume)?, format: volume.allocation.format() }),
            }
        };
        let stored =
            full_chain(state, top)?.into_iter().filter(|(id, _)| *id == top || !state.backup_volumes.contains(id));
        stored.map(layer).collect::<Result<Vec<_>>>().map(|layers| layers[..1].to_vec())
    }

    pub fn remove(&self, id: VolumeId, domain: DomainId) -> Result {
        if id.is_encrypted() {
            locked(&self.crypt_devices(domain)).close(id, true)?;
        }
        match self.store(domain)?.volume_file(id) {
            Some(file) => ignore_kind(ErrorKind::NotFound, fs::remove_file(&file).io_context("remove", &file))
                .and_then(|()| store::sync_parent(&file)),
            None => locked(&self.mapper(domain)).force_unmap(id),
        }
    }

    /// Removes a domain's devices that have been `idle` and are not `kept`, then dangling symlinks and those of deleted
    /// volumes.
    pub fn release_idle(
        &self,
        state: &State,
        domain: DomainId,
        idle_timeout: Duration,
        should_keep: &dyn Fn(VolumeId) -> bool,
    ) {
        locked(&self.crypt_devices(domain)).close_idle(idle_timeout, should_keep);
        locked(&self.mapper(domain)).unmap_idle(idle_timeout, should_keep);
        for name in store::list_directory(&self.links_dir).unwrap_or_default() {
            let link = self.links_dir.join(&name);
            // A recent symlink may belong to a volume that is newer than `state`.
            let is_old = link
                .symlink_metadata()
                .and_then(|it| it.modified())
                .is_ok_and(|at| at.elapsed().is_ok_and(|age| age.as_secs() > LINK_GRACE_SECONDS));
            let is_unmapped = fs::read_link(&link).is_ok_and(|target| target.starts_with("/dev") && !target.exists());
            if is_unmapped || is_old && name.parse().is_ok_and(|id| !state.volumes.contains(&id)) {
                let _ = fs::remove_file(link);
            }
        }
    }
}

pub(crate) fn sector_bytes(device: &Path) -> Result<u64> {
    File::open(device).and_then(|lun| Ok(rustix::fs::ioctl_blksszget(lun)?)).io_context("open", device).map(u64::from)
}

pub(crate) fn full_chain(state: &State, top: VolumeId) -> Result<Vec<(VolumeId, &StoredVolume)>> {
    state.backing_chain(top).ok_or_else(|| {
        Error::Rejected(format!("volume {top} or one of its backing volumes does not exist in this site"))
    })
}
