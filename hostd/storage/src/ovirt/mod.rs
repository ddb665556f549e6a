//! Imports data domains of oVirt 4 and Oracle Linux Virtualization Manager in place, without copying data.
//!
//! [`layout`] finds the volumes in files or in a volume group, [`ovf`] converts the engine's VM definitions,
//! [`describe`] converts both to a Quorate description, and [`take_over`] is the only module that writes.

mod describe;
mod layout;
mod ovf;
mod take_over;

use statemachine::State;

pub use self::layout::Domain;
pub(crate) use self::layout::domain_ids_in;
use crate::Result;
use crate::import::DiscoveredDomain;
use crate::medium::Medium;

pub(crate) fn scan(medium: &Medium, state: &State) -> Result<DiscoveredDomain> {
    let mut domain = Domain::read(medium)?;
    let changes_headers = domain.reassign_duplicate_ids(state);
    let (metadata, mut notes) = describe::convert_metadata(&domain, state);
    notes.extend(changes_headers.then(|| {
        "a template on this domain is also on an imported one; the import changes the headers of its thin clones, so \
         oVirt cannot open them afterwards, even if no guest has run"
            .to_owned()
    }));
    let site_id = state.site.as_ref().map(|site| site.id.to_string());
    let is_attached_elsewhere =
        domain.keys.get(layout::POOL_UUID_KEY).is_some_and(|pool| !pool.is_empty() && Some(pool) != site_id.as_ref());
    Ok(DiscoveredDomain {
        store: domain.store.clone(),
        metadata,
        generation: 0,
        is_attached_elsewhere,
        notes,
        ovirt: Some(domain),
    })
}

/// Derives a deterministic ID, which is the same in every import.
fn derive_uuid(base: uuid::Uuid, purpose: &[u8]) -> uuid::Uuid {
    let hash = blake3::hash(&[base.as_bytes(), purpose].concat());
    uuid::Builder::from_custom_bytes(*hash.as_bytes().first_chunk().unwrap_or(&[0; 16])).into_uuid()
}
