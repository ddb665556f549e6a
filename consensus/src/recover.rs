//! `quorate site recover`: continues a site with one host after it has permanently lost the majority of its voters.
//!
//! Raft cannot decide this, so the operator does, and confirms that every other host is powered off or wiped. The
//! steps:
//!
//! 1. Create `identity.next/` with a new CA that keeps the old [`encryption`] keys, this host's certificate from it,
//!    and the new generation number.
//! 2. Rewrite `raft/` so that this host is the only member ([`crate::store::single_member`]).
//! 3. Replace `identity/` with `identity.next/`, and keep the old one as `identity.generation-N/`.
//!
//! A power loss leaves either the old site, or a directory that hostd rejects until the command is repeated.
//! `identity.next/` must not be deleted then: after the second step the store has this host as its only member, under
//! the old CA. The host's first command as leader is `SiteRecover`, which removes the other hosts and everything that
//! they held. Their certificates are from the old CA, so no host of the old site can connect.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use statemachine::codec::{self, CodecError};
use statemachine::state::Fingerprint;
use statemachine::{HostId, Seq};
use thiserror::Error;

use crate::pki::encryption::SealingKeys;
use crate::pki::identity::{CA_KEY_FILE, CERTIFICATE_FILE, KEY_FILE, SEALING_KEYS_FILE, write_private};
use crate::pki::{HostKey, Identity, PkiError, SiteCa, encryption};
use crate::platform::Platform;
use crate::store::single_member::{LastEntry, RecoverableState};
use crate::store::{Store, StoreError};

/// Subdirectories of hostd's data directory.
pub(crate) const IDENTITY_DIR: &str = "identity";
pub(crate) const RAFT_DIR: &str = "raft";
/// Exists while a recovery is incomplete.
pub const IDENTITY_NEXT: &str = "identity.next";
/// A file in the identity directory, until the recovery is in the log.
pub(crate) const RECOVERY_FILE: &str = "recovery";

#[derive(Debug, Error)]
pub enum RecoverError {
    #[error("cannot read or create the identity of this host")]
    Identity(#[from] PkiError),
    #[error("the store of this host cannot be recovered")]
    Store(#[from] StoreError),
    #[error("this host's log has no site; recover a host that was a member")]
    NoSite,
    #[error(
        "host {host} is not in its own log: it was removed, or had not yet replicated its join; recover another host"
    )]
    NotAHost { host: HostId },
    #[error("{path} cannot be moved", path = path.display())]
    Move { path: PathBuf, source: std::io::Error },
    #[error("cannot read the new generation from {path}: {source}", path = path.display())]
    Damaged { path: PathBuf, source: CodecError },
}

/// A preview of a recovery, for the operator to confirm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecoveryPreview {
    pub site: String,
    pub host: String,
    /// The new generation.
    pub generation: u32,
    /// For comparing hosts. `None` if the host pulled, so that all its batches are committed.
    pub last_entry: Option<LastEntry>,
    /// The last batch that this host has, and when it was decided.
    pub head: Seq,
    pub at_ms: u64,
    /// The hosts to be removed, each with the number of VMs that had a permit on it.
    #[serde(rename = "leave")]
    pub removed_hosts: Vec<(String, u32)>,
}

/// A started recovery, which must be the first command in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartedRecovery {
    pub generation: u32,
    pub ca: Fingerprint,
}

/// Previews the recovery. Changes nothing, except for truncating a torn end of the log. hostd must be stopped.
pub async fn preview(data_dir: &Path) -> Result<RecoveryPreview, RecoverError> {
    let identity = Identity::load(&data_dir.join(IDENTITY_DIR))?;
    let store = Store::open(Platform::real(), &data_dir.join(RAFT_DIR)).await?;
    let recoverable_state = store.recoverable_state().await;
    store.close().await;
    preview_of(&recoverable_state?, identity.host())
}

fn preview_of(recoverable_state: &RecoverableState, local_host: HostId) -> Result<RecoveryPreview, RecoverError> {
    let fold = &recoverable_state.fold;
    let site = fold.state.site.as_ref().ok_or(RecoverError::NoSite)?;
    let host = fold.state.hosts.get(&local_host).ok_or(RecoverError::NotAHost { host: local_host })?;
    let other_hosts = fold.state.hosts.iter().filter(|(id, _)| **id != local_host);
    Ok(RecoveryPreview {
        site: site.name.clone(),
        host: host.name.clone(),
        generation: site.generation + 1,
        last_entry: recoverable_state.last_entry,
        head: fold.head.seq,
        at_ms: fold.stamp.at_ms,
        removed_hosts: other_hosts.map(|(_, host)| (host.name.clone(), host.usage.vms)).collect(),
    })
}

/// Performs the recovery. May be repeated after a power loss. hostd must be stopped.
pub async fn execute(data_dir: &Path, now_ms: u64) -> Result<RecoveryPreview, RecoverError> {
    let identity_dir = data_dir.join(IDENTITY_DIR);
    let next_identity_dir = data_dir.join(IDENTITY_NEXT);
    if !identity_dir.exists() && next_identity_dir.join(CERTIFICATE_FILE).exists() {
        // Power was lost between the last two steps.
        rename(&next_identity_dir, &identity_dir)?;
        return preview(data_dir).await;
    }
    let old_identity = Identity::load(&identity_dir)?;
    let store = Store::open(Platform::real(), &data_dir.join(RAFT_DIR)).await?;
    let recoverable_state = store.recoverable_state().await?;
    let recovery_preview = preview_of(&recoverable_state, old_identity.host())?;
    let address = recoverable_state
        .fold
        .state
        .hosts
        .get(&old_identity.host())
        .map(|host| host.address.clone())
        .unwrap_or_default();
    // The certificate is written last, so its presence means a complete identity, which is reused.
    if !next_identity_dir.join(CERTIFICATE_FILE).exists() {
        create_identity(
            &identity_dir,
            &next_identity_dir,
            &old_identity,
            &address,
            recovery_preview.generation,
            now_ms,
        )?;
    }
    store.force_single_member(old_identity.host(), address).await?;
    rename(&identity_dir, &backup_path(data_dir, recovery_preview.generation - 1))?;
    rename(&next_identity_dir, &identity_dir)?;
    Ok(recovery_preview)
}

