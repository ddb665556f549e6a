//! Writes the data directory of the first host of a restored site. The store and the identity are built in a staging
//! directory, and are then renamed under the protection of [`IDENTITY_NEXT`], with which hostd does not start.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use statemachine::batch::EncodedBatch;
use statemachine::state::Fingerprint;
use statemachine::{Fold, HostId, Seq, codec};

use super::{Replay, Result, file_error, invalid_backup};
use crate::pki::identity::{CA_KEY_FILE, write_private};
use crate::pki::{HostKey, Identity, SiteCa, encryption};
use crate::platform::Platform;
use crate::recover::{IDENTITY_DIR, IDENTITY_NEXT, RAFT_DIR, RECOVERY_FILE, StartedRecovery, sync_parent};
use crate::store::index::MemoryIndex;
use crate::store::segments::{Segments, StoredBatch, file};
use crate::store::snapshot::{AppliedState, Snapshots};
use crate::store::{Store, StoreConfig, StoreError};

/// The keys of a restored site. Its CA is new, so that no former host can connect (ADR 14).
pub struct NewSite {
    ca: SiteCa,
    key: HostKey,
    pub ca_key_file: String,
    now_ms: u64,
}

impl NewSite {
    /// The site can decrypt the secrets of both replays.
    pub fn new(replays: [&Replay; 2], now_ms: u64) -> Result<NewSite> {
        let ca = SiteCa::create(replays[0].fold.state.site_id(), now_ms)?;
        let keys: BTreeSet<_> = replays.iter().flat_map(|it| encryption::former_keys(&it.sealing_keys)).collect();
        let ca_key_file = format!("{}{}", ca.key_pem(), encryption::format_former_keys(keys.into_iter()));
        Ok(NewSite { ca, key: HostKey::generate()?, ca_key_file, now_ms })
    }

    pub fn ca_fingerprint(&self) -> Fingerprint {
        self.ca.fingerprint()
    }

    pub fn host_key_fingerprint(&self) -> Fingerprint {
        self.key.fingerprint()
    }

    /// `added` are the batches that the caller has appended to the replay's fold. `staging` must be on the file system
    /// of `data_dir`, which must have no identity and no store.
    pub async fn install(
        self,
        (mut replay, added_batches): (Replay, Vec<EncodedBatch>),
        (host, address): (HostId, SocketAddr),
        staging: &Path,
        data_dir: &Path,
    ) -> Result<()> {
        let generation = replay.fold.state.site.as_ref().ok_or_else(|| invalid_backup("it has no site"))?.generation;
        let (identity_dir, raft_dir) = (staging.join(IDENTITY_DIR), staging.join(RAFT_DIR));
        replay.batches.extend(added_batches);
        write_store(&raft_dir, replay.fold, replay.batches)?;
        Store::open(Platform::real(), &raft_dir).await?.force_single_member(host, address.to_string()).await?;

        std::fs::create_dir(&identity_dir).map_err(file_error(&identity_dir))?;
        let issued = self.ca.sign_request(&self.key.signing_request()?, host, &[address.ip()], self.now_ms)?;
        Identity::new(self.ca.certificate_pem(), &issued.certificate_pem, &self.key.to_pem())?.save(&identity_dir)?;
        write_private(&identity_dir.join(CA_KEY_FILE), self.ca_key_file.as_bytes())?;
        // hostd records its certificate in the log when it finds this file.
        write_private(
            &identity_dir.join(RECOVERY_FILE),
            &codec::encode(&StartedRecovery { generation, ca: self.ca_fingerprint() }),
        )?;

        let next_identity = data_dir.join(IDENTITY_NEXT);
        for (from, to) in [
            (identity_dir, &next_identity),
            (raft_dir, &data_dir.join(RAFT_DIR)),
            (next_identity.clone(), &data_dir.join(IDENTITY_DIR)),
        ] {
            std::fs::rename(from, to).and_then(|()| sync_parent(to)).map_err(file_error(to))?;
        }
        Ok(())
    }
}

/// The store of a host that has pulled a snapshot whose events are `batches`.
fn write_store(dir: &Path, fold: Fold, batches: Vec<EncodedBatch>) -> std::result::Result<(), StoreError> {
    let (disk, segment_bytes) = (Platform::real().disk, StoreConfig::default().event_segment_bytes);
    let [segments_dir, snapshots_dir, incoming_dir] = ["segments", "snapshots", "incoming"].map(|name| dir.join(name));
    disk.create_dir_all(&segments_dir)?;
    disk.create_dir_all(&snapshots_dir)?;
    let first_seq = fold.head.seq.0 + 1 - batches.len() as u64;
    let (mut segment_ids, mut pending, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (seq, sealed) in (first_seq..).map(Seq).zip(batches) {
        bytes += sealed.as_bytes().len();
        pending.push(StoredBatch { seq, encoded: Arc::new(sealed) });
        if bytes >= segment_bytes || seq == fold.head.seq {
            let previous =
                pending[0].encoded.previous_head().map_err(|why| StoreError::CannotRebuild { why: why.to_string() })?;
            segment_ids.push(file::write(&disk, &segments_dir, previous, &std::mem::take(&mut pending))?.0.id);
            bytes = 0;
        }
    }
    let segments =
        Segments::open(disk.clone(), &segments_dir, Arc::new(MemoryIndex::default()), segment_bytes, &segment_ids)?;
    let snapshots = Snapshots::new(disk, &snapshots_dir, &incoming_dir, Arc::new(segments), None)?;
    Ok(snapshots.build(&AppliedState { fold, ..AppliedState::default() }).map(drop)?)
}
