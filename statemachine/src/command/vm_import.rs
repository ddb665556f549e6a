//! Commands of a site import. Level 13; new variants go last.

use serde::{Deserialize, Serialize};

use super::Command;
use crate::ids::VmId;
use crate::state::VmImportPhase;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VmImportCommand {
    /// Replaces the record if it still has `revision`. Revision 0 creates it.
    Set {
        vm: VmId,
        name: String,
        source: String,
        phase: VmImportPhase,
        progress: String,
        summary: String,
        revision: u64,
    },
    Remove {
        vm: VmId,
        force: bool,
    },
    /// Records that the caller lets a host run a step of the importer.
    AuditRun {
        source: String,
        source_user: String,
        step: String,
    },
}

impl From<VmImportCommand> for Command {
    fn from(command: VmImportCommand) -> Command {
        Command::VmImport(Box::new(command))
    }
}
