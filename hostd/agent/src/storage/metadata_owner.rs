//! Writes a domain's description and leases to its metadata whenever they change, while the log names this host as its
//! metadata owner.

use std::time::{Duration, Instant};

use statemachine::command::StorageReport;
use statemachine::digest::Digest;
use statemachine::storage::{DomainId, DomainMetadata, DomainPhase, StoredVolume, VolumeId};
use statemachine::{Epoch, Seq, State};
use storage::leases::Leases;
use storage::metadata::{self, RecordVersion};
use storage::{Error, Result};

use super::{Storage, write_ahead};

const RETRY_DELAY: Duration = Duration::from_secs(5);
/// After a metadata write, wait this multiple of its duration, up to [`RETRY_DELAY`], so that a large, busy domain is
/// written less often. A change that guests wait for skips the delay.
const DELAY_FACTOR: u32 = 10;

pub(super) struct MetadataOwner {
    domain: DomainId,
    term: Option<OwnershipTerm>,
    next_write: Instant,
    /// The next check for waiting guests. It visits every VM of the site, so it is rate-limited too.
    next_check: Instant,
}

struct OwnershipTerm {
    /// The header of the next metadata record.
    head: RecordVersion,
    /// The digests of all inputs of the description, as of the last write.
    digests: Option<InputDigests>,
    written: Option<MetadataContent>,
}

/// A change of any field requires a new metadata record.
#[derive(PartialEq)]
struct MetadataContent {
    description: DomainMetadata,
    detached: bool,
    guests: GuestVolumes,
}

/// The volumes on one domain in the backing chains of each permit's disks.
type GuestVolumes = Vec<(Epoch, VolumeId, StoredVolume)>;

fn guest_volumes(state: &State, domain: DomainId) -> GuestVolumes {
    let mut guests = GuestVolumes::new();
    for (permit, spec) in state.vms.values().filter_map(|vm| vm.permit.zip(vm.granted_spec.as_deref())) {
        let volumes = write_ahead::writable_disks(spec).filter_map(|disk| state.chain_of_disk(disk)).flatten();
        guests.extend(volumes.filter(|(_, it)| it.domain == domain).map(|(id, it)| (permit.epoch, id, it.clone())));
    }
    guests
}

type InputDigests = [Digest; 11];

/// A change of a map that is missing here reaches the metadata only with the next change of another.
fn digests(state: &State) -> InputDigests {
    [
        state.domains.digest(),
        state.encrypting_domains.digest(),
        state.domain_keys.digest(),
        state.disks.digest(),
        state.disk_settings.digest(),
        state.volumes.digest(),
        state.backup_volumes.digest(),
        state.snapshots.digest(),
        state.templates.digest(),
        state.vms.digest(),
        state.vm_metadata.digest(),
    ]
}

impl MetadataOwner {
    pub(super) fn new(domain: DomainId) -> MetadataOwner {
        MetadataOwner { domain, term: None, next_write: Instant::now(), next_check: Instant::now() }
    }

    /// Writes the metadata if needed, and returns the seq up to which this host has nothing to write. `None` if no
    /// check was due.
    pub(super) fn write_if_due(&mut self, storage: &Storage) -> Option<Result<Seq>> {
        let (started, fold) = (Instant::now(), storage.log.fold());
        // After a recovery the metadata may be newer than the log, so it is kept until an operator has decided.
        let in_maintenance =
            fold.state.domains.get(&self.domain).is_some_and(|it| it.phase == DomainPhase::Maintenance);
        if fold.state.metadata_owner(self.domain) != Some(storage.log.host()) || in_maintenance && self.term.is_none() {
            self.term = None;
            return Some(Ok(fold.head.seq));
        }
        if started < self.next_write && !self.has_waiting_guest(&fold.state) || !storage.log.has_lease_and_caught_up() {
            return None;
        }
        let recorded = self.write(storage);
        self.next_write = Instant::now()
            + if recorded.is_ok() { (started.elapsed() * DELAY_FACTOR).min(RETRY_DELAY) } else { RETRY_DELAY };
        Some(recorded)
    }

