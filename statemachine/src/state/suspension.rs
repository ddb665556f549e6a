//! The state of a suspended guest, which is saved in a file on its host and holds no permit.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, HostId, MigrationId};
use crate::state::VmSpec;

/// A suspend is a migration into a file, so it has a migration id, and the VMM gets the same commands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspension {
    pub id: MigrationId,
    /// The host with the file, which is the only one on which the guest can resume.
    pub host: HostId,
    pub phase: SuspensionPhase,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SuspensionPhase {
    /// The host is writing the file. The guest has the permit of this epoch.
    Saving { epoch: Epoch },
    /// The guest has no permit. Its volumes must not change, because its saved memory depends on their contents.
    #[serde(rename = "asleep")]
    Suspended(SavedGuestFile),
    /// The guest has the permit of this epoch to resume from its file, and is not reported as running yet. Once it may
    /// have run, the file is stale and must never be used again.
    #[serde(rename = "waking")]
    Resuming { epoch: Epoch, saved: SavedGuestFile },
}

/// The file with the saved guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Saved")]
pub struct SavedGuestFile {
    pub bytes: u64,
    /// The spec that the guest was saved with, regardless of its current definition.
    pub spec: Arc<VmSpec>,
}

impl Suspension {
    pub fn is_saving(&self) -> bool {
        matches!(self.phase, SuspensionPhase::Saving { .. })
    }

    /// The saved file, if the guest is suspended.
    pub fn saved_file(&self) -> Option<&SavedGuestFile> {
        match &self.phase {
            SuspensionPhase::Suspended(saved) => Some(saved),
            SuspensionPhase::Saving { .. } | SuspensionPhase::Resuming { .. } => None,
        }
    }

    /// The epoch of the guest's permit while it is saving or resuming.
    pub fn epoch(&self) -> Option<Epoch> {
        match self.phase {
            SuspensionPhase::Saving { epoch } | SuspensionPhase::Resuming { epoch, .. } => Some(epoch),
            SuspensionPhase::Suspended(_) => None,
        }
    }
}