/// An unused path for the old identity of a generation. Earlier attempts are kept.
fn backup_path(data_dir: &Path, generation: u32) -> PathBuf {
    let name = format!("{IDENTITY_DIR}.generation-{generation}");
    let numbered_names = (2_u32..).map(|number| format!("{name}.{number}"));
    let mut names = std::iter::once(name.clone()).chain(numbered_names);
    names.find(|name| !data_dir.join(name).exists()).map_or_else(|| data_dir.join(&name), |name| data_dir.join(name))
}

fn create_identity(
    identity_dir: &Path,
    next_identity_dir: &Path,
    old_identity: &Identity,
    address: &str,
    generation: u32,
    now_ms: u64,
) -> Result<(), RecoverError> {
    let file_error = |operation, path: &Path| {
        let path = path.to_owned();
        move |source| PkiError::File { operation, path, source }
    };
    let inherited_keys = match read_ca_key(identity_dir, old_identity)? {
        Some(old_key) => encryption::inherited_key_lines(&old_key),
        None => SealingKeys::load(identity_dir, old_identity)?.map(|keys| keys.as_former_keys()).unwrap_or_default(),
    };
    std::fs::create_dir_all(next_identity_dir).map_err(file_error("create", next_identity_dir))?;
    let key_file = identity_dir.join(KEY_FILE);
    let key = HostKey::from_pem(&std::fs::read_to_string(&key_file).map_err(file_error("read", &key_file))?)?;
    let ca = SiteCa::create(old_identity.site(), now_ms)?;
    let address = address.parse::<std::net::SocketAddr>().ok().map(|address| address.ip());
    let issued = ca.sign_request(&key.signing_request()?, old_identity.host(), address.as_slice(), now_ms)?;
    let started_recovery = StartedRecovery { generation, ca: ca.fingerprint() };
    write_private(&next_identity_dir.join(RECOVERY_FILE), &codec::encode(&started_recovery))?;
    write_private(&next_identity_dir.join(CA_KEY_FILE), format!("{}{inherited_keys}", ca.key_pem()).as_bytes())?;
    Identity::new(ca.certificate_pem(), &issued.certificate_pem, &key.to_pem())?.save(next_identity_dir)?;
    // The new identity must be durable before the store makes this host the only member.
    sync_parent(next_identity_dir).map_err(file_error("sync", next_identity_dir))?;
    Ok(())
}

/// `None` on a host that was not a voter.
fn read_ca_key(identity_dir: &Path, identity: &Identity) -> Result<Option<String>, PkiError> {
    let path = identity_dir.join(CA_KEY_FILE);
    match std::fs::read_to_string(&path) {
        Ok(text) => {
            let ca = crate::pki::certificate_key_fingerprint(identity.ca_pem())?;
            let Some(key) = HostKey::from_pem(&text).ok().filter(|key| key.fingerprint() == ca) else {
                let why =
                    "it is not the key of this site's CA; copy it from a voter, or delete it and lose the secrets";
                return Err(PkiError::File { operation: "use", path, source: std::io::Error::other(why) });
            };
            // The sealing key depends on the exact text, and a file that was pasted may have other whitespace.
            Ok(Some(key.to_pem() + &encryption::format_former_keys(encryption::former_keys(&text))))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(PkiError::File { operation: "read", path, source }),
    }
}

/// The key file that this host lacks, without which a recovery loses the site's secrets.
pub fn missing_key_file(data_dir: &Path) -> Option<PathBuf> {
    let identity = data_dir.join(IDENTITY_DIR);
    let has_keys = [CA_KEY_FILE, SEALING_KEYS_FILE].iter().any(|name| identity.join(name).exists());
    (identity.exists() && !has_keys).then(|| identity.join(CA_KEY_FILE))
}

pub(crate) fn sync_parent(path: &Path) -> std::io::Result<()> {
    std::fs::File::open(path.parent().unwrap_or(path))?.sync_all()
}

fn rename(from: &Path, to: &Path) -> Result<(), RecoverError> {
    let move_error = |source| RecoverError::Move { path: from.to_owned(), source };
    std::fs::rename(from, to).map_err(move_error)?;
    sync_parent(from).map_err(move_error)
}

/// The recovery that was started on this host and is not in the log yet.
pub fn read_started_recovery(identity_dir: &Path) -> Result<Option<StartedRecovery>, RecoverError> {
    let path = identity_dir.join(RECOVERY_FILE);
    match std::fs::read(&path) {
        Ok(bytes) => codec::decode(&bytes).map(Some).map_err(|source| RecoverError::Damaged { path, source }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(PkiError::File { operation: "read", path, source }.into()),
    }
}

/// Removes the marker once the recovery is in the log.
pub fn mark_finished(identity_dir: &Path) -> Result<(), RecoverError> {
    let path = identity_dir.join(RECOVERY_FILE);
    match std::fs::remove_file(&path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(PkiError::File { operation: "remove", path, source }.into())
        }
        _ => Ok(()),
    }
}
