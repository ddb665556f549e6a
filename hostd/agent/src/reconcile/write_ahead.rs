//! Write-ahead rule for domain metadata: the metadata must be written before the data. An import knows only the
//! metadata. If that were stale, the import would miss a guest's new top volume, or put an overlay that was merged long
//! ago over newer data.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use statemachine::State;
use statemachine::state::VmSpec;
use statemachine::storage::{DiskId, DomainId, VolumeId};
use storage::recorded::RecordedMetadata;
use storage::volumes::Volumes;
use storage::{Error, Result};

/// Maximum time that a guest waits for the metadata owner.
pub(crate) const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The stored disks that a guest may write.
pub(crate) fn writable_disks(spec: &VmSpec) -> impl Iterator<Item = DiskId> + '_ {
    spec.volumes().filter(|volume| !volume.read_only).filter_map(|volume| DiskId::from_path(volume.path))
}

/// Waits for the metadata of these disks before a guest opens them. A site without a metadata owner must still run
/// guests, so a timeout only logs a warning.
pub(crate) fn wait_for_guest_metadata(volumes: &Volumes, state: &State, disks: &[DiskId]) {
    let recorded_disks = disks.iter().filter(|disk| !state.is_drill_disk(**disk));
    let chains: Vec<_> = recorded_disks.filter_map(|disk| Some((*disk, state.chain_of_disk(*disk)?))).collect();
    let domains: BTreeSet<_> = chains.iter().flat_map(|(_, chain)| chain).map(|(_, volume)| volume.domain).collect();
    let started = Instant::now();
    for domain in domains {
        let has_all_volumes = |record: &RecordedMetadata| {
            chains.iter().all(|(disk, chain)| {
                let mut domain_volumes = chain.iter().filter(|(_, volume)| volume.domain == domain);
                domain_volumes.all(|(id, it)| {
                    record.contains_volume(*id, it) && (it.disk != *disk || record.top(*disk) == Some(chain[0].0))
                })
            })
        };
        if !wait(volumes, state, domain, started, has_all_volumes) && volumes.store(domain).is_ok() {
            tracing::warn!(%domain, "the guest runs although the domain metadata of its disks is stale; an import may corrupt them until \
                 it is updated");
        }
    }
}

/// Waits for the metadata before a merge writes to `parent`. A merge can be postponed, so a timeout is an error.
pub(crate) fn wait_for_merge_metadata(volumes: &Volumes, state: &State, child: VolumeId, parent: VolumeId) -> Result {
    let parent_volume = state.volumes.get(&parent).ok_or(Error::Interrupted)?;
    let allows_merge = |record: &RecordedMetadata| {
        record.contains_volume(parent, parent_volume) && record.is_parent_hidden(child, parent)
    };
    let stale_message = "the metadata of its storage domain is stale, so the merge is postponed; see `quorate status`";
    wait(volumes, state, parent_volume.domain, Instant::now(), allows_merge)
        .ok_or(Error::Rejected(stale_message.to_owned()))
}

/// Waits until the metadata satisfies `condition`. Dismisses a domain that now belongs to another site, so that nothing
/// more is opened there.
fn wait(
    volumes: &Volumes,
    state: &State,
    domain: DomainId,
    started: Instant,
    condition: impl Fn(&RecordedMetadata) -> bool,
) -> bool {
    loop {
        match volumes.recorded_metadata(domain) {
            Ok(record) if state.site.as_ref().is_some_and(|site| site.id != record.head.site) => {
                volumes.unregister_store(domain);
                return false;
            }
            Ok(record) if condition(&record) => return true,
            _ if started.elapsed() > METADATA_TIMEOUT => return false,
            _ => std::thread::sleep(POLL_INTERVAL + started.elapsed() / 10),
        }
    }
}
