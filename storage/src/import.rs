//! What is on a medium that a site is to take over. Looking changes nothing.

use statemachine::State;
use statemachine::storage::{BlockLayout, Description, DomainId, Lun};

use crate::error::refused;
use crate::medium::Medium;
use crate::store::{self, Store};
use crate::{Result, lvm, ovirt, records, volume_group};

pub struct Found {
    /// Its LUNs are in the order in which the description counts them.
    pub store: Store,
    pub description: Description,
    /// Of its last record.
    pub generation: u64,
    /// Whoever had it has not let go of it.
    pub is_attached: bool,
    /// What does not come along.
    pub notes: Vec<String>,
    pub ovirt: Option<ovirt::Domain>,
}

/// The directories of ours that have a record: one without was never made to its end.
fn ours(medium: &Medium) -> Result<Vec<Store>> {
    let store = |id: DomainId, layout| Store { id, medium: medium.clone(), layout };
    let candidates: Vec<Store> = match medium {
        Medium::Directory(directory) => {
            let names = store::list(&directory.join(store::TOP))?;
            names.iter().filter_map(|name| Some(store(name.parse().ok()?, BlockLayout::default()))).collect()
        }
        Medium::Devices(devices) => {
            let group = lvm::read(devices)?;
            let id = group.name.trim_start_matches("quorate-").parse().ok();
            let id = id.filter(|_| group.volumes.contains_key(volume_group::RECORDS));
            id.map(|id| store(id, volume_group::layout(&group))).into_iter().collect()
        }
    };
    candidates
        .into_iter()
        .filter_map(|store| records::newest_head(&store).map(|head| head.map(|_| store)).transpose())
        .collect()
}

pub(crate) fn is_taken(medium: &Medium) -> Result<bool> {
    Ok(!ours(medium)?.is_empty()
        || matches!(medium, Medium::Directory(directory) if !ovirt::ids_in(directory)?.is_empty()))
}

/// For the site of this state.
pub fn look(medium: &Medium, state: &State) -> Result<Found> {
    let mut store = match &ours(medium)?[..] {
        [] => return ovirt::look(medium, state),
        [one] => one.clone(),
        _ => {
            return refused("there are several storage domains in this directory; move each to a directory of its own");
        }
    };
    let Some((head, description)) = records::read(&store)? else {
        return refused("all records of this domain are damaged");
    };
    if let Medium::Devices(devices) = &mut store.medium {
        // A LUN is grown before its new size is recorded.
        let is_same =
            |found: &Lun, lun: &Lun| (&found.id, found.start) == (&lun.id, lun.start) && found.extents >= lun.extents;
        let device = |lun| Some(devices[store.layout.luns.iter().position(|it| is_same(it, lun))?].clone());
        let Some(ordered) = description.layout.luns.iter().map(device).collect() else {
            return refused("the LUNs are not those that the domain's records name");
        };
        (*devices, store.layout) = (ordered, description.layout.clone());
    }
    let is_attached = !head.detached && state.site.as_ref().is_none_or(|site| site.id != head.site);
    Ok(Found { store, description, generation: head.generation, is_attached, notes: Vec::new(), ovirt: None })
}
