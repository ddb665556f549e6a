//! Converts an oVirt domain to a Quorate domain in place. No data is copied, and each step is idempotent.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, fchown};

use aws_lc_rs::digest;
use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use data_encoding::HEXLOWER;
use statemachine::SiteId;
use statemachine::storage::{DomainMetadata, DomainRecord};

use super::layout::{Domain, Location, POOL_UUID_KEY};
use crate::error::ignore_kind;
use crate::medium::Medium;
use crate::store::{self, Store};
use crate::volumes::Volumes;
use crate::{Error, PathContext, Result, nfs, qemu_img, volume_group};

const CHECKSUM_KEY: &str = "_SHA_CKSUM";

impl Domain {
    /// Converts the domain, and stores the resulting layout in `description`.
    pub fn take_over(&self, site: SiteId, domain_metadata: &mut DomainMetadata, volumes: &Volumes) -> Result<Store> {
        let ids = domain_metadata
            .items
            .iter()
            .filter_map(|item| if let DomainRecord::Volume(id, _) = item { Some(id) } else { None });
        let imported_volumes: Vec<_> = ids.filter_map(|id| self.volumes.get_key_value(id)).collect();
        let mut store = self.store.clone();
        store.create_directories()?;
        if let (Medium::Devices(devices), Some(group)) = (&store.medium, &self.volume_group) {
            store.layout = volume_group::allocate_free_extents(devices)?;
            let ovirt_volumes = group.volumes.iter().filter(|(name, _)| {
                ![volume_group::METADATA_VOLUME, volume_group::DATA_VOLUME].contains(&name.as_str())
            });
            let unimported_volumes = ovirt_volumes
                .filter(|(_, logical)| imported_volumes.iter().all(|(_, it)| it.stored.extents != logical.extents));
            store.layout.reserved.extend(unimported_volumes.flat_map(|(_, logical)| &logical.extents));
        }
        // Mark only now, so that the domain stays usable by oVirt if the steps above lack space or permissions.
        self.write_pool_id(site)?;
        volumes.register_store(store.clone());
        for (id, volume) in imported_volumes {
            if let (Location::File(ovirt_path), Some(quorate_path)) = (&volume.location, store.volume_file(*id)) {
                nfs::retry_as_ovirt_user(|| {
                    ignore_kind(
                        ErrorKind::AlreadyExists,
                        fs::hard_link(ovirt_path, &quorate_path).io_context("create", &quorate_path),
                    )
                })?;
                store::sync_parent(&quorate_path)?;
            }
            // Old images have the backing file name `../<disk>/<volume>`.
            if let Some((parent, parent_volume)) =
                volume.stored.parent.and_then(|parent| self.volumes.get_key_value(&parent))
                && self.backing_name(volume).map_err(Error::Rejected)? != Some(parent.to_string())
            {
                qemu_img::rebase(
                    &volumes.layer(*id, &volume.stored)?.path,
                    (*parent, parent_volume.stored.allocation.format()),
                    &|_| Ok(()),
                )?;
            }
        }
        domain_metadata.layout = store.layout.clone();
        Ok(store)
    }

    /// Sets the pool ID, so that oVirt treats the domain as attached to another data center.
    fn write_pool_id(&self, site: SiteId) -> Result {
        let mut keys = self.keys.clone();
        keys.remove(CHECKSUM_KEY);
        keys.insert(POOL_UUID_KEY.to_owned(), site.to_string());
        let mut lines: Vec<String> = keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let checksum =
            HEXLOWER.encode(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, lines.concat().as_bytes()).as_ref());
        lines.push(format!("{CHECKSUM_KEY}={checksum}\n"));
        match (&self.store.medium, &self.volume_group) {
            _ if self.keys.get(POOL_UUID_KEY) == keys.get(POOL_UUID_KEY) => Ok(()),
            (Medium::Devices(devices), Some(group)) => {
                let old_tags = group.tags.iter().filter(|tag| {
                    [POOL_UUID_KEY, CHECKSUM_KEY].iter().any(|key| tag.starts_with(&format!("MDT_{key}=")))
                });
                let add_tag_options =
                    [format!("--addtag=MDT_{POOL_UUID_KEY}={site}"), format!("--addtag=MDT_{CHECKSUM_KEY}={checksum}")];
                let tags: Vec<_> = old_tags.map(|tag| format!("--deltag={tag}")).chain(add_tag_options).collect();
                volume_group::run(devices, &["vgchange", &group.name], &tags)?;
                volume_group::run(devices, &["vgchange", "--yes", "--systemid", "quorate", &group.name], &[])
            }
            (Medium::Directory(directory), _) => nfs::retry_as_ovirt_user(|| {
                let metadata_path = directory.join(format!("{}/dom_md/metadata", self.store.id));
                let temporary = metadata_path.with_extension(uuid::Uuid::new_v4().to_string());
                AtomicFile::new(&metadata_path, Fsync::File)
                    .temporary(TemporaryName::Exclusive(&temporary))
                    .mode(0o660)
                    .write_with(|file| {
                        copy_owner_and_mode(&fs::metadata(&metadata_path)?, file)?;
                        file.write_all(lines.join("\n").as_bytes())
                    })
                    .io_context("write", &metadata_path)
                    .and_then(|()| store::sync_parent(&metadata_path))
            }),
            (Medium::Devices(_), None) => Ok(()),
        }
    }
}

/// VDSM does not run as root, and must still be able to read the file.
fn copy_owner_and_mode(original: &fs::Metadata, file: &fs::File) -> io::Result<()> {
    match fchown(file, Some(original.uid()), Some(original.gid())) {
        // An NFS server returns EPERM if it squashes root, and EINVAL if it cannot map the IDs.
        Err(error) if !matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput) => Err(error),
        _ => file.set_permissions(original.permissions()),
    }
}
