//! Detects a log that lacks entries which this host has applied since its boot, as after its data directory was
//! restored. With several hosts the leader supplies them, but a single host would program the old state, and remove the
//! filters of running guests.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use consensus::store::event_store::EventStore;
use statemachine::batch::Head;
use statemachine::{Fold, HostId, Seq, SiteId, codec};

pub(super) struct LogRollbackDetector {
    /// In the run directory, which is empty after a boot, like the networks.
    path: PathBuf,
    phase: Phase,
}

#[derive(Clone, Copy)]
enum Phase {
    Unchecked,
    /// The log ended at `local_seq` and lacks `lost_seq`.
    RolledBack {
        local_seq: Seq,
        lost_seq: Seq,
    },
    /// With the head that is recorded.
    Current(Option<Head>),
}

impl LogRollbackDetector {
    pub(super) fn new(run_dir: &Path) -> LogRollbackDetector {
        LogRollbackDetector { path: run_dir.join("networks-applied"), phase: Phase::Unchecked }
    }

    /// Returns the lost seq while `fold` must not be programmed: until all guests on networks that ran at the detection
    /// have stopped. Blocking.
    pub(super) fn check_lost_seq(&mut self, fold: &Fold, host: HostId, events: Option<Arc<EventStore>>) -> Option<Seq> {
        let site = fold.state.site.as_ref()?.id;
        if let Phase::Unchecked = self.phase {
            let recorded = fs::read(&self.path).ok().and_then(|bytes| codec::decode::<(SiteId, Head)>(&bytes).ok());
            self.phase =
                match recorded.filter(|(recorded, head)| *recorded == site && !log_contains(fold, events, *head)) {
                    Some((_, head)) => Phase::RolledBack { local_seq: fold.head.seq, lost_seq: head.seq },
                    None => Phase::Current(None),
                };
        }
        if let Phase::RolledBack { local_seq, lost_seq } = self.phase {
            let mut guests = fold.state.permits_on(host).filter(|(_, _, permit)| permit.epoch.0 <= local_seq.0);
            if guests
                .any(|(_, vm, _)| vm.granted_spec.iter().flat_map(|spec| &spec.nics).any(|nic| nic.is_on_network()))
            {
                return Some(lost_seq);
            }
            self.phase = Phase::Current(None);
        }
        if fold.state.has_networks() && !matches!(self.phase, Phase::Current(Some(head)) if head == fold.head) {
            self.phase = Phase::Current(Some(fold.head));
            let temporary = self.path.with_extension("new");
            let file = AtomicFile::new(&self.path, Fsync::Nothing).temporary(TemporaryName::Reused(&temporary));
            if let Err(error) = file.mode(0o666).write(&codec::encode(&(site, fold.head))) {
                tracing::debug!("cannot write {}: {error}", self.path.display());
            }
        }
        None
    }
}

/// An older log can have grown beyond the recorded seq since, so the hash decides where the batch is still stored.
fn log_contains(fold: &Fold, events: Option<Arc<EventStore>>, head: Head) -> bool {
    if fold.head.seq <= head.seq {
        return fold.head == head;
    }
    let next_batches = events.and_then(|events| futures::executor::block_on(events.read(head.seq, 1, 1)).ok());
    next_batches
        .and_then(|batches| batches.first()?.encoded.previous_head().ok())
        .is_none_or(|previous| previous == head)
}
