//! Which new volumes are encrypted, and the keys of domains ([`crate::storage::DomainKey`]).

use super::RuleResult;
use super::draft::{Draft, state_error};
use crate::command::{BackupCommand, Command};
use crate::decide::validate;
use crate::event::{
    DiskEncryptionOrdered, DomainEncryptionChanged, DomainKeyConfirmed, DomainKeyDefined, HostSealingKeysStored,
};
use crate::ids::HostId;
use crate::reasons;
use crate::rejection::EntityKind;
use crate::state::State;
use crate::storage::{
    DiskContent, DiskId, DomainId, DomainKey, Job, JobStep, KEY_COPIES_LEVEL, NewVolume, Source, disks_of,
};

const FINGERPRINT_DIGITS: usize = 32;

pub(super) fn set_default(draft: &mut Draft<'_>, domain: DomainId, by_default: bool) -> RuleResult {
    let name = draft.domain(domain)?.name;
    if draft.state.encrypting_domains.contains(&domain) != by_default {
        draft.emit(DomainEncryptionChanged { domain, name, by_default });
    }
    Ok(())
}

pub(super) fn supply_key(draft: &mut Draft<'_>, domain: DomainId, key: &DomainKey) -> RuleResult {
    set_key(draft, domain, key)?;
    let is_confirmed = draft.state.confirmed_domain_keys.get(&domain) == Some(&key.fingerprint);
    if !is_confirmed && draft.base.feature_level() >= KEY_COPIES_LEVEL {
        let (name, fingerprint) = (draft.domain(domain)?.name, key.fingerprint.clone());
        draft.emit(DomainKeyConfirmed { domain, name, fingerprint });
    }
    Ok(())
}

pub(super) fn record_key_holder(draft: &mut Draft<'_>, host: HostId) -> RuleResult {
    draft.context().host(host)?;
    // The leader's copy must still count when another host leads.
    let leader = draft.state.leaders.get(&draft.state.site_id()).copied();
    for host in leader.into_iter().chain([host]) {
        let is_eligible = draft.state.hosts.get(&host).is_some_and(|it| !it.is_witness());
        if is_eligible && !draft.state.sealing_key_holders.contains(&host) {
            draft.emit(HostSealingKeysStored { host });
        }
    }
    Ok(())
}

/// A key is never replaced by another, because a typing error would then lock all volumes.
fn set_key(draft: &mut Draft<'_>, domain: DomainId, key: &DomainKey) -> RuleResult {
    let (name, stored_key) = (draft.domain(domain)?.name, draft.state.domain_keys.get(&domain));
    if key.secret.is_none() {
        return Err(validate::invalid("key", reasons::DOMAIN_KEY_INVALID));
    }
    match stored_key.filter(|stored_key| stored_key.fingerprint != key.fingerprint) {
        Some(stored_key) => {
            Err(state_error(EntityKind::Domain, &name, reasons::domain_key_differs(&stored_key.fingerprint)))
        }
        None => define_key(draft, domain, key.clone()),
    }
}

/// Several hosts may create the first encrypted volume of a domain at once. The first key stays.
pub(super) fn set_key_if_absent(draft: &mut Draft<'_>, domain: DomainId, key: &DomainKey) -> RuleResult {
    if draft.state.domain_keys.contains(&domain) { Ok(()) } else { set_key(draft, domain, key) }
}

/// A site keeps the key of a domain that it has removed, so the domain's return needs no key.
pub(super) fn import(
    draft: &mut Draft<'_>,
    domain: DomainId,
    by_default: bool,
    imported_fingerprint: Option<String>,
) -> RuleResult {
    set_default(draft, domain, by_default)?;
    let stored_fingerprint = draft.state.domain_keys.get(&domain).map(|key| &key.fingerprint);
    match imported_fingerprint.filter(|imported_fingerprint| stored_fingerprint != Some(imported_fingerprint)) {
        Some(fingerprint) => define_key(draft, domain, DomainKey { fingerprint, secret: None }),
        None => Ok(()),
    }
}

fn define_key(draft: &mut Draft<'_>, domain: DomainId, definition: DomainKey) -> RuleResult {
    let digits = &definition.fingerprint;
    if digits.len() != FINGERPRINT_DIGITS || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(validate::invalid("key", reasons::DOMAIN_KEY_INVALID));
    }
    let name = draft.domain(domain)?.name;
    draft.emit(DomainKeyDefined { domain, name, definition });
    Ok(())
}

/// For a request that was wrapped in `Command::Encrypted`.
pub(super) fn encrypt_new_disks(draft: &mut Draft<'_>, job: &Job) {
    let new_volumes = job
        .steps
        .iter()
        .flat_map(|step| if let JobStep::CreateVolumes { volumes, .. } = step { &volumes[..] } else { &[] });
    for new_volume in new_volumes {
        if draft.base.encrypts_new_disks && !draft.state.encrypted_disks.contains(&new_volume.disk) {
            draft.emit(DiskEncryptionOrdered { disk: new_volume.disk });
        }
    }
}

/// Rejects a job that creates an encrypted disk, or moves one, under a key that has no second copy. Other jobs pass,
/// because the snapshots and backups of existing disks must continue. The disks of a drill are temporary.
pub(super) fn check_key_copies(draft: &Draft<'_>, job: &Job) -> RuleResult {
    if matches!(&draft.base.request.command, Command::Backup(it) if matches!(**it, BackupCommand::DrillReport { .. })) {
        return Ok(());
    }
    let state = &draft.state;
    let is_new = |new_volume: &&NewVolume| state.disks.get(&new_volume.disk).is_some_and(|disk| disk.top.is_none());
    let mut domains = job.steps.iter().flat_map(|step| match step {
        JobStep::CreateVolumes { volumes, .. } => volumes
            .iter()
            .filter(is_new)
            .filter(|new_volume| needs_encryption(state, new_volume))
            .map(|new_volume| new_volume.domain)
            .collect(),
        JobStep::Move { disk, domain } if state.must_encrypt(*disk, *domain) => vec![*domain],
        _ => Vec::new(),
    });
    let Some(domain) = domains.find(|domain| !state.has_key_copy(*domain)) else { return Ok(()) };
    let name = draft.domain(domain)?.name;
    Err(state_error(EntityKind::Domain, &name, state.single_key_copy_reason(&name)))
}

/// Encrypted data never gets a plain copy. Nor do the memory and the TPM state of a VM with an encrypted disk.
pub(super) fn needs_encryption(state: &State, new_volume: &NewVolume) -> bool {
    let is_variables = state.disks.get(&new_volume.disk).is_some_and(|disk| disk.content == DiskContent::Variables);
    state.must_encrypt(new_volume.disk, new_volume.domain)
        || new_volume.source.volume().is_some_and(|source| state.has_encrypted_layer(source))
        || new_volume.source == Source::Memory && has_encrypted_sibling(state, new_volume.disk)
        || is_variables && has_encrypted_sibling(state, new_volume.disk)
}

fn has_encrypted_sibling(state: &State, disk: DiskId) -> bool {
    let is_encrypted = |id: DiskId| {
        state.disks.get(&id).is_some_and(|it| it.content != DiskContent::Iso && state.must_encrypt(id, it.domain))
    };
    state.vms_using_disk(disk).any(|(id, vm)| state.specs_of(&id, vm).flat_map(disks_of).any(is_encrypted))
}
