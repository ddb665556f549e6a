//! Commands for registered LUNs.

use serde::{Deserialize, Serialize};

use super::Command;
use crate::state::Sealed;
use crate::storage::{DiskId, Iscsi, RegisteredLun};

/// Encoded by position: add variants at the end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LunCommand {
    Create { lun: DiskId, definition: RegisteredLun },
    Change { lun: DiskId, change: LunChange },
    Delete { lun: DiskId },
}

/// `None` leaves a field unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LunChange {
    pub name: Option<String>,
    pub description: Option<String>,
    /// Replaces the connection. The password is kept only while the CHAP user stays the same.
    pub iscsi: Option<Iscsi>,
    /// Removes the present connection and its password.
    pub remove_iscsi: bool,
    pub secret: Option<Sealed>,
}

impl From<LunCommand> for Command {
    fn from(command: LunCommand) -> Command {
        Command::Lun(Box::new(command))
    }
}