    /// Whether guests are waiting for a write. Always false after a failure, which clears `written`.
    fn has_waiting_guest(&mut self, state: &State) -> bool {
        let started = Instant::now();
        let changed_term =
            self.term.as_ref().filter(|it| started >= self.next_check && it.digests != Some(digests(state)));
        let Some(written) = changed_term.and_then(|term| term.written.as_ref()) else { return false };
        let is_awaited = written.guests != guest_volumes(state, self.domain);
        self.next_check = Instant::now() + started.elapsed() * DELAY_FACTOR;
        is_awaited
    }

    fn begin_term(&self, storage: &Storage) -> Result<OwnershipTerm> {
        let seq = storage.log.report_blocking(StorageReport::RequestGeneration { domain: self.domain })?;
        let state = &storage.log.fold().state;
        let facts = state.facts_of_domain(self.domain);
        let site = state
            .site
            .as_ref()
            .filter(|_| facts.metadata_owner == Some((storage.log.host(), seq)))
            .ok_or(Error::Interrupted)?
            .id;
        let head =
            RecordVersion { domain: self.domain, site, generation: facts.generation, number: 0, detached: false };
        // If the file system is not mounted, no metadata would identify the domain's owner, so probe first.
        storage.volumes.store(self.domain)?.probe(site)?;
        Ok(OwnershipTerm { head, digests: None, written: None })
    }

    fn write(&mut self, storage: &Storage) -> Result<Seq> {
        let (domain, log) = (self.domain, &storage.log);
        let valid_term =
            self.term.take().filter(|it| it.head.generation == log.fold().state.facts_of_domain(domain).generation);
        let active_term = valid_term.map_or_else(|| self.begin_term(storage), Ok)?;
        let (term, fold) = (self.term.insert(active_term), log.fold());
        let (state, generation) = (&fold.state, term.head.generation);
        if term.digests == Some(digests(state)) {
            return Ok(fold.head.seq);
        }
        let detached = state
            .domains
            .get(&domain)
            .is_some_and(|it| matches!(it.phase, DomainPhase::Detaching | DomainPhase::Detached));
        let guests = guest_volumes(state, domain);
        let content = MetadataContent {
            description: DomainMetadata::from_state(state, domain).ok_or(Error::Interrupted)?,
            detached,
            guests,
        };
        if term.written.as_ref() != Some(&content) {
            (term.written, term.digests) = (None, None);
            let head = RecordVersion { detached, ..term.head };
            let published = metadata::publish(
                &*storage.volumes.store(domain)?,
                head,
                &content.description,
                &Leases::from_fold(&fold),
            );
            // After a failure, reuse the same slot, because the other holds the last complete record.
            term.head.number += if published.is_ok() { 1 } else { 2 };
            if let Err(why) = published {
                if matches!(why, Error::Stale) {
                    tracing::warn!(%domain, generation, "a metadata write was rejected: {why}");
                    while matches!(
                        log.report_blocking(StorageReport::StaleWriteRejected { domain, generation }),
                        Err(Error::Interrupted)
                    ) && log.sleep_unless_shutdown(RETRY_DELAY)
                    {}
                }
                self.term.take_if(|_| head.number == 0 || matches!(why, Error::Stale));
                return Err(why);
            }
            term.written = Some(content);
        }
        if detached {
            log.report_blocking(StorageReport::Detached { domain, generation })?;
        }
        term.digests = Some(digests(state));
        Ok(fold.head.seq)
    }
}

#[cfg(test)]
mod tests {
    use statemachine::settings::DiskSetting;
    use statemachine::storage::{DiskId, DomainKey};

    use super::*;

    #[test]
    fn a_change_of_only_disk_settings_or_encryption_updates_the_metadata() {
        let [mut protected, mut encrypting, mut with_key] = [(); 3].map(|()| State::default());
        protected.disk_settings.insert(DiskId::default(), vec![DiskSetting::DeleteProtected(true)]);
        encrypting.encrypting_domains.insert(DomainId::default(), ());
        with_key.domain_keys.insert(DomainId::default(), DomainKey { fingerprint: "00".to_owned(), secret: None });
        let unchanged = digests(&State::default());
        assert_eq!([protected, encrypting, with_key].map(|state| digests(&state) == unchanged), [false; 3]);
    }
}
