//! Scans a medium for an existing domain to import. Scanning is read-only.

use statemachine::State;
use statemachine::storage::{BlockLayout, DomainId, DomainMetadata, Lun};

use crate::error::reject;
use crate::medium::Medium;
use crate::store::{self, Store};
use crate::{Result, lvm, metadata, ovirt, volume_group};

pub struct DiscoveredDomain {
    /// Its LUNs are in the order of the description's layout.
    pub store: Store,
    pub metadata: DomainMetadata,
    /// The generation of the newest metadata record.
    pub generation: u64,
    /// The previous owner has not detached the domain.
    pub is_attached_elsewhere: bool,
    /// Warnings about what is not imported.
    pub notes: Vec<String>,
    pub ovirt: Option<ovirt::Domain>,
}

/// The Quorate domains on the medium. A domain without a metadata record was not created completely, and is skipped.
fn quorate_domains(medium: &Medium) -> Result<Vec<Store>> {
    let store = |id: DomainId, layout| Store { id, medium: medium.clone(), layout };
    let candidates: Vec<Store> = match medium {
        Medium::Directory(directory) => {
            let names = store::list_directory(&directory.join(store::TOP_DIRECTORY))?;
            names.iter().filter_map(|name| Some(store(name.parse().ok()?, BlockLayout::default()))).collect()
        }
        Medium::Devices(devices) => {
            let group = lvm::read(devices)?;
            let id = group.name.trim_start_matches("quorate-").parse().ok();
            let id = id.filter(|_| group.volumes.contains_key(volume_group::METADATA_VOLUME));
            id.map(|id| store(id, volume_group::layout(&group))).into_iter().collect()
        }
    };
    candidates
        .into_iter()
        .filter_map(|store| metadata::newest_version(&store).map(|head| head.map(|_| store)).transpose())
        .collect()
}

pub(crate) fn has_domain(medium: &Medium) -> Result<bool> {
    Ok(!quorate_domains(medium)?.is_empty()
        || matches!(medium, Medium::Directory(directory) if !ovirt::domain_ids_in(directory)?.is_empty()))
}

/// Scans `medium` for a domain to import into the site of `state`.
pub fn discover(medium: &Medium, state: &State) -> Result<DiscoveredDomain> {
    let mut store = match &quorate_domains(medium)?[..] {
        [] => return ovirt::scan(medium, state),
        [only_store] => only_store.clone(),
        _ => {
            return reject("this directory contains several storage domains; move each to a separate directory");
        }
    };
    let Some((head, metadata)) = metadata::read(&store)? else {
        return reject("all metadata records of this domain are corrupt");
    };
    if let Medium::Devices(devices) = &mut store.medium {
        // A LUN is grown before its new size is recorded.
        let is_same = |actual: &Lun, lun: &Lun| {
            (&actual.id, actual.start) == (&lun.id, lun.start) && actual.extents >= lun.extents
        };
        let device = |lun| Some(devices[store.layout.luns.iter().position(|it| is_same(it, lun))?].clone());
        let Some(ordered_devices) = metadata.layout.luns.iter().map(device).collect() else {
            return reject("the LUNs do not match those in the domain's metadata");
        };
        (*devices, store.layout) = (ordered_devices, metadata.layout.clone());
    }
    let is_attached_elsewhere = !head.detached && state.site.as_ref().is_none_or(|site| site.id != head.site);
    Ok(DiscoveredDomain {
        store,
        metadata,
        generation: head.generation,
        is_attached_elsewhere,
        notes: Vec::new(),
        ovirt: None,
    })
}
